//! A manager reaches workers that it cannot dial.

use shoal_manager::ca;
use shoal_proto::pb::{
    self, certificate_authority_client::CertificateAuthorityClient, node_lines_client::NodeLinesClient,
};
use shoal_rt::{Credentials, Expect, Incoming, connect::connect_joiner, incoming, line::Ticket};
use std::net::SocketAddr;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Streaming};

use crate::stage::Stage;

/// Joins a worker that advertises `addr`, and listens elsewhere. Its server refuses every join, because it is no manager.
async fn worker(stage: &Stage, name: &str, addr: SocketAddr) -> Credentials {
    let (key, request) = ca::signing_request().unwrap();
    let credentials = stage.join_from(&stage.worker_token, name, addr, key, request).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connections = Incoming::new(listener, credentials.clone(), CancellationToken::new());
    let service = ca::service::service(shoal_manager::handle().1);
    tokio::spawn(incoming::server().add_service(service).serve_with_incoming(connections));
    credentials
}

async fn orders(stage: &Stage, worker: &Credentials) -> Streaming<pb::LineOrder> {
    let channel = shoal_rt::connect(stage.addr, Expect::AnyManager, worker).await.unwrap();
    let mut client = NodeLinesClient::new(channel);
    client.await_line_orders(pb::AwaitLineOrdersRequest {}).await.unwrap().into_inner()
}

/// Answers each order with a line of `opener`.
fn obey(mut orders: Streaming<pb::LineOrder>, opener: Credentials, manager: SocketAddr) {
    tokio::spawn(async move {
        while let Ok(Some(order)) = orders.message().await {
            opener.switchboard().open(manager, Ticket(order.ticket)).await.unwrap();
        }
    });
}

async fn closed_port(last: u8) -> SocketAddr {
    TcpListener::bind(SocketAddr::from(([127, 0, 3, last], 0))).await.unwrap().local_addr().unwrap()
}

#[tokio::test]
async fn a_worker_that_refuses_or_ignores_connections_answers_on_a_line() {
    let stage = Stage::set().await;
    let silent = TcpListener::bind("127.0.3.2:0").await.unwrap();
    for (name, addr) in [("w1", closed_port(1).await), ("w2", silent.local_addr().unwrap())] {
        let worker = worker(&stage, name, addr).await;
        obey(orders(&stage, &worker).await, worker.clone(), stage.addr);
        let channel = stage.manager.lines.connect(worker.current().node).await.unwrap();
        let refusal = CertificateAuthorityClient::new(channel).renew(pb::RenewRequest::default()).await.unwrap_err();
        assert!(refusal.message().contains("this host is in no cluster"), "{name}: {refusal}");
    }
}

#[tokio::test]
async fn a_ticket_does_not_let_another_host_answer_for_a_worker() {
    let stage = Stage::set().await;
    let asked = worker(&stage, "w1", closed_port(3).await).await;
    let other = worker(&stage, "w2", closed_port(4).await).await;
    let node = asked.current().node;
    let without_session = stage.manager.lines.connect(node).await.unwrap_err();
    assert!(without_session.contains("refused"), "{without_session}");
    obey(orders(&stage, &asked).await, other, stage.addr);
    assert!(stage.manager.lines.connect(node).await.is_err());
}

#[tokio::test]
async fn another_manager_orders_lines_only_to_itself() {
    let stage = Stage::set().await;
    let worker = worker(&stage, "w1", closed_port(5).await).await;
    let other = stage.join(&stage.manager_token, "m2").await.unwrap();
    let mut client = NodeLinesClient::new(shoal_rt::connect(stage.addr, Expect::AnyManager, &other).await.unwrap());
    let request = || pb::OrderLineRequest { node: worker.current().node.0, ticket: 7 };
    assert!(!client.order_line(request()).await.unwrap().into_inner().has_session);
    let mut replies = orders(&stage, &worker).await;
    assert!(client.order_line(request()).await.unwrap().into_inner().has_session);
    let order = replies.message().await.unwrap();
    assert_eq!(order, Some(pb::LineOrder { manager: other.current().node.0, ticket: 7 }));
}

#[tokio::test]
async fn a_host_with_a_token_learns_the_managers_address_before_it_joins() {
    let stage = Stage::set().await;
    let mut client = CertificateAuthorityClient::new(connect_joiner(stage.addr, stage.worker_token.ca).await.unwrap());
    let request = |secret: &str| pb::JoinRequest { secret: secret.to_owned(), ..Default::default() };
    assert_eq!(client.join(request("wrong")).await.unwrap_err().code(), Code::Unauthenticated);
    let reply = client.join(request(&stage.worker_token.secret)).await.unwrap().into_inner();
    let (manager_addr, role) = (stage.addr.to_string(), pb::Role::Worker.into());
    assert_eq!(reply, pb::Certificate { manager_addr, role, ..Default::default() });
}
