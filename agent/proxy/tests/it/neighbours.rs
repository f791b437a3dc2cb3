//! No client harms another.

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{Request, Response, body::Frame, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use shoal_proxy::{Backend, Config};
use std::{convert::Infallible, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{sleep, timeout},
};

use crate::fixture::{Front, NAME, OK, Task};

/// Only a request that is stuck takes this long.
const STUCK: Duration = Duration::from_secs(30);

/// A task that answers `/ok`, never reads `/upload`, and sends any other path parts of this size without an end. With h2c it
/// takes four streams on a connection.
async fn endless(is_h2c: bool, part_bytes: usize) -> Backend {
    let (task, backend) = Task::listen().await;
    let service = service_fn(move |request: Request<hyper::body::Incoming>| async move {
        let (part, count) = match request.uri().path() {
            "/ok" => (Bytes::from("ok"), 1),
            "/upload" => std::future::pending().await,
            _ => (Bytes::from(vec![0; part_bytes]), usize::MAX),
        };
        drop(request.into_body().collect().await);
        let parts = stream::repeat(part).take(count).map(|part| Ok::<_, Infallible>(Frame::data(part)));
        Ok::<_, Infallible>(Response::new(StreamBody::new(parts)))
    });
    tokio::spawn(async move {
        loop {
            let io = TokioIo::new(task.0.accept().await.unwrap().0);
            if is_h2c {
                let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(builder.max_concurrent_streams(4).serve_connection(io, service));
            } else {
                tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(io, service));
            }
        }
    });
    Backend { is_h2c, ..backend }
}

fn to(method: &str, path: &str) -> Request<()> {
    Request::builder().method(method).uri(format!("https://{NAME}{path}")).body(()).unwrap()
}

async fn is_served(client: &mut h2::client::SendRequest<Bytes>) -> bool {
    let (answer, mut body) = client.send_request(to("POST", "/ok"), false).unwrap();
    body.send_data(vec![0; 100_000].into(), true).unwrap();
    let text = async { answer.await.ok()?.into_body().data().await?.ok() };
    timeout(STUCK, text).await.is_ok_and(|text| text.is_some_and(|text| text == "ok"))
}

#[tokio::test]
async fn a_task_gets_a_small_body_only_when_it_is_whole_and_with_its_length() {
    for (head, last) in [
        ("content-length: 6\r\n\r\none", "two"),
        ("transfer-encoding: chunked\r\n\r\n3\r\none\r\n3\r\ntwo\r\n", "0\r\n\r\n"),
    ] {
        let (front, (task, backend)) = (Front::start(false), Task::listen().await);
        front.lead_to([backend]);
        let mut slow = front.ask("POST", head).await;
        let _other = front.ask("GET", "\r\n").await;
        let (_busy, first) = task.next().await;
        assert!(first.starts_with("GET"), "{first}");
        slow.say(last).await;
        let (mut server, head) = task.next().await;
        assert!(head.contains("content-length: 6\r\n") && !head.contains("chunked"), "{head}");
        server.hear("onetwo").await;
        server.say(OK).await;
        slow.hear("ok").await;
    }
}

#[tokio::test]
async fn a_large_body_and_any_body_of_an_unbuffered_route_stream() {
    for (route, length) in [("shop.test:80", 9 << 20), ("host=shop.test,port=80,buffer=off", 6)] {
        let (front, (task, backend)) = (Front::start(false), Task::listen().await);
        front.route(&[(route, &[backend])], Config::default());
        let _client = front.ask("POST", &format!("content-length: {length}\r\n\r\none")).await;
        timeout(STUCK, task.next()).await.unwrap().0.hear("one").await;
    }
}

#[tokio::test]
async fn streams_that_nobody_reads_delay_no_other_client_of_h2c() {
    for part_bytes in [16 << 10, 200] {
        let front = Front::start(true);
        front.lead_to([endless(true, part_bytes).await]);
        let tls = front.certify(NAME);
        let (mut slow, mut stalled) = (front.h2(&tls).await.unwrap(), Vec::new());
        for _ in 0..8 {
            stalled.push(timeout(STUCK, slow.send_request(to("GET", "/"), true).unwrap().0).await.unwrap().unwrap());
        }
        assert!(is_served(&mut front.h2(&tls).await.unwrap()).await && is_served(&mut slow).await);
        // They are only paused.
        let (body, mut bytes) = (stalled[0].body_mut(), 0);
        while bytes < 1 << 20 {
            let length = body.data().await.unwrap().unwrap().len();
            body.flow_control().release_capacity(length).unwrap();
            bytes += length;
        }
    }
}

#[tokio::test]
async fn an_upload_that_its_task_does_not_read_leaves_room_on_its_connection() {
    let front = Front::start(true);
    front.lead_to([endless(true, 1).await]);
    let mut client = front.h2(&front.certify(NAME)).await.unwrap();
    let (_answer, mut body) = client.send_request(to("POST", "/upload"), false).unwrap();
    body.send_data(vec![0; 16 << 20].into(), true).unwrap();
    for _ in 0..30 {
        assert!(is_served(&mut client).await);
    }
}

#[tokio::test]
async fn connections_that_stall_all_their_streams_give_way_to_a_visitor_and_leave_nothing_behind() {
    let front = Front::start(true);
    front.lead_to([endless(false, 16 << 10).await]);
    let (tls, mut held, mut cut) = (front.certify(NAME), Vec::new(), 0);
    for _ in 0..6 {
        let Some(mut client) = front.h2(&tls).await else { continue };
        let asked = Vec::from_iter((0..100).filter_map(|_| client.send_request(to("GET", "/"), true).ok()));
        held.extend(futures::future::join_all(asked.into_iter().map(|(answer, _)| answer)).await);
        assert!(is_served(&mut front.h2(&tls).await.unwrap()).await);
    }
    for answer in &mut held {
        let is_open = |answer: &mut Response<h2::RecvStream>| {
            std::iter::from_fn(|| answer.body_mut().data().now_or_never())
                .take(1000)
                .all(|part| matches!(part, Some(Ok(_))))
        };
        cut += usize::from(!answer.as_mut().is_ok_and(is_open));
    }
    // The budget of 32 MiB has room for about 100.
    assert!(cut >= 450, "{cut}");
    drop(held);
    let freed = async {
        while front.proxy.counts().budget_bytes > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(STUCK, freed).await.unwrap();
}

#[tokio::test]
async fn uploads_stream_before_their_collection_costs_anybody_a_connection() {
    let (front, (task, backend)) = (Front::start(false), Task::listen().await);
    front.lead_to([backend]);
    let length = 2 << 20;
    let server = tokio::spawn(async move {
        loop {
            let (mut wire, _) = task.next().await;
            tokio::spawn(async move {
                wire.0.read_exact(&mut vec![0; length]).await.unwrap();
                // The proxy must not offer this connection, which closes now, to an upload that comes late.
                wire.say("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await;
            });
        }
    });
    // Together they are larger than the budget of 32 MiB.
    let (mut clients, part) = (Vec::new(), "x".repeat(length / 32));
    for _ in 0..24 {
        clients.push(front.ask("POST", &format!("content-length: {length}\r\n\r\n")).await);
    }
    for _ in 0..32 {
        for client in &mut clients {
            client.say(&part).await;
        }
    }
    for client in &mut clients {
        assert!(client.hear("\r\n").await.contains("200"));
    }
    server.abort();
}

#[tokio::test]
async fn uploads_that_were_collected_leave_room_for_those_that_come_later() {
    let (front, (task, backend)) = (Front::start(false), Task::listen().await);
    front.lead_to([backend]);
    let (length, mut uploads) = (2 << 20, Vec::new());
    // The task reads no body before all have arrived. As streams, they would take less than three quarters of the budget.
    for _ in 0..24 {
        let mut client = front.ask("POST", &format!("content-length: {length}\r\n\r\n")).await;
        let answer = tokio::spawn(async move {
            client.say(&"x".repeat(length)).await;
            client.hear("\r\n").await
        });
        uploads.push((timeout(STUCK, task.next()).await.unwrap().0, answer));
    }
    for (mut wire, answer) in uploads {
        wire.0.read_exact(&mut vec![0; length]).await.unwrap();
        wire.say(OK).await;
        assert!(answer.await.unwrap().contains("200"));
    }
}

#[tokio::test]
async fn an_upload_that_its_task_never_reads_ends_with_its_request() {
    for is_h2c in [false, true] {
        let front = Front::start(false);
        front.route(
            &[("host=shop.test,path=/upload,port=80,timeout=1s", &[endless(is_h2c, 1).await])],
            Config::default(),
        );
        let (mut client, length) = (front.connect().await, 8 << 20);
        let head = format!("POST /upload HTTP/1.1\r\nhost: {NAME}\r\ncontent-length: {length}\r\n\r\n");
        client.say(&(head + &"x".repeat(length))).await;
        assert!(client.hear("\r\n").await.starts_with("HTTP/1.1 504"));
        drop(client);
        let is_free = async {
            while front.proxy.counts().budget_bytes > 0 {
                sleep(Duration::from_millis(20)).await;
            }
        };
        assert!(timeout(STUCK, is_free).await.is_ok(), "h2c: {is_h2c}");
    }
}

#[tokio::test]
async fn a_task_is_rid_of_its_answers_before_slow_clients_read_them() {
    let (front, (task, backend)) = (Front::start(false), Task::listen().await);
    front.lead_to([backend]);
    let body = |first: u64| Vec::from_iter((first..first + 1_500_001).flat_map(u64::to_le_bytes));
    // The second round uses the space that the first has freed. One answer of each breaks off.
    for round in [[(1, 0), (2, 0), (3, 1)], [(4, 1), (5, 0), (6, 0)]] {
        let mut clients = Vec::new();
        for (first, missing) in round {
            let (client, body) = (front.ask("GET", "connection: close\r\n\r\n").await, body(first));
            let (mut server, _) = task.next().await;
            server.say(&format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len() + missing)).await;
            timeout(STUCK, server.0.write_all(&body)).await.unwrap().unwrap();
            if missing == 0 {
                assert_eq!(timeout(STUCK, server.rest()).await.unwrap(), "", "the connection is closed too");
            }
            clients.push((client, body, missing));
        }
        for (mut client, body, missing) in clients {
            let mut got = Vec::new();
            client.hear("\r\n\r\n").await;
            timeout(STUCK, client.0.read_to_end(&mut got)).await.unwrap().unwrap();
            assert!(body.starts_with(&got) && (missing > 0 || got.len() == body.len()), "{} bytes", got.len());
        }
    }
}

#[tokio::test]
async fn the_connection_of_an_upload_that_was_given_up_is_reset() {
    let (front, (task, backend)) = (Front::start(false), Task::listen().await);
    front.route(&[("host=shop.test,port=80,timeout=1s", &[backend])], Config::default());
    let length = 8 << 20;
    let _client = front.ask("POST", &format!("content-length: {length}\r\n\r\n{}", "x".repeat(length))).await;
    let (server, _) = task.next().await;
    timeout(STUCK, server.0.ready(tokio::io::Interest::ERROR)).await.unwrap().unwrap();
}
