//! Random requests for any call, built from the descriptors of the `.proto` files.

use protox::prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use shoal_proto::Call;
use shoal_state::State;
use std::{borrow::Cow, path::Path};

/// In these lists, a space separates the values, and `ID` stands for the id of any object.
const SERVICES: &str = "shop_web shop_web shop_new shop_new shop_more shop_agent shopping bank_web bank_db bank_new ID";
const CONTAINERS: &str = "shop_job shop_job shop_one shop_one shop_two shop_web.1 shop_agent.1 bank_job bank_web.1 ID";
const NETWORKS: &str =
    "shop_net shop_net shop_net shop_lan shop_lan apps_net apps_net bank_net bank_new bridge host ID";
const FILES: &str = "shop_conf shop_conf shop_key shop_key shop_script shop_shared bank_conf bank_key";
const VOLUMES: &str = "shop_data shop_data shop_tmp shop_files shopping-ledger bank_data bank_nas";
const STACKS: &str = "shop shop shop shop-eu bank apps";
const IMAGES: &str = "app app app app app app app app app app app app app app shop_app 010101010101 bank_app bank_new:2 \
                      020202020202 registry.test/bank/app:1 registry.test/bank/app:1";
const UPLOADS: &str = "shop_app shop_app shop_new bank_app base 010101010101";
/// The digests of `one`, which she has, and of `two`, which only `bank_app` has.
const BLOBS: &str = "sha256:7692c3ad3540bb803c020b3aee66cd8887123234ea0c6e7143c0add73ff431ed \
                     sha256:3fc4ccfe745870e2c0d99f71f30ff0656c8dedd41cc1d7d3d376b0dbe685e2f3";
const CONFIGS: &str = concat!(
    r#"{"rootfs":{}} "#,
    r#"{"rootfs":{"diff_ids":["sha256:3fc4ccfe745870e2c0d99f71f30ff0656c8dedd41cc1d7d3d376b0dbe685e2f3"]}}"#
);
const NAMES: &str = "db web bank_db bank_web pay.example.test {{`bank_db`}}";
const ADDRESSES: &str = "192.0.2.50 192.0.2.50 192.0.2.1";
/// What a field gets that has no row.
const ANYTHING: &str = "shop_web bank_web bank bank_net bank_data ID";
const UNKNOWN_PERCENT: u32 = 1;

/// A field, alone or with its message; in how many of 100 requests it is set; and its values. A message has no values.
const FIELDS: &[(&str, u32, &str)] = &[
    ("spec", 100, ""),
    ("container", 100, CONTAINERS),
    ("attachment", 100, ""),
    ("start", 100, "0"),
    ("service", 90, SERVICES),
    ("TryPortsRequest.services", 100, SERVICES),
    ("network", 100, NETWORKS),
    ("image", 100, IMAGES),
    ("reference", 100, IMAGES),
    ("kind", 100, "config config secret"),
    ("content", 100, "one two"),
    ("names", 90, FILES),
    ("volumes", 80, VOLUMES),
    ("containers", 70, CONTAINERS),
    ("task", 100, "ID"),
    ("id", 100, "ID"),
    ("key", 100, "lease"),
    ("policy", 100, "open learn enforce"),
    ("slot", 100, "shop_web.1 shop_more.1 bank_db.1"),
    ("force", 50, ""),
    ("prune", 10, ""),
    ("dry_run", 15, ""),
    ("since_ms", 80, "1"),
    ("until_ms", 0, ""),
    ("request_id", 0, ""),
    ("revision", 0, ""),
    ("node", 10, "m1"),
    ("labels", 10, "com.docker.stack.namespace=bank com.docker.stack.namespace=shop shoal.user=bob"),
    ("volume_labels", 60, "com.docker.stack.namespace=bank com.docker.stack.namespace=shop"),
    ("volume_options", 10, "type=nfs,device=:/guess"),
    ("options", 20, "type=none,device=/etc"),
    ("aliases", 30, NAMES),
    ("hostname", 10, NAMES),
    ("host_ip", 30, ADDRESSES),
    ("protocol", 100, "tcp"),
    ("mounts", 30, ""),
    ("publish", 25, ""),
    ("sidecars", 5, ""),
    ("ulimits", 3, "rtprio=99 nofile=100"),
    ("cap_add", 2, "SYS_ADMIN"),
    ("allow_from", 5, "bank_web:80 shop_web:80"),
    (
        "routes",
        20,
        "shop.localhost:80 shop.localhost/a:80 bank.localhost:80 bank.localhost/a:80 api.localhost/a:80 \
         host=api.localhost,port=80,weight=50 host=new.localhost,port=80,cert=bank_key",
    ),
    ("route", 60, "shop.localhost bank.localhost api.localhost bank_web ID"),
    ("RenewCertificateRequest.name", 100, "hers.localhost hers.localhost bank.localhost api.localhost/a"),
    ("ServiceSpec.name", 100, SERVICES),
    ("ServiceSpec.replicas", 100, "0 1 2"),
    ("ServiceSpec.networks", 50, ""),
    ("ContainerSpec.files", 10, ""),
    ("Sidecar.name", 100, "side"),
    ("FileMount.name", 100, FILES),
    ("FileMount.target", 100, "/file"),
    ("Mount.type", 100, "volume volume volume volume bind"),
    (
        "Mount.source",
        100,
        "shop_data shop_tmp shop_files shopping-ledger bank_data bank_nas shop{{`ping-ledger`}} /etc",
    ),
    ("Mount.target", 100, "/data"),
    ("Mount.anonymous", 10, ""),
    ("Publish.published", 90, "443 444 8080 8443"),
    ("Publish.target", 100, "80"),
    ("Publish.mode", 20, "host"),
    ("RunSpec.name", 100, CONTAINERS),
    ("RunSpec.kind", 3, "pod"),
    ("RunSpec.stack", 100, "own own own own none host container"),
    ("RunSpec.stack_of", 15, CONTAINERS),
    ("RunSpec.ipc_of", 4, CONTAINERS),
    ("RunSpec.networks", 50, ""),
    ("RunSpec.ports", 20, ""),
    ("PortSpec.host_port", 90, "443 444 9090"),
    ("PortSpec.container_port", 100, "80"),
    ("ContainerLink.alias", 100, "db"),
    ("Attachment.v4", 10, "10.0.2.3 10.0.2.4 10.0.2.5 10.0.2.6 10.0.1.3"),
    ("NetworkSpec.name", 100, "shop_net shop_lan shop_lan shop_wan shop_wan bank_net bank_new"),
    ("NetworkSpec.driver", 100, "overlay"),
    ("NetworkSpec.subnets", 30, ""),
    ("NetworkSpec.attachable", 80, ""),
    ("NetworkSpec.allow_overlap", 30, ""),
    ("SubnetSpec.subnet", 100, "10.0.4.0/24 10.0.0.0/16 10.0.77.0/24"),
    ("StackFile.name", 100, FILES),
    ("DeployStackRequest.name", 100, STACKS),
    ("DeployStackRequest.services", 70, ""),
    ("DeployStackRequest.networks", 20, ""),
    ("DeployStackRequest.files", 30, ""),
    ("DeployStackRequest.dependencies", 5, ""),
    ("Dependency.on", 100, SERVICES),
    ("Dependency.until", 100, "started"),
    ("RollBackStackRequest.name", 100, STACKS),
    ("FailReleaseRequest.name", 100, STACKS),
    ("FailReleaseRequest.release", 100, "1 2"),
    ("FailReleaseRequest.found_before", 50, "https://shop.localhost/"),
    ("RemoveStackRequest.name", 100, "shop-eu shop-eu bank apps shop"),
    ("CreateFileRequest.name", 100, FILES),
    ("UpdateFileRequest.name", 100, FILES),
    ("RenameContainerRequest.name", 100, CONTAINERS),
    ("AwaitContainerRequest.until", 100, "ended"),
    ("DisconnectContainerRequest.network", 100, "shop_net shop_net apps_net bank_net"),
    ("ContainerRef.container", 100, "shop_job shop_job shop_job shop_one shop_agent.1 bank_job ID"),
    ("ListTasksRequest.service", 50, SERVICES),
    ("GetOverviewRequest.service", 50, SERVICES),
    ("GetOverviewRequest.is_brief", 5, ""),
    ("CheckNetworkRequest.network", 100, "ID"),
    ("CreateVolumeRequest.name", 100, VOLUMES),
    ("RemoveVolumeRequest.name", 100, VOLUMES),
    ("MergeFilesRequest.volume", 100, VOLUMES),
    ("TryMergeRequest.volume", 100, VOLUMES),
    ("ExamineVolumeRequest.volume", 100, VOLUMES),
    ("FileVersionsRequest.volume", 100, VOLUMES),
    ("ExportVolumeRequest.name", 100, VOLUMES),
    ("VolumeChunk.name", 100, VOLUMES),
    ("MoveDataRequest.step", 100, "1 2 3 4"),
    ("MoveDataRequest.from", 100, "1"),
    ("MoveDataRequest.to", 100, "1"),
    ("FindMissingBlobsRequest.image", 100, UPLOADS),
    ("FindMissingBlobsRequest.digests", 100, BLOBS),
    ("BlobChunk.digest", 100, BLOBS),
    ("BlobChunk.data", 100, "one"),
    ("BlobChunk.is_last", 90, ""),
    ("AddUploadRequest.image", 100, UPLOADS),
    ("AddUploadRequest.configs", 100, CONFIGS),
    ("AddUploadRequest.stack", 30, STACKS),
    ("RemoveUploadRequest.image", 100, UPLOADS),
    ("SnapshotRequest.action", 100, "1 2 2 3 3 4"),
    ("SnapshotRequest.entry", 100, "999"),
    ("SnapshotRequest.slots", 90, "shop_web.1 shop_web.1 bank_db.1"),
    ("RestoreSnapshotRequest.slot", 100, "shop_web.1 shop_web bank_db.1 bank_db ID"),
    ("UndoRestoreRequest.slot", 100, "shop_restored.1 shop_restored shop_web bank_db.1 bank_db ID"),
    ("RestoreSnapshotRequest.from", 30, "shop_web bank_db.1 bank_db ID"),
    ("ListSnapshotsRequest.service", 50, SERVICES),
    ("TraceRequest.from", 100, "shop_web shop_web shop_job bank_web node:m1 ID"),
    ("TraceRequest.to", 100, "bank_db:80 db:80 10.0.2.3:80 10.0.4.2:80 node:m1:444"),
];

pub(super) struct Requests(DescriptorPool);

impl Requests {
    pub(super) fn new() -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
        let files = std::fs::read_dir(root.join("shoal/v1")).unwrap().map(|file| file.unwrap().path());
        let mut compiler = protox::Compiler::new([root.clone()]).unwrap();
        compiler.open_files(files).unwrap();
        Self(compiler.descriptor_pool())
    }

    /// `state` has the ids at which the request aims.
    pub(super) fn random(&self, call: Call, state: &State, rng: &mut StdRng) -> DynamicMessage {
        let (service, method) = call.path()[1..].split_once('/').unwrap();
        let method = self.0.get_service_by_name(service).unwrap().methods().find(|it| it.name() == method).unwrap();
        let services = state.services.keys().map(ToString::to_string);
        let workloads = state.tasks.keys().chain(state.containers.keys()).map(ToString::to_string);
        let ids = services.chain(workloads).chain(state.networks.keys().map(ToString::to_string)).collect();
        let mut request = Dice { rng, ids }.message(&method.input());
        // A service keeps its name, so an update with two random names would nearly always be invalid.
        let name = request.get_field_by_name("service").map(Cow::into_owned).filter(|_| rng.random_ratio(9, 10));
        if let (Some(name), Some(Value::Message(spec))) = (name, request.get_field_by_name_mut("spec")) {
            spec.set_field_by_name("name", name);
        }
        request
    }
}

struct Dice<'r> {
    rng: &'r mut StdRng,
    ids: Vec<String>,
}

impl Dice<'_> {
    fn message(&mut self, of: &MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(of.clone());
        for field in of.fields() {
            let row = |name: &str| FIELDS.iter().find(|(known, ..)| *known == name).copied();
            let row = row(&format!("{}.{}", of.name(), field.name())).or_else(|| row(field.name()));
            let (_, percent, values) = row.unwrap_or(("", UNKNOWN_PERCENT, ANYTHING));
            if self.rng.random_ratio(percent, 100) {
                let value = self.field(&field, values);
                message.set_field(&field, value);
            }
        }
        message
    }

    fn field(&mut self, field: &FieldDescriptor, values: &str) -> Value {
        if let (true, Kind::Message(entry)) = (field.is_map(), field.kind()) {
            let pairs = self.word(values);
            let pair = |pair: &str| {
                let (key, value) = pair.split_once('=').unwrap_or((pair, pair));
                (MapKey::String(key.to_owned()), self.value(&entry.map_entry_value_field().kind(), value))
            };
            return Value::Map(pairs.split(',').map(pair).collect());
        }
        let one = self.value(&field.kind(), values);
        if field.is_list() { Value::List(vec![one]) } else { one }
    }

    fn value(&mut self, kind: &Kind, values: &str) -> Value {
        let word = self.word(values);
        let id = self.ids.choose(self.rng).unwrap().clone();
        let number: u16 = word.parse().unwrap_or_else(|_| id.rsplit('-').next().unwrap().parse().unwrap());
        match kind {
            Kind::Message(of) => Value::Message(self.message(of)),
            Kind::String => Value::String(if word == "ID" { id } else { word }),
            Kind::Bytes => Value::Bytes(word.into()),
            Kind::Bool => Value::Bool(true),
            Kind::Enum(_) => Value::EnumNumber(number.into()),
            Kind::Uint32 | Kind::Fixed32 => Value::U32(number.into()),
            Kind::Uint64 | Kind::Fixed64 => Value::U64(number.into()),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(-i32::from(number)),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(-i64::from(number)),
            Kind::Float => Value::F32(number.into()),
            Kind::Double => Value::F64(number.into()),
        }
    }

    fn word(&mut self, values: &str) -> String {
        (*values.split(' ').collect::<Vec<_>>().choose(self.rng).unwrap()).to_owned()
    }
}
