//! The other options of a route, and wildcards.

use flate2::write::GzDecoder;
use hyper::Request;
use shoal_common::file::FileKind;
use shoal_proxy::{Backend, Config, Site};
use std::{collections::BTreeSet, io::Write as _};

use crate::{
    fixture::{Front, NAME, OK, Task},
    guards::file,
};

#[tokio::test]
async fn a_redirect_keeps_the_path_and_a_wildcard_takes_no_name_of_another_site() {
    let (front, own, any) = (Front::start(false), [Task::echo("own").await], [Task::echo("any").await]);
    let sites = [("gone.shop.test".parse().unwrap(), Site::default())].into();
    let routes = [
        ("host=www.shop.test,redirect=shop.test", &[][..]),
        ("host=*.shop.test,port=80,cert=tls", &any),
        ("own.shop.test/a:80", &own),
    ];
    front.route(&routes, Config { sites, ..Config::default() });
    let answer = front.fetch("www.shop.test", "GET //a/b?c").await;
    assert!(answer.starts_with("HTTP/1.1 308") && answer.contains("location: http://shop.test//a/b?c\r\n"), "{answer}");
    assert!(front.fetch("www.shop.test", "GET /?q=é").await.contains("location: http://shop.test/?q=é\r\n"));
    assert!(front.fetch("x.shop.test", "GET /a").await.contains("any GET"));
    assert!(front.fetch("own.shop.test", "GET /a").await.contains("own GET"));
    for name in ["own.shop.test", "gone.shop.test", "a.b.shop.test", "shop.test"] {
        assert_eq!(front.status(name, "GET /").await, 404, "{name}");
    }
}

#[tokio::test]
async fn a_task_gets_the_path_below_its_route_and_only_https_gets_hsts() {
    let (front, task) = (Front::start(false), [Task::echo("api").await]);
    let config = Config { trusted: vec!["127.0.0.0/8".parse().unwrap()], ..Config::default() };
    front.route(&[("host=shop.test,path=/api,port=80,strip=true,hsts=true", &task)], config);
    let plain = front.fetch(NAME, "GET /%61pi/a%2Fb?c").await;
    assert!(plain.contains("api GET /a%2Fb?c HTTP") && plain.contains("x-forwarded-prefix: /api\r\n"), "{plain}");
    let secure = front.fetch(NAME, "GET /api\nx-forwarded-proto: https").await;
    assert!(secure.contains("api GET / HTTP") && secure.contains("strict-transport-security: max-age=31536000\r\n"));
    assert!(!plain.contains("strict-transport"));
}

#[tokio::test]
async fn no_task_gets_the_end_of_a_body_that_is_too_large() {
    let chunked = "transfer-encoding: chunked\r\n\r\n3\r\none\r\n3\r\ntwo\r\n0\r\n\r\n";
    for (buffer, rest, status) in [
        ("on", "content-length: 5\r\n\r\nfive!", "200"),
        ("on", "content-length: 6\r\n\r\n", "413"),
        ("on", chunked, "413"),
        ("off", chunked, "413"),
    ] {
        let (front, (task, backend)) = (Front::start(false), Task::listen().await);
        front.route(&[(&format!("host=shop.test,port=80,max-body=5,buffer={buffer}"), &[backend])], Config::default());
        let mut client = front.ask("POST", rest).await;
        if status == "200" {
            task.next().await.0.say(OK).await;
        }
        assert!(client.hear("\r\n").await.contains(status), "{buffer} {rest}");
    }
}

#[tokio::test]
async fn a_task_that_is_late_gets_no_second_request_and_the_time_of_an_upload_does_not_count() {
    let (front, (task, backend)) = (Front::start(false), Task::listen().await);
    front.route(&[("host=shop.test,port=80,timeout=2s,buffer=off", &[backend])], Config::default());
    let mut uploading = front.ask("PUT", "content-length: 6\r\n\r\none").await;
    let (mut patient, _) = task.next().await;
    let mut waiting = front.ask("GET", "\r\n").await;
    let _silent = task.next().await;
    assert!(waiting.hear("\r\n").await.contains("504"));
    uploading.say("two").await;
    patient.hear("onetwo").await;
    patient.say(OK).await;
    assert!(uploading.hear("\r\n").await.contains("200"));
}

#[tokio::test]
async fn a_visitor_stays_with_one_task_at_every_host_until_that_ends() {
    let tasks = [Task::echo("a").await, Task::echo("b").await, Task::echo("c").await];
    let serving = |tasks: &[Backend]| {
        let (front, trusted) = (Front::start(false), vec!["127.0.0.0/8".parse().unwrap()]);
        front.route(&[("host=shop.test,port=80,sticky=true", tasks)], Config { trusted, ..Config::default() });
        front
    };
    let (one, other) = (serving(&tasks), serving(&[2, 0, 1].map(|nth| tasks[nth].clone())));
    let visit = async |front: &Front, visitor: u8, cookie: &str| {
        let answer =
            front.fetch(NAME, &format!("GET /\nx-forwarded-for: 192.0.2.{visitor}\r\ncookie: x=1; {cookie}")).await;
        let cookie = answer.split_once("set-cookie: ").map(|(_, rest)| rest.split(';').next().unwrap().to_owned());
        (answer.split_once("\r\n\r\n").unwrap().1[..1].to_owned(), cookie)
    };
    let mut seen = BTreeSet::new();
    for visitor in 0..40 {
        let (task, cookie) = visit(&one, visitor, "").await;
        assert_eq!(visit(&other, visitor, "").await.0, task, "without a cookie");
        assert_eq!(visit(&other, 200, cookie.as_ref().unwrap()).await, (task.clone(), None), "from another address");
        seen.insert((task, cookie.unwrap()));
    }
    assert_eq!(seen.len(), 3);
    let (task, cookie) = visit(&serving(&tasks[1..]), 0, &seen.first().unwrap().1).await;
    assert!(seen.contains(&(task, cookie.unwrap())));
}

#[tokio::test]
async fn a_route_without_a_task_shows_its_page() {
    let front = Front::start(false);
    front.route(&[("host=shop.test,port=80,page=sorry", &[])], Config::default());
    front.proxy.set_files(&[file(FileKind::Config, "sorry", "<h1>Back soon")]);
    let answer = front.fetch(NAME, "GET /").await;
    assert!(
        answer.starts_with("HTTP/1.1 503") && answer.contains("text/html") && answer.ends_with("Back soon"),
        "{answer}"
    );
}

#[tokio::test]
async fn text_is_compressed_as_it_is_written_and_nothing_else_is() {
    let (front, (task, backend), text) = (Front::start(true), Task::listen().await, "shoal ".repeat(500));
    front.route(&[("host=shop.test,port=80,compress=true", &[backend])], Config::default());
    let mut client = front.h2(&front.certify(NAME)).await.unwrap();
    let mut exchange = async |accepted: &str, head: &str| {
        let request = Request::get("https://shop.test/").header("accept-encoding", accepted).body(()).unwrap();
        let answer = client.send_request(request, true).unwrap().0;
        let (mut server, _) = task.next().await;
        server.say(&format!("HTTP/1.1 {head}\r\nconnection: close\r\n\r\n{text}")).await;
        (answer.await.unwrap(), server)
    };
    let (answer, mut server) =
        exchange("br, gzip", "200 OK\r\ncontent-type: text/html; charset=utf-8\r\netag: \"1\"").await;
    let headers = ["content-encoding", "vary", "etag"].map(|name| answer.headers()[name].clone());
    assert_eq!(headers, ["gzip", "accept-encoding", "W/\"1\""]);
    let (mut body, mut decoder) = (answer.into_body(), GzDecoder::new(Vec::new()));
    while decoder.get_ref().len() < text.len() {
        decoder.write_all(&body.data().await.unwrap().unwrap()).and(decoder.flush()).unwrap();
    }
    server.say("end").await;
    drop(server);
    while let Some(part) = body.data().await {
        decoder.write_all(&part.unwrap()).unwrap();
    }
    assert!(decoder.finish().unwrap() == format!("{text}end").into_bytes());

    for (accepted, head) in [
        ("br", "200 OK\r\ncontent-type: text/html"),
        ("gzip", "200 OK\r\ncontent-type: image/png"),
        ("gzip", "200 OK\r\ncontent-type: text/event-stream"),
        ("gzip", "200 OK\r\ncontent-type: text/html\r\ncontent-encoding: br"),
        ("gzip", "200 OK\r\ncontent-type: text/html\r\ncache-control: no-transform"),
        ("gzip", "206 Partial Content\r\ncontent-type: text/html"),
    ] {
        let (answer, _server) = exchange(accepted, head).await;
        assert!(answer.into_body().data().await.unwrap().unwrap().starts_with(b"s"), "{head}");
    }
}

#[tokio::test]
async fn an_answer_over_http_1_0_keeps_its_length() {
    let (front, (task, backend)) = (Front::start(false), Task::listen().await);
    front.route(&[("host=shop.test,port=80,compress=true", &[backend])], Config::default());
    let mut client = front.connect().await;
    client.say("GET / HTTP/1.0\r\nhost: shop.test\r\naccept-encoding: gzip\r\n\r\n").await;
    let (mut server, _) = task.next().await;
    server.say("HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: 5000\r\n\r\nhalf").await;
    assert!(client.hear("\r\n\r\n").await.contains("content-length: 5000"));
}
