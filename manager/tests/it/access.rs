//! Every call with every kind of certificate.

use shoal_manager::{
    access,
    ca::{self, Ca, service},
    membership::bootstrap,
};

use crate::stage::{Stage, asking};
#[allow(dead_code, reason = "each of the test programs uses a part of it")]
use shoal_common::{
    NodeId, Timestamp,
    node::{Liveness, Role},
};
use shoal_proto::{
    Call, Who,
    pb::{self, certificate_authority_client::CertificateAuthorityClient, host_control_client::HostControlClient},
};
use shoal_rt::{
    Credentials, Expect, Identity, Incoming, clock,
    connect::{connect_joiner, connect_raft},
    incoming, peer,
};
use shoal_state::Command;
use std::{sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    time::{Instant, sleep, timeout},
};
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_prost::ProstCodec;

const LIMIT: Duration = Duration::from_secs(20);

impl Stage {
    async fn channel(&self, credentials: &Credentials) -> Channel {
        shoal_rt::connect(self.addr, Expect::AnyManager, credentials).await.unwrap()
    }

    async fn set_role(&self, node: NodeId, role: Role) {
        let (labels_add, labels_remove) = Default::default();
        let command = Command::UpdateNode { node, availability: None, role: Some(role), labels_add, labels_remove };
        self.propose(command).await.unwrap();
    }

    /// The same node with a certificate from 100 days ago.
    fn expired(&self, of: &Credentials) -> Credentials {
        let (of, state) = (of.current(), self.manager.consensus.state().borrow().clone());
        let authority = Ca::from_settings(&state.cluster.as_ref().unwrap().settings).unwrap();
        let (key, request) = ca::signing_request().unwrap();
        let then = Timestamp(clock::now().0 - 100 * 24 * 3_600_000);
        let certificate = authority.sign(&request, of.node, of.role, then).unwrap();
        Credentials::new(Identity::new(key, certificate, authority.certificate_der().to_vec()).unwrap())
    }

    async fn remove(&self, node: NodeId) {
        self.propose(Command::RemoveNode { node, force: true }).await.unwrap();
    }
}

/// All hosts were off for more than 90 days. A manager issues its own certificate, and then those of the others.
#[tokio::test]
async fn an_expired_certificate_is_renewed_while_its_node_is_not_up() {
    let stage = Stage::set().await;
    let worker = stage.join(&stage.worker_token, "w1").await.unwrap();
    let (node, expired) = (worker.current().node, stage.expired(&worker));
    let renew = async || {
        let request = pb::RenewRequest { signing_request_der: ca::signing_request().unwrap().1 };
        CertificateAuthorityClient::new(stage.channel(&expired).await).renew(request).await
    };
    assert_eq!(renew().await.unwrap().into_inner().node, node.0);
    stage.propose(Command::SetLiveness { nodes: vec![(node, Liveness::Ready)] }).await.unwrap();
    let refused = renew().await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("has expired"), "{refused}");

    let own = bootstrap::renewed(&stage.manager).unwrap().unwrap();
    assert_eq!((own.node, own.role), (stage.manager.node, Role::Manager));
    assert_eq!(own.ca, worker.current().ca);
}

#[tokio::test]
async fn a_self_signed_certificate_with_the_names_of_a_node_is_not_that_node() {
    let stage = Stage::set().await;
    let real = stage.manager.credentials.current();
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params =
        rcgen::CertificateParams::new([peer::node_name(real.node), peer::MANAGER_NAME.to_owned()]).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, real.node.to_string());
    params.distinguished_name.push(rcgen::DnType::OrganizationalUnitName, real.role.to_string());
    let certificate = params.self_signed(&key).unwrap().der().to_vec();
    let forged = Identity::new(key.serialize_der(), certificate, real.ca.to_vec()).unwrap();
    assert_eq!((forged.node, forged.role), (real.node, Role::Manager));

    let renew = async |credentials: &Credentials| {
        let request = pb::RenewRequest { signing_request_der: ca::signing_request().unwrap().1 };
        CertificateAuthorityClient::new(stage.channel(credentials).await).renew(request).await
    };
    renew(&stage.manager.credentials).await.unwrap();
    let refused = renew(&Credentials::new(forged)).await.unwrap_err();
    assert!(matches!(refused.code(), Code::Unauthenticated | Code::PermissionDenied), "{refused}");
}

/// Sends an empty request. The connections of removed nodes are closed, even during a call, so a broken connection is
/// not an answer.
pub(crate) async fn ask(channel: &Channel, call: Call) -> Result<(), Status> {
    loop {
        match ask_once(channel, call).await {
            Err(status) if std::error::Error::source(&status).is_some() => {}
            answer => return answer,
        }
    }
}

async fn ask_once(channel: &Channel, call: Call) -> Result<(), Status> {
    let mut client = Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let path = PathAndQuery::from_static(call.path());
    let asked = async {
        // Some answers never end, so the first message must do.
        let answers = client.server_streaming(Request::new(()), path, ProstCodec::<(), ()>::default());
        let mut answers = answers.await?.into_inner();
        // This stream is silent until a manager wants a line. A refusal comes in place of its headers.
        if call == Call::NodeLinesAwaitLineOrders { Ok(()) } else { answers.message().await.map(drop) }
    };
    timeout(LIMIT, asked).await.unwrap_or_else(|_| panic!("{call:?} has no answer"))
}

/// Whether the access check accepted the caller.
fn admitted(answer: &Result<(), Status>) -> Result<(), Code> {
    match answer {
        // An empty request has a wrong secret.
        Err(status) if status.message().contains("join token") => Ok(()),
        Err(status) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => Err(status.code()),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[tokio::test]
async fn every_call_with_every_certificate() {
    let stage = Stage::set().await;
    let worker = stage.join(&stage.worker_token, "w1").await.unwrap();
    let manager = stage.join(&stage.manager_token, "m2").await.unwrap();
    let demoted = stage.join(&stage.manager_token, "m3").await.unwrap();
    stage.set_role(demoted.current().node, Role::Worker).await;
    let removed_worker = stage.join(&stage.worker_token, "w2").await.unwrap();
    stage.remove(removed_worker.current().node).await;
    let removed_manager = stage.join(&stage.manager_token, "m4").await.unwrap();
    stage.set_role(removed_manager.current().node, Role::Worker).await;
    stage.remove(removed_manager.current().node).await;

    let (yes, no, stranger) = (Ok(()), Err(Code::PermissionDenied), Err(Code::Unauthenticated));
    let none = connect_joiner(stage.addr, stage.worker_token.ca).await.unwrap();
    let channels = [
        ("no certificate", none),
        ("a worker", stage.channel(&worker).await),
        ("a manager", stage.channel(&manager).await),
        ("a demoted manager", stage.channel(&demoted).await),
        ("a removed worker", stage.channel(&removed_worker).await),
        ("a removed manager", stage.channel(&removed_manager).await),
        ("a worker that was off for long", stage.channel(&stage.expired(&worker)).await),
    ];
    let mut wrong = Vec::new();
    for call in Call::ALL {
        let expected = match call.who() {
            // Raft checks the sender itself.
            _ if *call == Call::RaftAppendEntries => [stranger, no, yes, yes, no, yes, stranger],
            _ if matches!(call, Call::NodePeersAnnounceManager | Call::NodePeersIdentify) => {
                [stranger, no, yes, yes, no, no, stranger]
            }
            Who::Local => [no; 7],
            Who::Stranger => [yes; 7],
            Who::Former => [stranger, yes, yes, yes, yes, yes, stranger],
            Who::Holder => [stranger, yes, yes, yes, no, no, yes],
            Who::Node => [stranger, yes, yes, yes, no, no, stranger],
            // Without a task.
            Who::Forwarder => [stranger, no, no, no, no, no, stranger],
            Who::Manager => [stranger, no, yes, no, no, no, stranger],
            // The leader knows that m3 is not a manager any more.
            Who::Member => [stranger, no, yes, no, no, no, stranger],
        };
        for ((who, channel), expected) in channels.iter().zip(expected) {
            let answer = ask(channel, *call).await;
            if admitted(&answer) != expected {
                wrong.push(format!("{call:?} by {who}: {answer:?}, not {expected:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A host that is not a manager accepts the managers in its last assignment.
#[tokio::test]
async fn a_worker_answers_its_managers_only() {
    let stage = Stage::set().await;
    let worker = stage.join(&stage.worker_token, "w1").await.unwrap();
    let other = stage.join(&stage.worker_token, "w2").await.unwrap();
    // Its certificate says manager, but the worker's assignment does not (any more).
    let former = stage.join(&stage.manager_token, "m2").await.unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let incoming = Incoming::new(listener, worker.clone(), CancellationToken::new());
    let known = access::Members::new(shoal_manager::handle().1, Arc::new(|node| node == NodeId(1)));
    let nothing = service::service(shoal_manager::handle().1);
    let server = incoming::server().layer(access::Guard::layer(known)).add_service(nothing);
    tokio::spawn(server.serve_with_incoming(incoming));

    let expect = Expect::Node(worker.current().node);
    let mut answers = Vec::new();
    for credentials in [&stage.manager.credentials, &former, &other] {
        let channel = shoal_rt::connect(addr, expect, credentials).await.unwrap();
        let of_managers = Call::ALL.iter().filter(|call| call.who() == Who::Manager);
        for call in of_managers {
            answers.push((credentials.current().node, *call, ask(&channel, *call).await.unwrap_err().code()));
        }
    }
    let manager = stage.manager.node;
    for (node, call, code) in &answers {
        // The server does not have that service, but the access check comes first.
        let expected = if *node == manager { Code::Unimplemented } else { Code::PermissionDenied };
        assert_eq!(*code, expected, "{call:?} by {node}");
    }
}

#[tokio::test]
async fn only_raft_connections_of_managers_reach_the_server_for_raft() {
    let stage = Stage::set().await;
    let worker = stage.join(&stage.worker_token, "w1").await.unwrap();
    let manager = &stage.manager.credentials;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let here = tokio::runtime::Handle::current();
    let threads = shoal_rt::apart::Threads { raft: here.clone(), hosts: here.clone(), heartbeats: here };
    let shoal_rt::incoming::Divided { mut calls, mut raft, .. } =
        Incoming::divided(listener, manager.clone(), CancellationToken::new(), threads);
    let node = manager.current().node;
    for (credentials, for_raft, expected) in
        [(manager, true, "raft"), (manager, false, "calls"), (&worker, true, "calls"), (&worker, false, "calls")]
    {
        let connecting = async {
            match for_raft {
                true => connect_raft(addr, node, credentials).await,
                false => shoal_rt::connect(addr, Expect::Node(node), credentials).await,
            }
        };
        let reached = async {
            tokio::select! {
                connection = calls.next() => connection.unwrap().map(|_| "calls"),
                connection = raft.next() => connection.unwrap().map(|_| "raft"),
            }
        };
        let (_, reached) = timeout(LIMIT, async { tokio::join!(connecting, reached) }).await.unwrap();
        assert_eq!(reached.unwrap(), expected, "{}, for Raft: {for_raft}", credentials.current().node);
    }
}

#[tokio::test]
async fn a_worker_has_access_to_its_own_containers_only() {
    let stage = Stage::set().await;
    let worker = stage.join(&stage.worker_token, "w1").await.unwrap();
    stage.join(&stage.worker_token, "w2").await.unwrap();
    let mut client = HostControlClient::new(stage.channel(&worker).await);
    let node = || "w2".to_owned();
    let container = || Some(pb::ContainerRef { container: "c".to_owned(), node: node() });
    let create = pb::CreateContainerRequest { node: node(), spec: Some(Default::default()), ..Default::default() };
    let refused = [
        client.create_container(create).await.map(drop),
        client
            .start_container(pb::StartContainerRequest { container: container(), ..Default::default() })
            .await
            .map(drop),
        client
            .stop_container(pb::StopContainerRequest { container: container(), ..Default::default() })
            .await
            .map(drop),
        client
            .remove_container(pb::RemoveContainerRequest { container: container(), ..Default::default() })
            .await
            .map(drop),
        client
            .rename_container(pb::RenameContainerRequest {
                container: container(),
                name: "d".to_owned(),
                ..Default::default()
            })
            .await
            .map(drop),
        client
            .connect_container(pb::ConnectContainerRequest { container: container(), ..Default::default() })
            .await
            .map(drop),
        client
            .disconnect_container(pb::DisconnectContainerRequest {
                container: container(),
                network: "n".to_owned(),
                ..Default::default()
            })
            .await
            .map(drop),
        client.list_containers(pb::ListContainersRequest { node: node(), ..Default::default() }).await.map(drop),
        client.list_host_networks(pb::ListNetworksRequest { node: node(), ..Default::default() }).await.map(drop),
        client.remove_host_network(pb::RemoveNetworkRequest { node: node(), network: "n".to_owned() }).await.map(drop),
    ];
    for (n, answer) in refused.into_iter().enumerate() {
        assert_eq!(answer.map_err(|s| s.code()), Err(Code::PermissionDenied), "question {n}");
    }
}

#[tokio::test]
async fn a_request_is_refused_before_it_is_read() {
    let stage = Stage::set().await;
    let none = connect_joiner(stage.addr, stage.worker_token.ca).await.unwrap();
    let mut authority = CertificateAuthorityClient::new(none.clone());
    let big = |bytes| pb::JoinRequest { secret: "x".repeat(bytes), ..Default::default() };
    assert_eq!(authority.join(big(60 << 10)).await.unwrap_err().code(), Code::Unauthenticated);
    assert_eq!(authority.join(big(65 << 10)).await.unwrap_err().code(), Code::ResourceExhausted);

    // A caller without permission gets an answer even if its request never ends.
    let mut client = Grpc::new(none.clone());
    client.ready().await.unwrap();
    let path = PathAndQuery::from_static(Call::HostControlCreateContainer.path());
    let endless = Request::new(tokio_stream::pending::<()>());
    let asked = client.client_streaming(endless, path, ProstCodec::<(), ()>::default());
    let answer = timeout(LIMIT, asked).await.expect("an answer before the request has ended");
    assert_eq!(answer.map(drop).map_err(|s| s.code()), Err(Code::Unauthenticated));

    let worker = stage.join(&stage.worker_token, "w1").await.unwrap();
    let spec = || Some(pb::RunSpec { name: "x".repeat(2 << 20), ..Default::default() });
    let create = || pb::CreateContainerRequest { spec: spec(), ..Default::default() };
    let refused = HostControlClient::new(none).create_container(create()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    let too_large = HostControlClient::new(stage.channel(&worker).await).create_container(create()).await.unwrap_err();
    assert_eq!(too_large.code(), Code::ResourceExhausted, "{too_large}");
}

#[tokio::test]
async fn open_connections_of_a_removed_node_are_closed() {
    let stage = Stage::set().await;
    let worker = stage.join(&stage.worker_token, "w1").await.unwrap();
    let node = worker.current().node;
    let mut dispatcher = stage.dispatcher(&worker).await;
    let mut stream = dispatcher.assignments(asking("w1", 0)).await.unwrap().into_inner();
    stream.message().await.unwrap().unwrap();
    let open = || stage.connections.peers().iter().filter(|(_, p)| p.identity.is_some_and(|i| i.node == node)).count();
    assert_eq!(open(), 1);
    stage.remove(node).await;
    let begun = Instant::now();
    while open() > 0 {
        assert!(begun.elapsed() < LIMIT, "the connection of a removed node is open");
        sleep(Duration::from_millis(20)).await;
    }
    // The node may connect again to learn the reason, but can do nothing else.
    let status = stage.dispatcher(&worker).await.heartbeat(pb::HeartbeatRequest::default()).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
}

/// For example, many containers start on a host at once, or a manager reads the logs of many tasks of a host.
#[tokio::test(flavor = "multi_thread")]
async fn a_host_may_open_many_connections_at_once() {
    let stage = Stage::set().await;
    let worker = stage.join(&stage.worker_token, "w1").await.unwrap();
    let asked = (0..200).map(|_| async {
        let mut client = HostControlClient::new(stage.channel(&worker).await);
        client.list_containers(pb::ListContainersRequest::default()).await.map(drop)
    });
    let answers = futures::future::join_all(asked).await;
    let lost: Vec<_> = answers.iter().filter_map(|answer| answer.as_ref().err()).collect();
    assert!(lost.is_empty(), "{} were lost: {}", lost.len(), lost[0]);
}

/// For example, a container can open them, with its host's address.
#[tokio::test]
async fn silent_connections_do_not_block_a_join() {
    let stage = Stage::set().await;
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(stage.addr).await.unwrap());
    }
    stage.join(&stage.worker_token, "w1").await.unwrap();
}

#[tokio::test]
async fn wrong_tokens_are_rationed_by_address_and_right_ones_never() {
    let stage = Stage::set().await;
    let none = connect_joiner(stage.addr, stage.worker_token.ca).await.unwrap();
    let mut authority = CertificateAuthorityClient::new(none);
    let mut codes = Vec::new();
    for n in 0..12 {
        let wrong = pb::JoinRequest { secret: format!("guess {n}"), ..Default::default() };
        codes.push(authority.join(wrong).await.unwrap_err().code());
    }
    assert_eq!(codes[..10], [Code::Unauthenticated; 10]);
    assert_eq!(codes[10..], [Code::ResourceExhausted; 2]);
    assert!(stage.join(&stage.worker_token, "w1").await.is_ok());
}
