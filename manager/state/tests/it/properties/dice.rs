//! Turns random numbers into commands that concern the objects of a state.

use shoal_common::{
    Level, LogIndex, NetworkId, NodeId, ServiceId, Timestamp, WorkloadId,
    container::{Attachment, ContainerLink, Kind, Networking, Phase, PortSpec},
    directory::{DataKind, HostPath},
    file::{Content, FileKind},
    guest::GuestSpec,
    network::{BridgeOptions, Driver, MacvlanOptions, NetworkSpec},
    node::{Availability, Liveness, NodeDescription, Role},
    policy::{ObservedFlow, PolicyMode, Rule},
    preparation::PreparationStatus,
    service::{
        EndpointMode, FixedAddresses, Mode, Mount, MountSource, Publish, PublishMode, ReplaceAfter, UpdateOrder,
        UpdateState,
    },
    task::{Slot, TaskState},
    tunnel::{PublicKey, Turn},
};
use shoal_state::{
    Command, Contact, ContainerReport, DataChange, LeaseSpec, PathsReport, Preparation, PreparationReport, State, Task,
    TaskChange, TaskReport,
    command::{Hook, MtuChoice, NetworkChange, NotifyChange, SecretUrl, Topic},
};
use std::{sync::Arc, time::Duration};

use super::{snapshots, transport};
use crate::world::{description, guest, network, register, run, secret, service};

pub(super) const KINDS: u8 = 79;
/// The kinds of commands that take services through their versions. Those that are named more often come more often.
pub(super) const KINDS_OF_SERVICES: &[u8] = &[
    0, 0, 2, 3, 5, 6, 6, 8, 8, 8, 8, 8, 9, 10, 10, 10, 15, 16, 18, 46, 46, 49, 51, 52, 54, 59, 59, 59, 60, 60, 61, 62,
    63, 64, 64, 65, 66, 67, 68, 69, 70, 71, 72,
];
/// The kinds that take volumes through snapshots and restores, once services with volumes run.
pub(super) const KINDS_OF_SNAPSHOTS: &[u8] =
    &[0, 0, 3, 9, 10, 59, 60, 66, 67, 73, 73, 73, 73, 73, 73, 73, 73, 74, 74, 75];
/// The kind of [`transport::change`].
pub(super) const TRANSPORT: u8 = 77;
/// The kinds that take hosts with tasks, ports and guests from one transport to another.
pub(super) const KINDS_OF_TRANSPORTS: &[u8] = &[
    0, 1, 2, 3, 4, 5, 6, 6, 9, 10, 10, 10, 17, 36, 38, 39, 42, 46, 52, 59, 59, 77, 77, 77, 77, 77, 77, 77, 77, 77, 77,
];
const PATHS: [&str; 2] = ["/srv/a", "/srv/b"];

/// Small numbers, so that commands often concern the same ids.
pub(super) type Dice = (u8, u64, u64, u32, bool);

fn ports(n: u32) -> Vec<PortSpec> {
    let port = |host_port| PortSpec {
        host_ip: None,
        host_port,
        container_port: 80,
        protocol: Default::default(),
        host_port_last: None,
    };
    match n {
        0 => vec![],
        1 => vec![port(Some(8000)), port(None)],
        2 => vec![PortSpec { host_port_last: Some(8002), ..port(Some(8000)) }],
        _ => vec![port((n < 5).then_some(8000))],
    }
}

fn publish(n: u32) -> Vec<Publish> {
    let publish =
        |published, mode| Publish { published, target: 80, protocol: Default::default(), mode, host_ip: None };
    match n {
        0 => vec![publish(Some(8000), PublishMode::Ingress)],
        1 => vec![publish(None, PublishMode::Ingress), publish(None, PublishMode::Ingress)],
        2 => vec![publish(Some(8000), PublishMode::Host)],
        3 => vec![publish(Some(8001), PublishMode::Ingress), publish(None, PublishMode::Host)],
        _ => vec![],
    }
}

pub(super) fn command(state: &State, (kind, a, b, n, flag): Dice) -> Command {
    let pick = |ids: Vec<u64>, n: u64| if ids.is_empty() { n } else { ids[n as usize % ids.len()] };
    let node = |n| NodeId(pick(state.nodes.keys().map(|k| k.0).collect(), n));
    let net = |n| NetworkId(pick(state.networks.keys().map(|k| k.0).collect(), n));
    let svc = |n| ServiceId(pick(state.services.keys().map(|k| k.0).collect(), n));
    let task = |n| WorkloadId(pick(state.tasks.keys().map(|k| k.0).collect(), n));
    let container = |n| WorkloadId(pick(state.containers.keys().map(|k| k.0).collect(), n));
    let floating = [198, 51, 100, 50 + u8::from(flag)].into();
    // The present version of a service, or a former one.
    let version = |id: ServiceId| {
        let Some(service) = state.services.get(&id) else { return LogIndex(1) };
        service.former.keys().copied().nth(n as usize % (service.former.len() + 1)).unwrap_or(service.spec_version)
    };
    let report_all = |test: fn(&Task) -> bool, state_now: TaskState| {
        let report = |task: &Arc<Task>| {
            Some(TaskReport {
                node: task.node?,
                task: task.id,
                state: state_now,
                message: "seen".into(),
                exit_code: None,
                start: 0,
            })
        };
        Command::ReportStatus { reports: state.tasks.values().filter(|task| test(task)).filter_map(report).collect() }
    };
    let data_kind = |n: u64| [DataKind::Local, DataKind::Shared, DataKind::None][n as usize % 3];
    let has_secret = state.files.contains_key(&(FileKind::Secret, secret("key").name));
    let shape = |name: String| {
        let mut spec = service(&name, n, &[]);
        let mut networks = vec![net(a)];
        if flag && net(b) != net(a) {
            networks.push(net(b));
        }
        spec.networks = service("x", 1, &networks).networks;
        if n == 5 {
            spec.endpoint_mode = EndpointMode::DnsRr;
        }
        if n == 6 {
            spec.mode = Mode::Global;
        }
        if state.level >= Level(8) && b % 3 == 0 {
            let v4 = Some([10, 20, 0, 1 + (a % 5) as u8].into());
            spec.networks[0].fixed = FixedAddresses { v4, v6: None, is_required: flag, mac: None };
            spec.endpoint_mode = if a % 2 == 0 { spec.endpoint_mode } else { EndpointMode::DnsRr };
        }
        spec.publish = publish(n);
        if state.level >= Level(5) {
            spec.allowed.from.insert(format!("s{a}").parse().unwrap());
            spec.resolve_early = flag;
            spec.mode = if n == 6 { Mode::Global } else { Mode::Replicated { replicas: (a % 3) as u32 } };
            spec.publish.iter_mut().for_each(|publish| publish.target += (a % 2) as u16);
            spec.update.order = if a % 4 == 0 { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst };
            spec.container.files.extend((has_secret && a < 6).then(|| secret("key")));
            let path = MountSource::Bind(PATHS[a as usize % 2].to_owned());
            spec.container.mounts.extend((a > 3).then(|| Mount::new(path, "/data")));
        }
        if state.level >= Level(6) && a > 6 {
            spec.container.mounts[0].bind.data = Some(data_kind(b));
            let after = [ReplaceAfter::Never, ReplaceAfter::Silence(Duration::from_secs(30))];
            spec.placement.replace_after = after.get(n as usize % 3).copied();
        }
        if state.level >= Level(6) && a % 3 == 1 {
            let weight = if flag { ",weight=60" } else { "" };
            spec.routes.push(format!("host=r{}.test,port={}{weight}", b % 2, 80 + n % 2).parse().unwrap());
            spec.publish
                .iter_mut()
                .filter(|_| b == 3)
                .for_each(|it| it.published = Some(if flag { 443 } else { 61_000 }));
        }
        spec
    };
    match kind {
        0 => Command::SetLiveness { nodes: vec![(node(a), if n < 5 { Liveness::Ready } else { Liveness::Down })] },
        1 => register(&format!("h{}", a % 6), if b == 0 { Role::Manager } else { Role::Worker }),
        2 => Command::UpdateNode {
            node: node(a),
            availability: flag.then_some(if n < 4 { Availability::Active } else { Availability::Drain }),
            role: (n == 0).then_some(if flag { Role::Worker } else { Role::Manager }),
            labels_add: (n > 4).then(|| ("zone".to_owned(), b.to_string())).into_iter().collect(),
            labels_remove: vec![],
        },
        3 => Command::RemoveNode { node: node(a), force: flag },
        4 => {
            let subnets: &[&str] = match n {
                0 => &["10.20.0.0/29"],
                1 => &["10.20.0.0/28", "fd00:7::/125"],
                2 => &["10.0.0.0/29"],
                3 => &["fd00:8::/64"],
                4 => &["192.168.7.0/30", "fd00:9::/126"],
                _ => &[],
            };
            let mut spec = network(&format!("n{}", a % 7), subnets);
            (spec.ipv6, spec.allow_overlap) = (flag, b % 2 == 0);
            spec.encrypted = (b % 3 == 0).then_some(n < 7);
            Command::CreateNetwork { spec }
        }
        5 => Command::RemoveNetwork { network: net(a) },
        6 | 7 => Command::CreateService { spec: Box::new(shape(format!("s{}", b % 5))) },
        8 => {
            let id = svc(b);
            let old = state.services.get(&id);
            let name = old.map_or("gone".to_owned(), |s| s.spec.name.to_string());
            let version = old.map_or(LogIndex(1), |s| s.version);
            let earlier = old.and_then(|s| s.rollback_spec()).filter(|_| flag && a % 2 == 0).cloned();
            let spec = Box::new(earlier.unwrap_or_else(|| shape(name)));
            Command::UpdateService { service: id, version, spec, rollback: flag }
        }
        9 => Command::RemoveService { service: svc(b) },
        10..=14 => {
            let service = svc(b);
            let of = state.services.get(&service);
            let spec_version = of.map_or(LogIndex(1), |s| s.spec_version);
            let change = |slot| TaskChange::Create {
                service,
                spec_version,
                slot,
                node: (n < 6).then(|| node(a)),
                why_pending: "no node".into(),
            };
            let changes = match of.map(|s| s.spec.mode) {
                Some(Mode::Global) => vec![change(Slot::Node(node(a)))],
                Some(Mode::Replicated { .. }) | None => (1..=n + 1).map(|s| change(Slot::Replica(s))).collect(),
            };
            Command::Orchestrate { changes }
        }
        15 => Command::Orchestrate {
            changes: vec![
                TaskChange::CreateSuccessor {
                    old: task(b),
                    spec_version: state
                        .tasks
                        .get(&task(b))
                        .and_then(|task| state.services.get(&task.service))
                        .map_or(LogIndex(1), |service| service.spec_version),
                    node: flag.then(|| node(a)),
                    why_pending: "no node".into(),
                },
                TaskChange::Assign { task: task(a), node: node(b) },
                TaskChange::Pend { task: task(b), why: "still no node".into() },
            ],
        },
        16 => Command::Orchestrate {
            changes: vec![
                TaskChange::StepUpdate {
                    service: svc(b),
                    version: state.services.get(&svc(b)).map_or(LogIndex(1), |service| service.version),
                    to: if flag { UpdateState::RollbackStarted } else { UpdateState::Completed },
                    why: "it failed".into(),
                },
                TaskChange::Shutdown { task: task(a), why: "scaled down".into() },
                TaskChange::Orphan { task: task(b) },
                TaskChange::Forget { task: task(u64::from(n)) },
            ],
        },
        49 | 50 => {
            let refused = (n > 5 && state.level >= Level(6)).then(|| node(b)).into_iter().collect();
            let spec_version = state.tasks.get(&task(b)).map_or(LogIndex(1), |task| version(task.service));
            let prepare = TaskChange::Prepare { old: task(b), spec_version, node: node(a), is_ready: n == 0, refused };
            let name = TaskChange::NameTask { task: task(a), hostname: "mq".into() };
            Command::Orchestrate { changes: vec![prepare, name] }
        }
        51 => {
            let status = if flag { PreparationStatus::Done } else { PreparationStatus::UnderWay(n.to_string()) };
            let report =
                |it: &Arc<Preparation>| PreparationReport { node: node(a), pull: it.id, status: status.clone() };
            Command::ReportPreparations { reports: state.preparations.values().map(report).collect() }
        }
        59 => report_all(Task::is_live, TaskState::Running),
        60 => report_all(Task::is_stopping, TaskState::Shutdown),
        61 if b % 3 == 0 => {
            let given_up = state.lans.given_up.keys().map(|(ip, id)| (*id, *ip));
            let given_up = given_up.chain(state.reservations.unconfirmed.iter().map(|((_, ip), end)| (end.task, *ip)));
            let used = state.endpoints().flat_map(|(id, it)| it.addresses().map(move |ip| (id, ip)));
            let grown = state
                .networks
                .values()
                .filter(|it| it.is_growing())
                .map(|it| (it.id, it.pools[0].subnet().net))
                .collect();
            let report = shoal_common::lan::LanReport { released: given_up.collect(), answered: used.collect(), grown };
            Command::ReportLan { node: node(a), report }
        }
        61 => {
            let paths = PATHS.map(|path| (path.to_owned(), HostPath { exists: n > 0, kind: data_kind(b) })).into();
            Command::ReportPaths { reports: vec![PathsReport { node: node(a), paths }] }
        }
        62 => Command::AnnounceRestart { node: node(a) },
        63 => {
            let since = state.nodes.get(&node(a)).map_or(Timestamp(0), |node| node.liveness_since);
            Command::ConfirmSilence { node: node(a), since, lasted: Duration::from_secs(10 * u64::from(n)) }
        }
        64 => {
            let retire = TaskChange::Retire { service: svc(b), spec_version: version(svc(b)) };
            Command::Orchestrate { changes: vec![TaskChange::Prove { task: task(a) }, retire] }
        }
        65 => {
            let contact = [Contact::Known, Contact::Unknown, Contact::LastResort][n as usize % 3];
            let cancel = TaskChange::CancelPreparation { service: svc(b), slot: Slot::Replica(1) };
            Command::Orchestrate { changes: vec![TaskChange::SetContact { task: task(a), contact }, cancel] }
        }
        66 => {
            let claim = |task: &Arc<Task>| {
                let names = task.spec.mounts().filter_map(Mount::snapshot_source);
                let volumes = names.map(|name| (name.to_owned(), name.parse().unwrap())).collect();
                TaskChange::Claim { task: task.id, volumes }
            };
            Command::Orchestrate { changes: state.tasks.values().filter(|task| task.has_run()).map(claim).collect() }
        }
        67 if state.tasks.contains_key(&task(a)) => {
            let volume = flag.then(|| PATHS[0].parse().unwrap());
            Command::ChangeData { change: DataChange::Abandon { slot: state.tasks[&task(a)].slot_name(), volume } }
        }
        68 => {
            let version = state.services.get(&svc(b)).map_or(LogIndex(1), |service| service.version);
            let to = if flag { UpdateState::Paused } else { UpdateState::RollbackCompleted };
            let step = TaskChange::StepUpdate { service: svc(b), version, to, why: "it failed".into() };
            Command::Orchestrate { changes: vec![step] }
        }
        69 => {
            let (service, slot, why_pending) = (svc(b), Slot::Replica(1 + u32::from(flag)), "no node".into());
            let create =
                TaskChange::Create { service, spec_version: version(service), slot, node: Some(node(a)), why_pending };
            Command::Orchestrate { changes: vec![create] }
        }
        70 => {
            let (kind, name, content) = (FileKind::Secret, secret("key").name, Content(vec![n as u8 % 3]));
            let (labels, labels_remove) = Default::default();
            if has_secret {
                Command::UpdateFile { kind, name, labels_add: labels, labels_remove, content: Some(content) }
            } else {
                Command::CreateFile { kind, name, labels, content, template: false }
            }
        }
        71 => Command::RemoveFiles { kind: FileKind::Secret, names: vec![secret("key").name] },
        72 => {
            let known = state.nodes.get(&node(a)).map_or_else(|| description("booted"), |it| it.description.clone());
            Command::DescribeNode { node: node(a), description: NodeDescription { boot_id: Some(b % 2), ..known } }
        }
        73 => snapshots::change(state, (a, b, n, flag)).into(),
        74 => snapshots::report_volumes(state, node(a)),
        75 => snapshots::create_service(b % 3),
        78 => crate::pools::random_change(state, (a, b, n)),
        TRANSPORT => transport::change(state, node(a), net(a), (b, n, flag)),
        17 => {
            let keys = [(Turn(b + 1), PublicKey([n as u8; 32]))].into_iter().take(n as usize % 3);
            let description = NodeDescription { keys: keys.collect(), level: Level::KNOWN, ..description("again") };
            Command::DescribeNode { node: node(a), description }
        }
        76 => {
            let topic = |n: u64| Topic { code: "Paused".into(), host: String::new(), object: format!("c{}", n % 3) };
            Command::from(match a % 4 {
                0 | 1 => NotifyChange::SetUrl {
                    hook: Hook::Notify,
                    url: (b % 4 > 0).then(|| SecretUrl("http://a.test".into())),
                },
                2 => NotifyChange::Observe { begun: vec![(topic(a), String::new())], ended: vec![topic(b)] },
                _ => NotifyChange::Deliver { through: b },
            })
        }
        38 => Command::TurnKeys { turn: Turn(state.cluster.as_ref().map_or(0, |c| c.keys.turn.0) + b % 2) },
        24 | 25 => {
            let name = |n: u64| format!("c{}", n % 4).parse().unwrap();
            let mut networks = vec![];
            if n > 2 {
                networks.push(Attachment { v4: (n == 5).then(|| [172, 17, 0, 9].into()), ..Attachment::to(net(b)) });
            }
            let mut spec = run(&format!("c{}", a % 4), networks);
            spec.ports = ports(n);
            spec.auto_remove = flag;
            if n == 1 {
                spec.links = vec![ContainerLink { container: name(b), alias: name(b + 1) }];
            }
            if n == 2 {
                // Ports need a network of their own.
                (spec.networking, spec.ports) = (Networking::Of(container(b)), vec![]);
            }
            spec.kind = if n == 3 { Kind::Pod } else { Kind::Container };
            Command::CreateContainer { node: node(b), spec: Box::new(spec) }
        }
        26 | 27 => Command::StartContainer { container: container(a), again: flag },
        28 => Command::StopContainer { container: container(a), grace: flag.then_some(std::time::Duration::ZERO) },
        29 => Command::RemoveContainer { container: container(a), force: flag, volumes: n == 0 },
        30 => Command::ConnectContainer {
            container: container(a),
            attachment: Attachment {
                gw_priority: n as i32,
                mac: flag.then(|| "02:00:00:00:00:01".parse().unwrap()),
                v4: (n > 5).then(|| [172, 18, 0, 9].into()),
                ..Attachment::to(net(b))
            },
        },
        31 => Command::DisconnectContainer { container: container(a), network: net(b) },
        32 => Command::RenameContainer { container: container(a), name: format!("c{}", b % 4).parse().unwrap() },
        33 => {
            let options = BridgeOptions {
                link: flag.then(|| format!("br{}", n % 2).parse().unwrap()),
                ..BridgeOptions::on(node(b))
            };
            let mut spec = network(&format!("n{}", a % 7), if n < 3 { &["172.18.0.0/24"] } else { &[] });
            (spec.driver, spec.ipv6) = (Driver::Bridge(options), flag);
            if n == 0 {
                spec.subnets[0].ip_range = Some("172.18.0.128/31".parse().unwrap());
            }
            Command::CreateNetwork { spec }
        }
        37 => {
            let parents = [(node(b), "eth0".parse().unwrap())].into();
            let parent = flag.then(|| "eth1".parse().unwrap());
            let driver = Driver::Macvlan(MacvlanOptions { parent, parents, mode: Default::default() });
            Command::CreateNetwork { spec: NetworkSpec { driver, ..network(&format!("n{}", a % 7), &[]) } }
        }
        34 | 35 => {
            let of = container(a);
            let row = state.containers.get(&of);
            let phases = [Phase::Running, Phase::Restarting, Phase::Exited, Phase::Exited, Phase::Removed];
            let report = ContainerReport {
                node: row.map_or(NodeId(b), |c| c.node),
                container: of,
                start: row.map_or(1, |c| c.start.saturating_sub(b / 10)),
                phase: phases[n as usize % phases.len()],
                message: "seen".into(),
                exit_code: Some(1),
                restarts: n,
                health: None,
                unstarted: false,
            };
            Command::ReportContainers { reports: vec![report], volumes: vec![] }
        }
        39..=41 => {
            let attachment = Attachment {
                mac: (n == 3).then(|| "02:00:00:00:00:01".parse().unwrap()),
                v4: (n > 5).then(|| [172, 17, 0, 9].into()),
                ..Attachment::to(net(b))
            };
            let boot = if n == 0 { "next" } else { "first" };
            let spec = guest(&format!("g{}", a % 3), if flag { "eth1" } else { "eth0" }, boot, attachment);
            Command::TakeGuest { node: node(b), spec: Box::new(GuestSpec { ports: ports(n), ..spec }) }
        }
        42 => {
            let guest = state.guests.values().nth(a as usize % state.guests.len().max(1));
            let node = guest.map_or(NodeId(1), |guest| if n == 0 { node(b) } else { guest.node });
            Command::ReleaseGuests { node, guests: vec![guest.map_or(WorkloadId(a), |guest| guest.id)] }
        }
        43 | 44 => {
            let lease = LeaseSpec {
                key: format!("k{}", a % 4),
                v4: (n == 5).then(|| [10, 20, 0, 3].into()),
                v6: None,
                // Some end before the next commands, which are a millisecond apart.
                life: Duration::from_millis(n.into()),
                renew_only: n == 2,
            };
            Command::ReserveAddress { network: net(b), lease }
        }
        45 => Command::ReleaseAddress { network: net(b), key: format!("k{}", a % 4) },
        46..=48 => match state.managers().find(|manager| manager.description.level < Level::KNOWN) {
            Some(old) => {
                let description = NodeDescription { level: Level::KNOWN, ..old.description.clone() };
                Command::DescribeNode { node: old.id, description }
            }
            None => Command::RaiseLevel { level: Level::KNOWN },
        },
        52 | 53 => {
            let known = state.nodes.get(&node(a)).map_or_else(|| description("seated"), |it| it.description.clone());
            let (own, underlay) = (vec![[192, 0, 2, n as u8].into()], vec!["198.51.100.0/24".parse().unwrap()]);
            let underlay_mtu = (1400 + n).try_into().unwrap();
            let description =
                NodeDescription { supports_mesh: n > 0, own, underlay, underlay_mtu, level: Level::KNOWN, ..known };
            Command::DescribeNode { node: node(a), description }
        }
        54 if b % 2 == 0 => Command::SetHostAccess { network: net(a), is_on: n > 0 },
        54 if b % 4 == 2 && state.level >= Level::V0_5 => {
            let wider = state
                .networks
                .get(&net(a))
                .and_then(|it| it.pools[0].subnet().net.supernet()?.to_string().parse().ok());
            let hosts_add = [("db.example".parse().unwrap(), [192, 0, 2, n as u8].into())].into();
            Command::UpdateNetwork {
                network: net(a),
                change: NetworkChange { subnet: wider, hosts_add, ..NetworkChange::default() },
            }
        }
        54 if b % 4 == 1 => {
            let mtu = (n > 0).then(|| MtuChoice::Bytes((1300 + n).try_into().unwrap()));
            let change = NetworkChange { attachable: Some(n % 2 == 0), mtu, ..NetworkChange::default() };
            Command::UpdateNetwork { network: net(a), change }
        }
        54 => Command::SetPolicy {
            network: net(a),
            mode: [PolicyMode::Open, PolicyMode::Learn, PolicyMode::Enforce][n as usize % 3],
        },
        55 => {
            let flow =
                ObservedFlow { service: "s1".parse().unwrap(), rule: Rule::From(format!("s{b}:80").parse().unwrap()) };
            Command::LearnFlows { network: net(a), flows: vec![flow] }
        }
        56 => Command::CreateAddress { address: floating, spec: Default::default() },
        57 => Command::PlaceAddress { address: floating, hosts: vec![node(a), node(b)] },
        58 => Command::RemoveAddress { address: floating },
        36 if flag => Command::LeaveCluster { node: node(a) },
        _ => {
            let of = task(a);
            let node = state.tasks.get(&of).and_then(|t| t.node).unwrap_or(NodeId(b));
            let to = TaskState::ALL[(n as usize + b as usize) % TaskState::ALL.len()];
            let report = TaskReport { node, task: of, state: to, message: "seen".into(), exit_code: Some(1), start: 0 };
            Command::ReportStatus { reports: vec![report] }
        }
    }
}
