//! A cluster in memory: the real state, changed by commands only, with agents that carry out their assignments.

#![allow(dead_code, unreachable_pub)] // the bench uses a part of it

#[path = "../../../state/tests/it/recorder.rs"]
mod recorder;

use std::{cell::RefCell, collections::BTreeSet, time::Duration};

use shoal_common::{
    Level, NodeId, ServiceId, TaskId, Timestamp,
    data::VolumeInstanceId,
    directory::{DataKind, HostPath},
    inventory::Inventory,
    lan::LanReport,
    name::Labels,
    network::{Driver, NetworkSpec},
    node::{Availability, Liveness, NodeDescription, Role},
    preparation::PreparationStatus,
    service::{
        Amount, ContainerSpec, EndpointMode, HostVolumes, Mode, MountSource, NetworkAttachment, Placement, Resources,
        RestartPolicy, ServiceSpec, UpdatePolicy, UpdateState, VolumeName,
    },
    subnet::SubnetSpec,
    task::{DesiredState, Slot, TaskState},
};
use shoal_control::{Decision, Survey, decide, drain, explain};
use shoal_state::{
    ClusterSettings, Command, Outcome, PathsReport, PreparationReport, Proposal, Reply, Service, State, Task,
    TaskReport,
};

pub struct Lab {
    pub state: State,
    pub now: Timestamp,
    /// The survey of a leader that has led from the beginning.
    pub survey: RefCell<Survey>,
    /// Hosts have each image as soon as the leader asks for it.
    pub pulls_at_once: bool,
    /// Ready hosts confirm the end of a task as soon as the log has it.
    pub confirms_at_once: bool,
}

impl Lab {
    /// `nodes` nodes, `node-1` to `node-N`, ready, each with 4 cores and 1 GiB; the first is the manager.
    pub fn new(nodes: u64) -> Self {
        Self::at(Level::KNOWN, nodes)
    }

    /// A cluster that stays at this level until its manager describes itself with a higher one.
    pub fn at(level: Level, nodes: u64) -> Self {
        let mut lab = Self {
            state: State::default(),
            now: Timestamp(1_800_000_000_000),
            survey: RefCell::default(),
            pulls_at_once: true,
            confirms_at_once: true,
        };
        let cluster = Box::new(settings());
        lab.propose(Command::InitCluster { cluster, node: NodeDescription { level, ..description(1) } }).unwrap();
        for n in 2..=nodes {
            lab.add_node(n);
        }
        lab.ready();
        lab
    }

    pub fn add_node(&mut self, n: u64) -> NodeId {
        let command = Command::RegisterNode {
            role: Role::Worker,
            description: description(n),
            public_key_sha256: format!("{n:064x}"),
        };
        match self.propose(command) {
            Ok(Reply::Node(node)) => node,
            other => panic!("a node: {other:?}"),
        }
    }

    pub fn ready(&mut self) {
        let nodes = self.state.nodes.keys().map(|&node| (node, Liveness::Ready)).collect();
        self.propose(Command::SetLiveness { nodes }).unwrap();
    }

    pub fn propose(&mut self, command: Command) -> Outcome {
        recorder::apply(&mut self.state, &Proposal { by: None, at: self.now, request: None, command })
    }

    pub fn liveness(&mut self, node: u64, liveness: Liveness) {
        self.propose(Command::SetLiveness { nodes: vec![(NodeId(node), liveness)] }).unwrap();
    }

    pub fn availability(&mut self, node: u64, availability: Availability) {
        match availability {
            Availability::Drain => drop(self.drain(node, false)),
            Availability::Active | Availability::Pause => {
                self.update_node(node, Some(availability), Labels::new(), vec![])
            }
        }
    }

    /// As `node update --availability drain` does. Returns the tasks that it lists.
    pub fn drain(&mut self, node: u64, force: bool) -> Vec<TaskId> {
        self.update_node(node, Some(Availability::Drain), Labels::new(), vec![]);
        let node = &self.state.nodes[&NodeId(node)];
        let stopped = drain::stopped(&self.state, node, force);
        let listed = stopped.iter().map(|it| it.task.id).collect();
        for command in drain::commands(node, &stopped) {
            self.propose(command).unwrap();
        }
        listed
    }

    pub fn label(&mut self, node: u64, key: &str, value: &str) {
        self.update_node(node, None, Labels::from([(key.to_owned(), value.to_owned())]), vec![]);
    }

    pub fn unlabel(&mut self, node: u64, key: &str) {
        self.update_node(node, None, Labels::new(), vec![key.to_owned()]);
    }

    fn update_node(
        &mut self,
        node: u64,
        availability: Option<Availability>,
        labels_add: Labels,
        labels_remove: Vec<String>,
    ) {
        let node = NodeId(node);
        self.propose(Command::UpdateNode { node, availability, role: None, labels_add, labels_remove }).unwrap();
    }

    pub fn network(&mut self, name: &str, net: &str) -> NetworkAttachment {
        self.network_by(Driver::Overlay, name, net)
    }

    pub fn network_by(&mut self, driver: Driver, name: &str, net: &str) -> NetworkAttachment {
        let spec = NetworkSpec {
            encrypted: None,
            host_access: false,
            ipv6_is_outgoing: false,
            hosts: Default::default(),
            spared: Default::default(),
            name: name.parse().unwrap(),
            driver,
            subnets: vec![SubnetSpec {
                net: net.parse().unwrap(),
                gateway: None,
                ip_range: None,
                aux: Default::default(),
            }],
            ipv6: false,
            internal: false,
            attachable: false,
            allow_overlap: false,
            mtu: None,
            labels: Labels::new(),
        };
        match self.propose(Command::CreateNetwork { spec }) {
            Ok(Reply::Network(network)) => NetworkAttachment::to(network),
            other => panic!("a network: {other:?}"),
        }
    }

    pub fn create(&mut self, name: &str, replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
        let mut spec = spec(name, replicas);
        change(&mut spec);
        match self.propose(Command::CreateService { spec: Box::new(spec) }) {
            Ok(Reply::Service(service, _)) => service,
            other => panic!("a service: {other:?}"),
        }
    }

    pub fn update(&mut self, service: ServiceId, change: impl FnOnce(&mut ServiceSpec)) {
        let old = self.service(service).clone();
        let mut spec = Box::new(old.spec);
        change(&mut spec);
        self.propose(Command::UpdateService { service, version: old.version, spec, rollback: false }).unwrap();
    }

    /// As `service rollback` does.
    pub fn roll_back(&mut self, service: ServiceId) {
        let old = self.service(service).clone();
        let earlier = old.earlier[0].spec.clone();
        let spec = Box::new(ServiceSpec { labels: old.spec.labels, mode: old.spec.mode, ..earlier });
        self.propose(Command::UpdateService { service, version: old.version, spec, rollback: true }).unwrap();
    }

    /// Why the slots of the service are not at their goals.
    pub fn reasons(&self, service: ServiceId) -> Vec<String> {
        explain(self.service(service), &self.state, self.now).into_values().map(|reason| reason.text).collect()
    }

    /// The state and the message of the last update.
    pub fn update_status(&self, service: ServiceId) -> (UpdateState, &str) {
        let update = self.service(service).update.as_ref().expect("the service was updated");
        (update.state, &update.message)
    }

    pub fn scale(&mut self, service: ServiceId, replicas: u32) {
        self.update(service, |spec| spec.mode = Mode::Replicated { replicas });
    }

    pub fn service(&self, service: ServiceId) -> &Service {
        self.state.services.get(&service).unwrap()
    }

    /// Checks that the incremental survey and a new one decide the same.
    pub fn decide(&self) -> Decision {
        let decision = self.survey.borrow_mut().decide(&self.state, self.now);
        assert_eq!(decision, decide(&self.state, self.now), "a new survey (right) decides something else");
        decision
    }

    /// One round of the leader. Returns whether it proposed anything.
    pub fn lead(&mut self) -> bool {
        if self.confirms_at_once {
            let asked = BTreeSet::from_iter(self.state.reservations.unconfirmed.values().map(|end| end.node));
            for node in asked {
                _ = self.state.nodes[&node].liveness == Liveness::Ready && self.confirm_ends(node);
            }
        }
        let commands = self.decide().commands;
        let any = !commands.is_empty();
        for command in commands {
            self.propose(command).unwrap();
        }
        if self.pulls_at_once {
            self.pulls(|_| PreparationStatus::Done);
        }
        any
    }

    /// The host confirms that it no longer has the addresses that its assignment names. Returns whether there were any.
    pub fn confirm_ends(&mut self, node: NodeId) -> bool {
        let released = shoal_state::assignment(&self.state, node).and_then(|it| it.node).unwrap().given_up;
        let report = LanReport { released, ..LanReport::default() };
        !report.is_empty() && self.propose(Command::ReportLan { node, report }).is_ok()
    }

    /// Hosts report on all pulls that are under way. Returns whether there was any.
    pub fn pulls(&mut self, outcome: impl Fn(NodeId) -> PreparationStatus) -> bool {
        let under_way = self.state.preparations.values().filter(|pull| pull.status.is_under_way());
        let reports: Vec<PreparationReport> = under_way
            .map(|pull| PreparationReport { node: pull.node, pull: pull.id, status: outcome(pull.node) })
            .collect();
        !reports.is_empty() && self.propose(Command::ReportPreparations { reports }).is_ok()
    }

    pub fn describe(&mut self, node: u64, change: impl FnOnce(&mut NodeDescription)) {
        let mut description = self.state.nodes.get(&NodeId(node)).unwrap().description.clone();
        change(&mut description);
        self.propose(Command::DescribeNode { node: NodeId(node), description }).unwrap();
    }

    /// Lets the leader go on until it has nothing to propose. Returns the number of decisions.
    pub fn lead_on(&mut self) -> usize {
        for decisions in 0..200 {
            if !self.lead() {
                return decisions;
            }
        }
        panic!("no fixed point: still {:?}", self.decide());
    }

    /// Agents of ready nodes start assigned tasks and stop those that are to stop. Returns whether there was any.
    pub fn agents(&mut self) -> bool {
        self.agents_with(|_| TaskState::Running)
    }

    pub fn agents_with(&mut self, outcome: impl Fn(&Task) -> TaskState) -> bool {
        let reports: Vec<TaskReport> = self
            .state
            .tasks
            .values()
            .filter(|task| !task.status.state.is_terminal() && task.status.state != TaskState::Pending)
            .filter_map(|task| {
                let node = task.node?;
                let up = self.state.nodes.get(&node).is_some_and(|node| node.liveness == Liveness::Ready);
                let state = match task.desired {
                    DesiredState::Shutdown => TaskState::Shutdown,
                    DesiredState::Running => outcome(task),
                };
                (up && state > task.status.state).then(|| report(task, state))
            })
            .collect();
        let any = !reports.is_empty();
        self.create_volumes(&reports);
        if any {
            self.propose(Command::ReportStatus { reports }).unwrap();
        }
        any
    }

    /// A host creates the volumes of each task that it runs, and keeps them. It reports them before the task.
    fn create_volumes(&mut self, reports: &[TaskReport]) {
        for report in reports.iter().filter(|report| report.state == TaskState::Running) {
            let task = self.state.tasks.get(&report.task).unwrap().clone();
            let new = task.spec.container.mounts.iter().filter_map(|mount| match &mount.source {
                MountSource::Volume(name) => Some((name.clone(), mount.volume.backing.clone())),
                _ => None,
            });
            let mut volumes: HostVolumes = new.collect();
            if !volumes.is_empty() {
                volumes.extend(self.state.volumes.get(&report.node).map(|has| (**has).clone()).unwrap_or_default());
                self.has_volumes(report.node.0, volumes);
            }
        }
    }

    pub fn has_volumes(&mut self, node: u64, volumes: HostVolumes) {
        let known = self.state.instances.get(&NodeId(node));
        let instance = |(name, nth): (&VolumeName, u64)| {
            let new = VolumeInstanceId(self.state.applied.0 << 16 | nth);
            (name.clone(), known.and_then(|known| known.get(name)).copied().unwrap_or(new))
        };
        let instances = volumes.keys().zip(0..).map(instance).collect();
        self.has(NodeId(node), Inventory { volumes, instances, ..Inventory::default() });
    }

    /// The node reports what it has at this path. `None`: nothing.
    pub fn has_path(&mut self, node: u64, path: &str, kind: Option<DataKind>) {
        let (node, found) = (NodeId(node), HostPath { exists: kind.is_some(), kind: kind.unwrap_or(DataKind::Local) });
        let mut paths = self.state.paths.get(&node).map(|paths| (**paths).clone()).unwrap_or_default();
        paths.insert(path.to_owned(), found);
        self.propose(Command::ReportPaths { reports: vec![PathsReport { node, paths }] }).unwrap();
    }

    pub fn has(&mut self, node: NodeId, inventory: Inventory) {
        let volumes = self.state.volumes_report(node, inventory).into_iter().collect();
        self.propose(Command::ReportContainers { reports: vec![], volumes }).unwrap();
    }

    pub fn report(&mut self, task: TaskId, state: TaskState) {
        let reports = vec![report(self.state.tasks.get(&task).unwrap(), state)];
        self.propose(Command::ReportStatus { reports }).unwrap();
    }

    /// Leader and agents take turns until neither has anything to do. The time stays the same.
    pub fn settle(&mut self) {
        for _ in 0..1_000 {
            let (led, acted) = (self.lead(), self.agents());
            if !led && !acted {
                return;
            }
        }
        panic!("does not settle: {:?}", self.decide());
    }

    /// The same, but the time advances to each wake-up.
    pub fn settle_in_time(&mut self) {
        for _ in 0..200 {
            self.settle();
            match self.decide().wake_at {
                Some(at) => {
                    assert!(at > self.now, "a wake-up lies ahead");
                    self.now = at;
                }
                None => return,
            }
        }
        panic!("does not settle in time: {:?}", self.decide());
    }

    pub fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
    }

    pub fn tasks(&self, service: ServiceId) -> Vec<&Task> {
        self.state.tasks.values().map(|t| &**t).filter(|t| t.service == service).collect()
    }

    pub fn live(&self, service: ServiceId) -> Vec<&Task> {
        self.state.tasks.values().map(|t| &**t).filter(|task| task.service == service && task.is_live()).collect()
    }

    pub fn running(&self, service: ServiceId) -> Vec<&Task> {
        self.state.tasks.values().map(|t| &**t).filter(|task| task.service == service && task.is_serving()).collect()
    }

    /// `[(slot, node)]` of the live tasks, by slot.
    pub fn where_live(&self, service: ServiceId) -> Vec<(String, u64)> {
        let mut live = self.live(service);
        live.sort_by_key(|task| task.slot);
        live.iter().map(|task| (task.slot.to_string(), task.node.map_or(0, |node| node.0))).collect()
    }

    pub fn in_slot(&self, service: ServiceId, slot: u32) -> &Task {
        self.live(service).into_iter().find(|task| task.slot == Slot::Replica(slot)).unwrap()
    }
}

fn report(task: &Task, state: TaskState) -> TaskReport {
    let exit_code = match state {
        TaskState::Failed => Some(1),
        TaskState::Complete => Some(0),
        TaskState::Pending
        | TaskState::Assigned
        | TaskState::Preparing
        | TaskState::Starting
        | TaskState::Running
        | TaskState::Unhealthy
        | TaskState::Shutdown
        | TaskState::Rejected
        | TaskState::Orphaned => None,
    };
    TaskReport { node: task.node.unwrap(), task: task.id, state, message: String::new(), exit_code, start: 0 }
}

/// Without networks, so that only the subject of a test can refuse a task.
pub fn spec(name: &str, replicas: u32) -> ServiceSpec {
    ServiceSpec {
        routes: Default::default(),
        name: name.parse().unwrap(),
        labels: Labels::new(),
        mode: Mode::Replicated { replicas },
        endpoint_mode: EndpointMode::DnsRr,
        networks: vec![],
        container: ContainerSpec { image: "busybox".to_owned(), ..ContainerSpec::default() },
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
        snapshots: Default::default(),
    }
}

pub fn mib(n: u64) -> Amount {
    Amount { nano_cpus: 0, memory_bytes: n << 20 }
}

pub fn description(n: u64) -> NodeDescription {
    let [.., a, b] = n.to_be_bytes();
    NodeDescription {
        boot_id: None,
        unplugged: Vec::new(),
        tunnel: None,
        keys: Default::default(),
        generic: Default::default(),
        routes: Vec::new(),
        conditions: Vec::new(),
        hostname: format!("host-{n}"),
        control_addr: format!("192.0.{a}.{b}:2377").parse().unwrap(),
        vtep: format!("192.0.{a}.{b}").parse().unwrap(),
        underlay_mtu: 1500.try_into().unwrap(),
        underlay: vec![],
        capacity: Amount { nano_cpus: 4_000_000_000, memory_bytes: 1 << 30 },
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

fn settings() -> ClusterSettings {
    ClusterSettings {
        encryption: Default::default(),
        id: "0123456789abcdef".to_owned(),
        ca_certificate_pem: String::new(),
        ca_key_pem: String::new(),
        worker_join_secret: String::new(),
        manager_join_secret: String::new(),
        address_pools: vec!["10.0.0.0/8".parse().unwrap()],
        subnet_prefix_len: 24,
        ula_prefix: "fd00:1:2::/48".parse().unwrap(),
        data_path_port: 4789,
    }
}
