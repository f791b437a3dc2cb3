//! A cluster with the stacks of several teams, and the way into it of a user called ana.
//!
//! She aims at `bank` by its names. The names with `c4nary` are in none of her requests: she can meet these objects only
//! by an id, a port, an address or a subnet, or through something of her own.

use futures::FutureExt as _;
use http_body::Body as _;
use prost::{Message, bytes::Bytes};
use shoal_common::{
    Invalid, NodeId, Timestamp,
    data::VolumeInstanceId,
    file::Content,
    node::NodeDescription,
    service::{Backing, MountSource},
    snapshot::{Access, OrderStatus, PASSWORD, Snapshot},
    upload::{Blob, Digest, Variant},
    user::KeyDigest,
};
use shoal_proto::{
    Call,
    convert::run_spec,
    pb::{self, control_server::Control as _},
};
use shoal_restic::Restic;
use shoal_rt::{Peer, UserPeer, middleware::Wrapped};
use shoal_state::{Cause, Command, Reply, SnapshotChange, State, TaskChange, UploadChange, UserChange, VolumesReport};
use std::{collections::BTreeMap, future::poll_fn, pin::Pin, sync::Arc, time::Duration};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::{Code, Request, Status, body::Body, codegen::http, service::Routes};
use tower::ServiceExt as _;

use super::super::stage::{Stage, description};
use crate::{
    access::Gate,
    api,
    blobs::{Blobs, Sender},
};

pub(super) const CANARY: &str = "c4nary";
pub(super) const ADDRESS: &str = "192.0.2.50";
/// A volume that the stack `c4nary` has created, and whose name ana's grant covers.
pub(super) const LEDGER: &str = "shopping-ledger";
/// A service of hers, and its volume.
const RESTORED: &str = "shop_restored";
/// A volume that root has created with options that show a directory of the host.
pub(super) const BOUND: &str = "shop_files";
pub(super) const PRIVATE_IMAGE: &str = "registry.test/bank/app:1";
/// The digest of `two`, which is the only layer of the upload `bank_app`.
pub(super) const BANKS_LAYER: &str = "sha256:3fc4ccfe745870e2c0d99f71f30ff0656c8dedd41cc1d7d3d376b0dbe685e2f3";
/// The beginning of the ID of `bank_app`.
pub(super) const BANKS_ID: &str = "020202020202";
/// The code of a call that the gate has passed on to a host's services, which this cluster lacks.
pub(super) const PASSED_ON: Code = Code::Unimplemented;

const KEY: KeyDigest = KeyDigest([7; 32]);
/// How long to listen to a call that waits, or to a stream. The laws hold whatever is cut off.
const PATIENCE: Duration = Duration::from_millis(250);

pub(super) struct Teams {
    pub(super) stage: Stage,
    entrance: Wrapped<Gate, Routes>,
    _blobs: TempDir,
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) code: Code,
    /// The error, or the bytes of the messages.
    pub(super) text: String,
}

fn labels(stack: &str) -> BTreeMap<String, String> {
    [("com.docker.stack.namespace".to_owned(), stack.to_owned())].into()
}

fn container() -> pb::ContainerSpec {
    pb::ContainerSpec { image: "app".into(), ..Default::default() }
}

fn network(name: &str, subnet: &str) -> pb::NetworkSpec {
    let subnets = vec![pb::SubnetSpec { subnet: subnet.into(), ..Default::default() }];
    pb::NetworkSpec { name: name.into(), driver: "overlay".into(), attachable: true, subnets, ..Default::default() }
}

fn file(kind: &str, name: &str, content: &str) -> pb::StackFile {
    pb::StackFile { kind: kind.into(), name: name.into(), content: content.into(), ..Default::default() }
}

pub(super) fn service(name: &str, networks: &[&str], change: impl FnOnce(&mut pb::ContainerSpec)) -> pb::ServiceSpec {
    let mut container = container();
    change(&mut container);
    let aliases = || name.split('_').skip(1).map(str::to_owned).collect();
    pb::ServiceSpec {
        name: name.into(),
        mode: Some(pb::service_spec::Mode::Replicas(1)),
        networks: networks
            .iter()
            .map(|it| pb::NetworkAttachment { network: (*it).into(), aliases: aliases(), ..Default::default() })
            .collect(),
        container: Some(container),
        ..Default::default()
    }
}

pub(super) fn volume(stack: &str, name: &str) -> pb::Mount {
    pb::Mount {
        r#type: "volume".into(),
        source: name.into(),
        target: "/data".into(),
        volume_labels: labels(stack),
        ..Default::default()
    }
}

fn config(name: &str) -> pb::FileMount {
    pb::FileMount { kind: "config".into(), name: name.into(), target: "/config".into(), ..Default::default() }
}

fn stacks() -> [pb::DeployStackRequest; 4] {
    let stack = |name: &str, networks, files, services| pb::DeployStackRequest {
        name: name.into(),
        networks,
        files,
        services,
        ..Default::default()
    };
    let bind = pb::Mount { r#type: "bind".into(), source: "/etc".into(), target: "/host".into(), ..Default::default() };
    let mut shop = vec![
        service("shop_web", &["shop_net", "apps_net"], |it| it.mounts.push(volume("shop", "shop_data"))),
        service(RESTORED, &[], |it| it.mounts.push(volume("shop", RESTORED))),
        service("shop_agent", &[], |it| (it.mounts, it.files) = (vec![bind], vec![config("shop_script")])),
    ];
    let mut bank = vec![
        service("bank_web", &["apps_net", "bank_net"], |it| it.image = PRIVATE_IMAGE.into()),
        service("bank_db", &["bank_net"], |it| {
            (it.mounts, it.files) = (vec![volume("bank", "bank_data")], vec![config("bank_conf")])
        }),
    ];
    let mut hidden = service("c4nary_api", &["c4nary_net", "shop_net"], |it| {
        (it.mounts, it.files) = (vec![volume(CANARY, LEDGER)], vec![config("shop_shared")]);
        it.env.insert("PASSWORD".into(), CANARY.into());
    });
    shop[1].routes = vec!["hers.localhost:80".into()];
    bank[0].routes = vec!["bank.localhost:80".into()];
    hidden.routes = vec!["api.localhost:80".into()];
    hidden.publish = vec![pb::Publish {
        published: 444,
        target: 80,
        protocol: "tcp".into(),
        host_ip: "0.0.0.0".into(),
        ..Default::default()
    }];
    let configs = ["shop_conf", "shop_script", "shop_shared"].map(|name| file("config", name, "first"));
    [
        stack("apps", vec![network("apps_net", "10.0.1.0/24")], vec![], vec![]),
        stack("shop", vec![network("shop_net", "10.0.2.0/24")], configs.into(), shop),
        stack(
            "bank",
            vec![network("bank_net", "10.0.3.0/24")],
            vec![file("config", "bank_conf", CANARY), file("secret", "bank_key", CANARY)],
            bank,
        ),
        stack(CANARY, vec![network("c4nary_net", "10.0.4.0/24")], vec![], vec![hidden]),
    ]
}

async fn upload(stage: &Stage, blobs: &Blobs) {
    let layer = Blob { digest: BANKS_LAYER.parse().unwrap(), bytes: 3 };
    let part = blobs.part(layer.digest, Sender::Root).await;
    part.write(0, futures::stream::iter([Ok(b"two".to_vec())])).await.unwrap();
    part.finish().await.unwrap();
    for (name, layers) in [("bank_app", vec![layer]), ("c4nary_app", vec![]), ("shop_app", vec![]), ("base", vec![])] {
        let digest = Digest([if name == "bank_app" { 2 } else { 1 }; 32]);
        let variants = vec![Variant { platform: None, config: Blob { digest, bytes: 1 }, layers }];
        let (name, holders) = (name.parse().unwrap(), [NodeId(1)].into());
        let change = UploadChange::Add { name, is_unnamed: false, stack: None, variants, holders };
        stage.propose(Command::ChangeUploads { change }).await;
    }
}

/// Gives her a restore that she can undo.
async fn restore(stage: &Stage, node: NodeId) {
    let log = async |change: SnapshotChange| match stage.propose(change.into()).await {
        Reply::Logged(entry) => entry,
        other => panic!("{other:?}"),
    };
    let slot = || format!("{RESTORED}.1").parse().unwrap();
    let request = log(SnapshotChange::RequestRestore { slot: slot(), snapshot: None, to: None, plan: None }).await;
    let order = log(SnapshotChange::Fetch { slot: slot(), node, cause: Cause::Request(request), plan: None }).await;
    let snapshot = Snapshot { id: "0123abcd".parse().unwrap(), time: Timestamp(1), pause: Duration::ZERO };
    log(SnapshotChange::Report { node, order, status: OrderStatus::Done(snapshot) }).await;
}

impl Teams {
    pub(super) async fn set(grants: &[&str]) -> Self {
        let stage = Stage::set().await;
        let (handle, node) = (stage.control.handle.clone(), NodeId(1));
        let (underlay, default_bridge) = (vec!["192.0.2.1/24".parse().unwrap()], Some(Default::default()));
        let description = NodeDescription { underlay, default_bridge, ..description("m1", stage.addr) };
        stage.propose(Command::DescribeNode { node, description }).await;
        for (name, grants) in [("ana", grants), ("bob", &["deploy:bank", "deploy:c4nary"])] {
            let (name, grants) = (name.parse().unwrap(), grants.iter().map(|it| it.parse().unwrap()).collect());
            stage.propose(Command::ChangeUser { change: UserChange::Create { name, grants } }).await;
        }
        let token = UserChange::AddToken { name: "ana".parse().unwrap(), key: KEY, life: Duration::from_secs(3600) };
        stage.propose(Command::ChangeUser { change: token }).await;
        let login = pb::CreateFileRequest {
            kind: "login".into(),
            name: "registry.test".into(),
            content: CANARY.into(),
            ..Default::default()
        };
        stage.control.create_file(Request::new(login)).await.unwrap();
        for stack in stacks() {
            stage.control.deploy_stack(Request::new(stack)).await.unwrap();
        }
        let address =
            pb::CreateAddressRequest { address: ADDRESS.into(), service: "c4nary_api".into(), ..Default::default() };
        stage.control.create_address(Request::new(address)).await.unwrap();
        let learn =
            pb::UpdateNetworkRequest { network: "apps_net".into(), policy: "learn".into(), ..Default::default() };
        stage.control.update_network(Request::new(learn)).await.unwrap();
        let (no_manager, no_containers) =
            (Arc::new(|| std::future::pending().boxed()), Arc::new(|| async { None }.boxed()));
        let hosts = api::local(handle.clone(), no_manager, no_containers);
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::new(dir.path().to_owned(), 1 << 20);
        upload(&stage, &blobs).await;
        // No repository exists, so restic fails at once.
        let access = Access::new("/nonexistent".into(), [(PASSWORD.into(), CANARY.repeat(3))].into()).unwrap();
        stage.propose(SnapshotChange::SetUp { access, seed: Content(vec![1]), location: None }.into()).await;
        let diagnosis = || api::diagnosis::Diagnosis::new(handle.clone());
        let routes = Routes::new(api::service(handle.clone()))
            .add_service(api::snapshots::service(diagnosis(), Restic::new(dir.path())))
            .add_service(api::uploads::service(handle.clone(), blobs))
            .add_service(api::users::service(handle.clone(), "/nonexistent".into()))
            .add_service(diagnosis().service())
            .add_service(Disk)
            .add_service(hosts);
        let teams = Self { stage, entrance: Wrapped(Gate::of_keys(handle).0, routes), _blobs: dir };
        teams.run_workloads().await;
        teams
    }

    async fn run_workloads(&self) {
        let (stage, node) = (&self.stage, NodeId(1));
        let bound = Backing { kind: "none".into(), device: "/etc".into(), options: String::new() };
        let nas = Backing { kind: "nfs".into(), device: ":/c4nary".into(), options: String::new() };
        let volumes = [
            (BOUND, Some(bound)),
            ("bank_nas", Some(nas)),
            ("bank_data", None),
            ("shop_data", None),
            (LEDGER, None),
            (RESTORED, None),
        ];
        let volumes = volumes.map(|(name, backing)| (name.parse().unwrap(), backing)).into();
        let instances = ["bank_data", "shop_data", LEDGER, RESTORED].into_iter().zip(1..);
        let instances = instances.map(|(name, id)| (name.parse().unwrap(), VolumeInstanceId(id))).collect();
        let report =
            VolumesReport { node, volumes, instances, removed: Default::default(), mounts: Default::default() };
        stage.propose(Command::ReportContainers { reports: vec![], volumes: vec![report] }).await;
        let mut written = BTreeMap::new();
        for service in self.state().await.services.values() {
            let task = stage.start(service.id.0, 1, node).await;
            let volumes = service.spec.mounts().filter_map(|mount| match &mount.source {
                MountSource::Volume(name) => Some((name.to_string(), name.clone())),
                _ => None,
            });
            stage
                .propose(Command::Orchestrate { changes: vec![TaskChange::Claim { task, volumes: volumes.collect() }] })
                .await;
            let line = if service.spec.name.as_str().starts_with("shop") { "up" } else { CANARY };
            written.insert(task.0, vec![pb::TaskLogsReply { line: line.into(), ..Default::default() }]);
        }
        // The proxy has logged requests for removed services of another team, whose names she may take.
        let logged =
            ["shop_new", "shop_eu_db"].map(|name| format!(r#"{{"time_ms":1,"service":"{name}","path":"/{CANARY}"}}"#));
        let own = format!(r#"{{"time_ms":{},"service":"shop_web"}}"#, shoal_rt::clock::now().0);
        let line = |line: String| pb::TaskLogsReply { time_ms: 1, line: line.into(), ..Default::default() };
        written.insert(node.0, logged.into_iter().chain([own]).map(line).collect());
        stage.show_own(written);
        restore(stage, node).await;
        for (name, network) in [("shop_job", "shop_net"), ("bank_job", "bank_net"), ("c4nary_job", "shop_net")] {
            let networks = vec![pb::Attachment { network: network.into(), ..Default::default() }];
            let spec = pb::RunSpec {
                name: name.into(),
                container: Some(container()),
                stack: "own".into(),
                networks,
                ..Default::default()
            };
            let state = self.state().await;
            let network = |name: &str| Ok::<_, Invalid>(state.find_network(name, None).unwrap().id);
            let spec = Box::new(run_spec(spec, network, |_: &str| unreachable!()).unwrap());
            stage.propose(Command::CreateContainer { node, spec }).await;
        }
    }

    pub(super) async fn state(&self) -> Arc<State> {
        self.stage.manager.consensus.read().await.unwrap()
    }

    /// Makes a call with ana's key.
    pub(super) async fn call(&self, call: Call, message: &impl Message) -> Answer {
        self.call_within(PATIENCE, call, message).await
    }

    pub(super) async fn call_within(&self, patience: Duration, call: Call, message: &impl Message) -> Answer {
        let user = Some(UserPeer { key: KEY, admitted: Arc::default() });
        let peer = Peer { addr: self.stage.addr, identity: None, expired: None, user };
        let request = http::Request::post(call.path()).extension(peer).body(Whole::of(message)).unwrap();
        let (mut status, mut read) = (None, Vec::new());
        let listen = async {
            let Ok(mut response) = self.entrance.clone().oneshot(request).await;
            status = Status::from_header_map(response.headers());
            while let Some(frame) = poll_fn(|cx| Pin::new(response.body_mut()).poll_frame(cx)).await {
                match frame.unwrap().into_data() {
                    Ok(data) => read.extend_from_slice(&data),
                    Err(frame) => status = frame.trailers_ref().and_then(Status::from_header_map),
                }
            }
        };
        let _ = timeout(patience, listen).await;
        let cut_off = if read.is_empty() { Code::Cancelled } else { Code::Ok };
        let (code, error) = status.map_or((cut_off, String::new()), |it| (it.code(), it.message().to_owned()));
        Answer { code, text: error + &String::from_utf8_lossy(&read) }
    }
}

/// A host's disk that only lists its images. It has copies of a present and of a long forgotten upload of another team.
#[derive(Clone)]
struct Disk;

impl tonic::server::NamedService for Disk {
    const NAME: &str = "shoal.v1.NodeDisk";
}

impl tower::Service<http::Request<Body>> for Disk {
    type Response = http::Response<Body>;
    type Error = std::convert::Infallible;
    type Future = std::future::Ready<Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Self::Error>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let image = |(name, id): (&str, u8)| {
            let id = Digest([id; 32]).to_string();
            pb::Image { references: vec![format!("{name}@{id}")], id, ..Default::default() }
        };
        let images = [("c4nary_app", 1), ("c4nary_files", 3), ("shop_app", 1), ("base", 1)].map(image).into();
        std::future::ready(Ok(match request.uri().path() == Call::NodeDiskListImages.path() {
            true => http::Response::new(Whole::of(&pb::ListImagesReply { images })),
            false => Status::new(PASSED_ON, "").into_http(),
        }))
    }
}

/// A body of one piece.
struct Whole(Option<Bytes>);

impl Whole {
    fn of(message: &impl Message) -> Body {
        let message = message.encode_to_vec();
        let framed = [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat();
        Body::new(Self(Some(framed.into())))
    }
}

impl http_body::Body for Whole {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        std::task::Poll::Ready(self.0.take().map(|bytes| Ok(http_body::Frame::data(bytes))))
    }
}
