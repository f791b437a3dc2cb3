//! A load balancer stands in front.

use shoal_proxy::Config;
use tokio::io::AsyncReadExt as _;

use crate::fixture::{Front, NAME, Task, request};

fn trusting(subnet: &str, proxy_protocol: bool) -> Config {
    Config { trusted: vec![subnet.parse().unwrap()], proxy_protocol, ..Config::default() }
}

#[tokio::test]
async fn the_health_path_answers_once_there_are_certificates_and_hides_no_path_of_a_route() {
    let front = Front::start(false);
    front.lead_to([Task::echo("web").await]);
    assert_eq!(front.status("10.0.0.1", "GET /healthz").await, 503);
    front.certify(NAME);
    assert_eq!(
        [front.status("10.0.0.1:80", "GET /healthz").await, front.status("10.0.0.1", "GET /").await],
        [200, 404]
    );
    let mut old = front.connect().await;
    old.say("OPTIONS /healthz HTTP/1.0\r\n\r\n").await;
    assert!(old.hear("\r\n").await.contains("200"));
    assert!(front.fetch(NAME, "GET /healthz").await.contains("web GET /healthz"));
}

#[tokio::test]
async fn a_wildcard_has_its_certificate_and_a_handshake_without_a_name_gets_another() {
    let front = Front::start(true);
    let tls = front.certify("*.shop.test");
    tls.connect("a.shop.test".try_into().unwrap(), front.connect().await.0).await.unwrap();
    // A client sends no name for an address.
    let refused = tls.connect("127.0.0.1".try_into().unwrap(), front.connect().await.0).await.unwrap_err();
    assert!(refused.to_string().contains("invalid peer certificate"), "{refused}");
}

#[tokio::test]
async fn the_proxy_protocol_names_the_visitor_only_if_it_is_on_and_comes_from_a_trusted_sender() {
    let task = [Task::echo("web").await];
    let answer = async |config, preamble: &str| {
        let front = Front::start(false);
        front.route(&[("host=shop.test,port=80,allow=192.0.2.7", &task)], config);
        let (mut client, mut text) = (front.connect().await, String::new());
        let forged = "x-forwarded-for: 192.0.2.7\r\nconnection: close\r\n\r\n";
        client.say(&format!("{preamble}{}", request("GET", forged))).await;
        let _ = client.0.read_to_string(&mut text).await;
        text
    };
    let (own, other) = ("PROXY TCP4 192.0.2.7 10.0.0.1 4000 80\r\n", "PROXY TCP4 192.0.2.8 10.0.0.1 4000 80\r\n");
    assert!(answer(trusting("127.0.0.1/32", true), own).await.contains("x-forwarded-for: 192.0.2.7\r\n"));
    assert!(answer(trusting("127.0.0.1/32", true), "").await.contains("x-forwarded-for: 192.0.2.7, 127.0.0.1\r\n"));
    for (config, preamble, status) in [
        (trusting("127.0.0.1/32", true), other, "403"),
        (trusting("127.0.0.1/32", true), "PROXY UNKNOWN\r\n", "403"),
        (trusting("127.0.0.1/32", false), own, "400"),
        (trusting("10.0.0.0/8", true), own, "400"),
    ] {
        assert!(answer(config, preamble).await.starts_with(&format!("HTTP/1.1 {status}")), "{preamble}");
    }
}
