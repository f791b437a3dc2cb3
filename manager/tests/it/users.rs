//! Every call with every role, and what becomes of keys.

use hyper_util::rt::TokioIo;
use prost::Message;
use shoal_common::{
    container::{Networking, RunSpec},
    service::ContainerSpec,
    user::{KeyKind, Right},
};
use shoal_proto::{
    Call, Needs,
    convert::network_spec,
    pb::{self, users_client::UsersClient},
};
use shoal_rt::UserKey;
use shoal_state::{Command, Reply, UserChange};
use std::time::Duration;
use tokio::net::TcpStream;
use tonic::{
    Code, Request,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::{access::ask, stage::Stage};

const HOUR: Duration = Duration::from_secs(3600);

impl Stage {
    async fn change(&self, change: UserChange) {
        self.propose(Command::ChangeUser { change }).await.unwrap();
    }

    async fn user(&self, name: &str, grants: &[&str], kind: KeyKind, life: Duration) -> UserKey {
        let (name, grants) = (|| name.parse().unwrap(), grants.iter().map(|grant| grant.parse().unwrap()).collect());
        self.change(UserChange::Create { name: name(), grants }).await;
        let key = UserKey::generate(kind, self.worker_token.ca);
        self.change(match kind {
            KeyKind::Invitation => UserChange::Invite { name: name(), key: key.digest(), life },
            KeyKind::Token | KeyKind::Certificate => UserChange::AddToken { name: name(), key: key.digest(), life },
        })
        .await;
        key
    }

    pub(crate) async fn as_user(&self, key: &UserKey) -> Channel {
        let (key, addr) = (key.clone(), self.addr);
        let connector = tower::service_fn(move |_| {
            let key = key.clone();
            async move { key.connect(TcpStream::connect(addr).await?).await.map(TokioIo::new) }
        });
        Endpoint::from_static("http://manager").connect_with_connector(connector).await.unwrap()
    }
}

/// The requests are empty, so they name no stack: only a grant for all stacks admits those that are decided by their request.
#[tokio::test]
async fn every_call_with_every_role() {
    let stage = Stage::set().await;
    let mut wrong = Vec::new();
    let roles = ["view:shop", "view:*", "deploy:shop", "deploy:*", "images", "mounts:*", "admin"];
    for (n, role) in roles.into_iter().enumerate() {
        let channel = stage.as_user(&stage.user(&format!("u{n}"), &[role], KeyKind::Token, HOUR).await).await;
        let has = |right| match right {
            _ if role == "admin" => true,
            Right::View => role.starts_with("view") || role.starts_with("deploy"),
            other => role.starts_with(&other.to_string()),
        };
        let is_for_all = !role.ends_with("shop");
        for call in Call::ALL {
            let is_admitted = match call.needs() {
                Needs::Host => Some(false),
                Needs::Key => Some(true),
                Needs::Somewhere(right) => Some(has(right)),
                Needs::Everywhere(right) => Some(has(right) && is_for_all),
                Needs::Named(right) if !has(right) || role == "admin" => Some(has(right)),
                // The next test names objects.
                Needs::Named(_) => None,
            };
            // It would change the certificates of this stage.
            if *call == Call::ControlRotateCa && role == "admin" {
                continue;
            }
            let answer = ask(&channel, *call).await;
            let is_refused = answer.as_ref().is_err_and(|status| {
                status.code() == Code::PermissionDenied || status.message().contains("only hosts make")
            });
            if is_admitted == Some(is_refused) {
                wrong.push(format!("{call:?} by {role}: {answer:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// This stage serves no host, so a call that is admitted finds no service.
async fn is_admitted<M: Message + 'static>(channel: &Channel, call: Call, request: M) -> (Call, bool) {
    let mut client = Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let codec = ProstCodec::<M, ()>::default();
    match client.unary(Request::new(request), PathAndQuery::from_static(call.path()), codec).await.unwrap_err() {
        status if status.code() == Code::Unimplemented => (call, true),
        status if status.code() == Code::PermissionDenied => (call, false),
        status => panic!("{call:?}: {status}"),
    }
}

#[tokio::test]
async fn every_call_to_a_host_reaches_only_the_containers_and_volumes_of_granted_stacks() {
    let stage = Stage::set().await;
    let ana = &stage.as_user(&stage.user("ana", &["deploy:shop"], KeyKind::Token, HOUR).await).await;
    for (name, is_hers) in [("shop_db", true), ("bank_db", false)] {
        let spec = Box::new(RunSpec {
            ipc_of: None,
            name: name.parse().unwrap(),
            container: ContainerSpec::new("page".to_owned()),
            resources: Default::default(),
            networking: Networking::None,
            ports: Vec::new(),
            exposed: Default::default(),
            restart: Default::default(),
            auto_remove: false,
            links: Vec::new(),
            kind: Default::default(),
        });
        let created = stage.propose(Command::CreateContainer { node: stage.manager.node, spec }).await;
        let Ok(Reply::Container(id, _)) = created else { panic!("{created:?}") };
        let overlay = pb::NetworkSpec { name: name.to_owned(), driver: "overlay".to_owned(), ..Default::default() };
        let spec = network_spec(overlay, |_| Ok::<_, shoal_common::Invalid>(stage.manager.node)).unwrap();
        let created = stage.propose(Command::CreateNetwork { spec }).await;
        let Ok(Reply::Network(network)) = created else { panic!("{created:?}") };
        let (container, name) = (id.0, || name.to_owned());
        macro_rules! ask {
            ($($call:ident: $message:ident { $($field:ident: $value:expr),* }),* $(,)?) => {
                [$({
                    let mut request = pb::$message::default();
                    $(request.$field = $value;)*
                    is_admitted(ana, Call::$call, request).await
                }),*]
            };
        }
        let answers = ask![
            HostControlAwaitContainer: AwaitContainerRequest { id: container },
            NodeContainersContainerLogs: TaskLogsRequest { task: container },
            NodeContainersStats: StatsRequest { containers: vec![container] },
            NodeContainersDescribeContainers: DescribeContainersRequest {
                containers: vec![pb::Asked { container, ..Default::default() }]
            },
            NodeContainersExec: ExecInput { start: Some(pb::ExecStart { container, ..Default::default() }) },
            NodeContainersAttach: AttachInput { container: container },
            NodeContainersForwardPort: PortInput { container: container },
            NodeContainersSignal: SignalRequest { container: container },
            NodeContainersPause: PauseRequest { container: container },
            NodeDiskCopyFromContainer: CopyFromContainerRequest { container: container },
            NodeDiskCopyToContainer: CopyToContainerRequest { container: container },
            NodeDiskCreateContainerFiles: CreateContainerFilesRequest { container: container },
            NodeContainersCheckNetwork: CheckNetworkRequest { network: network.0 },
            NodeContainersListVolumes: ListVolumesRequest { volumes: vec![name()] },
            NodeContainersCreateVolume: CreateVolumeRequest { name: name() },
            NodeContainersRemoveVolume: RemoveVolumeRequest { name: name() },
            NodeContainersMergeFiles: MergeFilesRequest { volume: name() },
            NodeContainersTryMerge: TryMergeRequest { volume: name() },
            NodeContainersExamineVolume: ExamineVolumeRequest { volume: name() },
            NodeContainersFileVersions: FileVersionsRequest { volume: name() },
            NodeDiskExportVolume: ExportVolumeRequest { name: name() },
            NodeDiskImportVolume: VolumeChunk { name: name() },
        ];
        for call in Call::ALL.iter().filter(|call| matches!(call.needs(), Needs::Named(_))) {
            assert!(answers.contains(&(*call, is_hers)), "{call:?} about {}", name());
        }
    }
}

#[tokio::test]
async fn an_unknown_key_an_expired_one_and_an_invitation_open_nothing() {
    let stage = Stage::set().await;
    let unknown = UserKey::generate(KeyKind::Token, stage.worker_token.ca);
    let expired = stage.user("old", &["admin"], KeyKind::Token, Duration::ZERO).await;
    let invitation = stage.user("new", &["admin"], KeyKind::Invitation, HOUR).await;
    for key in [&unknown, &expired, &invitation] {
        let channel = stage.as_user(key).await;
        for call in Call::ALL.iter().filter(|call| *key != invitation || call.needs() != Needs::Key) {
            assert_eq!(
                ask(&channel, *call).await.map_err(|status| status.code()),
                Err(Code::Unauthenticated),
                "{call:?}"
            );
        }
    }
    let state = stage.manager.consensus.read().await.unwrap();
    let strangers = state.audit.iter().filter(|record| record.user == "unknown").count();
    assert!((1..Call::ALL.len() / 2).contains(&strangers), "a stranger cannot fill the log: {strangers}");
}

#[tokio::test]
async fn an_invitation_becomes_one_certificate() {
    let stage = Stage::set().await;
    let invitation = stage.user("ana", &["view:*"], KeyKind::Invitation, HOUR).await;
    let [first, second] = [(); 2].map(|()| UserKey::generate(KeyKind::Certificate, invitation.ca));
    for (key, is_accepted) in [(&first, true), (&second, false)] {
        let request = pb::AcceptInvitationRequest { digest: key.digest().to_string(), request_id: String::new() };
        let accepted = UsersClient::new(stage.as_user(&invitation).await).accept_invitation(request).await;
        assert_eq!(accepted.is_ok(), is_accepted, "{accepted:?}");
        assert_eq!(ask(&stage.as_user(key).await, Call::ControlListServices).await.is_ok(), is_accepted);
    }
    // A certificate or a token cannot be exchanged for another.
    let request = pb::AcceptInvitationRequest { digest: second.digest().to_string(), request_id: String::new() };
    UsersClient::new(stage.as_user(&first).await).accept_invitation(request).await.unwrap_err();
}
