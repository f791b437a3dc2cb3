//! Requests pass to tasks, and their answers back.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::{HeaderMap, Request, Response, body::Frame, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use shoal_proxy::Backend;
use std::convert::Infallible;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpSocket,
};

use crate::fixture::{Front, NAME, OK, Task, backend, request};

#[tokio::test]
async fn bodies_stream_in_both_directions_at_once() {
    let (front, (task, backend)) = (Front::start(false), Task::listen().await);
    front.lead_to([backend]);
    let mut client = front.ask("POST", "transfer-encoding: chunked\r\n\r\n3\r\none\r\n").await;
    let (mut server, head) = task.next().await;
    assert!(head.contains("x-forwarded-for: 127.0.0.1\r\n") && head.contains("host: shop.test\r\n"), "{head}");
    server.hear("one").await;
    server.say("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\ntwo\r\n").await;
    client.hear("two").await;
    client.say("5\r\nthree\r\n0\r\n\r\n").await;
    server.hear("three\r\n0\r\n\r\n").await;
    // An answer that breaks off must not look complete.
    drop(server);
    let mut rest = String::new();
    let _ = client.0.read_to_string(&mut rest).await;
    assert_eq!(rest.trim(), "");
}

#[tokio::test]
async fn a_websocket_outlives_its_table_and_a_busy_client_moves_to_the_next_process() {
    let (old, (task, backend)) = (Front::start(false), Task::listen().await);
    old.lead_to([backend.clone()]);
    let mut socket = old.ask("GET", "connection: Upgrade\r\nupgrade: websocket\r\n\r\n").await;
    let (mut server, head) = task.next().await;
    assert!(head.contains("upgrade: websocket"), "{head}");
    server.say("HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n").await;
    assert!(socket.hear("\r\n\r\n").await.starts_with("HTTP/1.1 101"));
    let mut busy = old.ask("GET", "\r\n").await;
    let (mut answering, _) = task.next().await;

    let new = Front::at(old.socket.try_clone().unwrap(), false);
    new.lead_to([backend]);
    old.accepting.abort();
    old.proxy.retire();
    answering.say(OK).await;
    assert!(busy.hear("ok").await.contains("connection: close"));
    old.lead_to([]);
    socket.say("ping").await;
    server.hear("ping").await;
    server.say("pong").await;
    socket.hear("pong").await;
    let mut next = new.ask("GET", "\r\n").await;
    task.next().await.0.say(OK).await;
    assert!(!next.hear("ok").await.contains("connection: close"));
}

#[tokio::test]
async fn only_a_request_that_cannot_do_harm_is_written_twice() {
    for (method, rest, is_repeated) in [
        ("GET", "\r\n", true),
        ("POST", "content-length: 0\r\n\r\n", false),
        ("PUT", "content-length: 1\r\n\r\nx", false),
    ] {
        let (front, (task, backend)) = (Front::start(false), Task::listen().await);
        front.lead_to([backend]);
        let mut client = front.ask(method, rest).await;
        drop(task.next().await);
        if is_repeated {
            task.next().await.0.say(OK).await;
        }
        assert_eq!(
            client.hear("\r\n").await.split(' ').nth(1),
            Some(if is_repeated { "200" } else { "502" }),
            "{method}"
        );
    }
}

#[tokio::test]
async fn a_request_waits_for_a_task_that_takes_it_and_delays_the_end_of_that_task() {
    let (front, (task, live)) = (Front::start(false), Task::listen().await);
    let refusing = TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let dead = backend(refusing.local_addr().unwrap());
    front.lead_to([dead.clone()]);
    let mut client = front.ask("POST", "content-length: 4\r\n\r\nbody").await;
    while front.proxy.counts().connections == 0 {
        tokio::task::yield_now().await;
    }
    front.lead_to([dead, live.clone()]);
    let (mut server, _) = task.next().await;
    server.hear("body").await;
    front.lead_to([Backend { serves: false, ..live }]);
    assert!(front.proxy.is_draining());
    server.say(OK).await;
    client.hear("ok").await;
    while front.proxy.counts().routes[0].classes != [0, 1, 0, 0, 0] || front.proxy.is_draining() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn the_early_answer_of_a_task_reaches_a_client_that_reads_only_after_its_upload() {
    let (front, (task, backend), body) = (Front::start(false), Task::listen().await, "x".repeat(16 << 20));
    front.lead_to([backend]);
    for _ in 0..20 {
        let mut client = front.ask("PUT", &format!("content-length: {}\r\n\r\n", body.len())).await;
        let refuse = async { task.next().await.0.say("HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n").await };
        tokio::join!(client.say(&body), refuse);
        assert!(client.hear("\r\n").await.contains("413"));
    }
}

#[tokio::test]
async fn a_head_has_a_limit_and_an_unknown_name_no_route() {
    let front = Front::start(false);
    let mut client = front.ask("GET", "\r\n").await;
    assert!(client.hear("\r\n").await.contains("404"));
    let mut client = front.connect().await;
    let _ = client.0.write_all(request("GET", &format!("x: {}\r\n\r\n", "x".repeat(200 << 10))).as_bytes()).await;
    assert!(client.hear("\r\n").await.contains("431"));
}

#[tokio::test]
async fn a_client_with_a_post_quantum_key_is_not_asked_for_another() {
    let front = Front::start(true);
    let stream = front.certify(NAME).connect(NAME.try_into().unwrap(), front.connect().await.0).await.unwrap();
    let (_, session) = stream.get_ref();
    assert_eq!(session.negotiated_key_exchange_group().unwrap().name(), rustls::NamedGroup::X25519MLKEM768);
    assert_eq!(session.handshake_kind(), Some(rustls::HandshakeKind::Full));
}

#[tokio::test]
async fn grpc_passes_from_tls_to_h2c_with_its_trailers() {
    let (front, (task, backend)) = (Front::start(true), Task::listen().await);
    front.lead_to([Backend { is_h2c: true, ..backend }]);
    let tls = front.certify(NAME);
    tokio::spawn(async move {
        let echo = service_fn(|request: Request<hyper::body::Incoming>| async move {
            assert_eq!((request.uri().host(), &request.headers()["te"]), (Some(NAME), &"trailers".parse().unwrap()));
            let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "5".parse().unwrap())]);
            let frames =
                [Frame::data(request.into_body().collect().await.unwrap().to_bytes()), Frame::trailers(trailers)];
            Ok::<_, Infallible>(Response::new(StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>)))))
        });
        let stream = TokioIo::new(task.0.accept().await.unwrap().0);
        hyper::server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(stream, echo).await
    });

    let stream = tls.connect(NAME.try_into().unwrap(), front.connect().await.0);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream.await.unwrap()));
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    // It is larger than any buffer or window on its way.
    let message = Bytes::from_iter((0..8_u32 << 20).map(|n| (n % 251) as u8));
    let request = Request::post("https://shop.test/a.B/C").header("te", "trailers").body(Full::new(message.clone()));
    let body = sender.send_request(request.unwrap()).await.unwrap().into_body().collect().await.unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "5");
    assert!(body.to_bytes() == message);
}

#[tokio::test]
async fn odd_heads_pass_in_a_form_that_every_client_accepts() {
    let (front, (task, backend)) = (Front::start(true), Task::listen().await);
    front.lead_to([backend]);
    let mut client = front.h2(&front.certify(NAME)).await.unwrap();
    let mut ask =
        |request: hyper::http::request::Builder| client.send_request(request.body(()).unwrap(), true).unwrap().0;
    let own = ask(Request::head("https://other.test/")).await.unwrap();
    assert!(own.status() == 404 && own.body().is_end_stream() && own.headers()["content-length"] != "0", "{own:?}");

    let answer = ask(Request::get("https://shop.test/"));
    let many = String::from_iter((0..200).map(|n| format!("x-{n}: a\r\n")));
    task.next()
        .await
        .0
        .say(&OK.replace("content-length: 2\r\n", &format!("{many}content-length: 2\r\ncontent-length: 2\r\n")))
        .await;
    let answer = answer.await.unwrap();
    assert!(answer.headers().contains_key("x-199") && answer.headers().get_all("content-length").iter().count() == 1);
}
