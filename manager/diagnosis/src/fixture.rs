//! A small cluster for tests. The tests of `shoal-manager` include this file too.

use shoal_common::{
    LogIndex, Mtu, NetworkId, NodeId, TaskId, Timestamp,
    network::{Driver, NetworkSpec},
    node::{Liveness, NodeDescription, Role},
    service::{
        ContainerSpec, EndpointMode, Mode, NetworkAttachment, Placement, Resources, RestartPolicy, ServiceSpec,
        UpdatePolicy,
    },
    task::{Slot, TaskState},
};
use shoal_state::{ClusterSettings, Command, Proposal, Reply, State, TaskChange, TaskReport};
use std::collections::BTreeMap;

/// node-1 (m1) is a manager, node-2 (w2) a worker; both are ready. net-3 is blue.
pub(crate) fn cluster() -> State {
    let mut state = State::default();
    let settings = ClusterSettings {
        encryption: Default::default(),
        id: "c1".into(),
        ca_certificate_pem: String::new(),
        ca_key_pem: String::new(),
        worker_join_secret: String::new(),
        manager_join_secret: String::new(),
        address_pools: vec!["10.0.0.0/22".parse().unwrap()],
        subnet_prefix_len: 24,
        ula_prefix: "fd5a:1:2::/48".parse().unwrap(),
        data_path_port: 4789,
    };
    apply(&mut state, Command::InitCluster { cluster: Box::new(settings), node: description("m1") });
    let worker = Command::RegisterNode {
        role: Role::Worker,
        description: description("w2"),
        public_key_sha256: "key of w2".into(),
    };
    apply(&mut state, worker);
    let nodes = vec![(NodeId(1), Liveness::Ready), (NodeId(2), Liveness::Ready)];
    apply(&mut state, Command::SetLiveness { nodes });
    let blue = NetworkSpec {
        encrypted: None,
        host_access: false,
        ipv6_is_outgoing: false,
        hosts: Default::default(),
        spared: Default::default(),
        name: "blue".parse().unwrap(),
        driver: Driver::Overlay,
        subnets: vec![],
        ipv6: false,
        internal: false,
        attachable: false,
        allow_overlap: false,
        mtu: None,
        labels: BTreeMap::new(),
    };
    apply(&mut state, Command::CreateNetwork { spec: blue });
    state
}

pub(crate) const BLUE: NetworkId = NetworkId(3);

pub(crate) fn apply(state: &mut State, command: Command) -> Reply {
    let index = LogIndex(state.applied.0 + 1);
    state.apply(index, &Proposal { by: None, at: Timestamp(index.0 * 1000), request: None, command }).unwrap()
}

fn description(hostname: &str) -> NodeDescription {
    NodeDescription {
        boot_id: None,
        unplugged: Vec::new(),
        tunnel: None,
        keys: Default::default(),
        generic: Default::default(),
        routes: Vec::new(),
        conditions: Vec::new(),
        hostname: hostname.into(),
        control_addr: "192.168.7.1:2377".parse().unwrap(),
        vtep: "192.168.7.1".parse().unwrap(),
        underlay_mtu: Mtu::ETHERNET,
        underlay: vec![],
        capacity: Default::default(),
        os: "linux".into(),
        arch: "x86_64".into(),
        version: "0.1.0".into(),
        level: shoal_common::Level::KNOWN,
        addresses: vec![],
        default_bridge: None,
        floating: Default::default(),
        own: Default::default(),
        supports_mesh: false,
        unreached: Default::default(),
        unreached_only: Default::default(),
    }
}

pub(crate) fn spec(mode: Mode) -> ServiceSpec {
    ServiceSpec {
        snapshots: Default::default(),
        routes: Default::default(),
        name: "web".parse().unwrap(),
        labels: BTreeMap::new(),
        mode,
        endpoint_mode: EndpointMode::Vip,
        networks: vec![NetworkAttachment::to(BLUE)],
        container: ContainerSpec { image: "busybox".into(), ..ContainerSpec::default() },
        resources: Resources::default(),
        restart: RestartPolicy::default(),
        placement: Placement::default(),
        update: UpdatePolicy::default(),
        publish: vec![],
        sidecars: vec![],
        forced: 0,
        rollback: UpdatePolicy::default(),
        job: None,
        generic: Default::default(),
        allowed: Default::default(),
        resolve_early: false,
    }
}

pub(crate) fn create(state: &mut State, spec: ServiceSpec) -> shoal_common::ServiceId {
    match apply(state, Command::CreateService { spec: Box::new(spec) }) {
        Reply::Service(id, _) => id,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn start(state: &mut State, service: shoal_common::ServiceId, slot: Slot, node: u64) -> TaskId {
    let create = TaskChange::Create {
        service,
        spec_version: state.services[&service].spec_version,
        slot,
        node: Some(NodeId(node)),
        why_pending: String::new(),
    };
    apply(state, Command::Orchestrate { changes: vec![create] });
    let task = state.tasks_of_service(service).last().unwrap().id;
    report(state, node, task, TaskState::Running);
    task
}

pub(crate) fn report(state: &mut State, node: u64, task: TaskId, new: TaskState) {
    let report = TaskReport { node: NodeId(node), task, state: new, message: String::new(), exit_code: None, start: 0 };
    assert_eq!(apply(state, Command::ReportStatus { reports: vec![report] }), Reply::Made(1));
}
