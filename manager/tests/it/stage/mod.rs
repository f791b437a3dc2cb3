//! A manager on loopback, served like in the daemon.

use shoal_common::{
    Level, LogIndex, Mtu,
    node::{Availability, NodeDescription},
    service::Amount,
};
use shoal_manager::{
    Heard, Manager, access, api,
    ca::{self, service},
    dispatcher, leader,
    membership::bootstrap::{self, Founding},
};
use shoal_proto::pb::{
    self, certificate_authority_client::CertificateAuthorityClient, dispatcher_client::DispatcherClient,
};
use shoal_rt::{
    Connections, Credentials, Expect, Fatal, Identity, Incoming, JoinToken, Tasks, apart::Threads, clock,
    connect::connect_joiner, incoming,
};
use shoal_state::{Command, Proposal, Rejection, Reply, RequestId, State};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::DropGuard;
use tonic::Status;

pub(crate) struct Stage {
    pub(crate) manager: Manager,
    pub(crate) addr: SocketAddr,
    pub(crate) worker_token: JoinToken,
    pub(crate) manager_token: JoinToken,
    pub(crate) connections: Connections,
    _seat: watch::Sender<Option<Manager>>,
    _stops: DropGuard,
    _dir: tempfile::TempDir,
}

impl Stage {
    pub(crate) async fn set() -> Self {
        Self::after(Level::KNOWN, |_, _| {}).await
    }

    /// A manager that starts on the log of a release of this level. `logged` applies what that release has logged.
    pub(crate) async fn after(level: Level, logged: impl FnOnce(&mut State, &JoinToken)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let incarnation = bootstrap::new_incarnation();
        let founding = Founding {
            encryption: Default::default(),
            incarnation: incarnation.clone(),
            description: NodeDescription { level, ..description("m1", addr) },
            address_pools: vec!["10.0.0.0/16".parse().unwrap()],
            subnet_prefix_len: 24,
            data_path_port: 4789,
            availability: Availability::Active,
        };
        let mut founded = bootstrap::found(dir.path(), founding, Default::default()).await.unwrap();
        if level < Level::KNOWN {
            let Manager { node, consensus, credentials, .. } = founded.manager;
            let mut state = State::clone(&consensus.read().await.unwrap());
            consensus.shutdown().await;
            drop(consensus);
            logged(&mut state, &founded.worker_token);
            let cluster = credentials.current().first_ca.to_string();
            let owner = shoal_raft::Owner { cluster, node: node.0, incarnation: incarnation.clone() };
            shoal_raft::continue_alone(dir.path(), owner, addr, move |_| Ok::<_, ()>(state)).await.unwrap().unwrap();
            founded.manager =
                bootstrap::open(dir.path(), credentials, incarnation, LogIndex(0), Default::default()).await.unwrap();
        }
        let (handle, handles) = shoal_manager::handle();
        let tasks = Tasks::new(Fatal::default());
        let shutdown = tasks.shutdown();
        let heard = Heard::default();
        handle.send_replace(Some(founded.manager.clone()));
        let here = tokio::runtime::Handle::current;
        let threads = Threads { raft: here(), hosts: here(), heartbeats: here() };
        let incoming::Divided { calls, raft, heartbeats, users, .. } =
            Incoming::divided(listener, founded.manager.credentials.clone(), shutdown.clone(), threads);
        let connections = calls.connections();
        let incoming = futures::stream::select_all([calls, raft, heartbeats]);
        tokio::spawn(access::close_revoked(handles.clone(), connections.clone()));
        let server = incoming::server()
            .layer(access::Gate::of_keys(handles.clone()))
            .add_service(api::service(handles.clone()))
            .add_service(api::users::service(handles.clone(), dir.path().join("audit")))
            .serve_with_incoming_shutdown(users, shutdown.clone().cancelled_owned());
        tokio::spawn(server);
        let known = access::Members::new(handles.clone(), Arc::new(|_| false));
        tokio::spawn(access::close_departed(known.clone(), connections.clone()));
        let server = incoming::server()
            .layer(access::Guard::layer(known))
            .add_service(handles.raft_service())
            .add_service(service::service(handles.clone()))
            .add_service(api::for_hosts(handles.clone()))
            .add_service(dispatcher::lines::service(handles.clone()))
            .add_service(dispatcher::service(handles.clone(), heard.clone(), &tasks))
            .serve_with_incoming_shutdown(incoming, shutdown.clone().cancelled_owned());
        tokio::spawn(server);
        let blobs = shoal_manager::blobs::Blobs::new(dir.path().join("uploads"), 0);
        let storage = shoal_manager::snapshots::Storage { restic: shoal_restic::Restic::new(dir.path()), blobs };
        tasks.forever("leader", leader::run(founded.manager.clone(), handles, heard, storage, here(), tasks.clone()));
        Self {
            manager: founded.manager,
            addr,
            connections,
            worker_token: founded.worker_token,
            manager_token: founded.manager_token,
            _seat: handle,
            _stops: shutdown.drop_guard(),
            _dir: dir,
        }
    }

    /// Joins like a host does.
    pub(crate) async fn join(&self, token: &JoinToken, name: &str) -> Result<Credentials, Status> {
        let (key, signing_request_der) = ca::signing_request().unwrap();
        self.join_with(token, name, key, signing_request_der).await
    }

    pub(crate) async fn join_with(
        &self,
        token: &JoinToken,
        name: &str,
        key: Vec<u8>,
        signing_request_der: Vec<u8>,
    ) -> Result<Credentials, Status> {
        if token.secret != self.manager_token.secret {
            return self.join_from(token, name, address(name), key, signing_request_der).await;
        }
        // A host that joins as a manager listens before it sends the request.
        let [.., last] = match address(name).ip() {
            std::net::IpAddr::V4(ip) => ip.octets(),
            std::net::IpAddr::V6(_) => unreachable!("its addresses are IPv4"),
        };
        let listening = TcpListener::bind((std::net::Ipv4Addr::new(127, 0, 2, last), 0)).await.unwrap();
        self.join_from(token, name, listening.local_addr().unwrap(), key, signing_request_der).await
    }

    pub(crate) async fn join_from(
        &self,
        token: &JoinToken,
        name: &str,
        control_addr: SocketAddr,
        key: Vec<u8>,
        signing_request_der: Vec<u8>,
    ) -> Result<Credentials, Status> {
        let channel = connect_joiner(self.addr, token.ca).await.unwrap();
        let request = pb::JoinRequest {
            secret: token.secret.clone(),
            signing_request_der,
            description: Some(description(name, control_addr).into()),
            ..Default::default()
        };
        let certificate = CertificateAuthorityClient::new(channel).join(request).await?.into_inner();
        let identity = Identity::new(key, certificate.certificate_der, certificate.ca_der).unwrap();
        assert_eq!(identity.node.0, certificate.node);
        Ok(Credentials::new(identity))
    }

    pub(crate) async fn propose(&self, command: Command) -> Result<Reply, Rejection> {
        let proposal = Proposal { by: None, at: clock::now(), request: Some(RequestId(rand::random())), command };
        self.manager.consensus.propose(proposal).await.unwrap().1
    }

    pub(crate) async fn until(&self, what: &str, holds: impl Fn(&State) -> bool) -> Arc<State> {
        let mut states = self.manager.consensus.state();
        let found = tokio::time::timeout(Duration::from_secs(20), states.wait_for(|s| holds(s))).await;
        found.unwrap_or_else(|_| panic!("not in time: {what}")).unwrap().clone()
    }

    pub(crate) async fn dispatcher(&self, credentials: &Credentials) -> DispatcherClient<tonic::transport::Channel> {
        DispatcherClient::new(shoal_rt::connect(self.addr, Expect::AnyManager, credentials).await.unwrap())
    }
}

/// Each host has its own address.
fn address(name: &str) -> SocketAddr {
    let sum: u32 = name.bytes().map(u32::from).sum();
    ([192, 0, 2, u8::try_from(10 + sum % 200).unwrap()], 2377).into()
}

pub(crate) fn description(name: &str, control_addr: SocketAddr) -> NodeDescription {
    NodeDescription {
        boot_id: None,
        unplugged: Vec::new(),
        tunnel: None,
        keys: Default::default(),
        generic: Default::default(),
        routes: Vec::new(),
        conditions: Vec::new(),
        hostname: name.to_owned(),
        control_addr,
        vtep: control_addr.ip(),
        underlay_mtu: Mtu::ETHERNET,
        underlay: vec!["192.0.2.0/24".parse().unwrap()],
        capacity: Amount { nano_cpus: 2_000_000_000, memory_bytes: 1 << 30 },
        os: "linux".to_owned(),
        arch: "x86_64".to_owned(),
        version: "0.1.0".to_owned(),
        level: Level::KNOWN,
        addresses: vec![],
        default_bridge: None,
        floating: Default::default(),
        own: Default::default(),
        supports_mesh: false,
        unreached: Default::default(),
        unreached_only: Default::default(),
    }
}

pub(crate) fn asking(name: &str, have_generation: u64) -> pb::AssignmentsRequest {
    let description = Some(description(name, address(name)).into());
    pb::AssignmentsRequest { description, have_generation, have_digest: 0 }
}
