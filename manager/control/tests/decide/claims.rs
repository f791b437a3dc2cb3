//! A property test of claims: a slot that had data never starts on other data, or on none, unless a user said so.
//!
//! Hosts with disks of their own follow the real state and scheduler through seeded histories. `SHOAL_TEST_HISTORIES` sets
//! their number, and `SHOAL_TEST_FIRST_SEED` the first one.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use shoal_common::{
    NodeId, ServiceId,
    data::{SlotName, VolumeInstanceId, VolumeInstances},
    inventory::Inventory,
    node::{Availability, Liveness},
    service::{Mode, MountSource, VolumeName},
    task::{DesiredState, TaskState},
};
use shoal_state::{Command, DataChange, Founder, State, Task, TaskReport, assignment, violations};

use crate::{
    data::mount,
    lab::{Lab, description},
    seeded::{self, Random},
};

const HOSTS: usize = 4;
const STEPS: usize = 60;
/// Seeds that have shown a fault. They always run.
const FOUND_FAULTS: [u64; 1] = [479];
const SERVICES: [&str; 4] = ["db", "dump", "shard", "agent"];

/// The volume instance that each slot has used last.
type Used = BTreeMap<(SlotName, VolumeName), VolumeInstanceId>;

#[derive(Debug, Default)]
struct SimulatedHost {
    node: Option<NodeId>,
    disk: VolumeInstances,
    /// The volumes on a disk that is currently not mounted.
    unmounted: VolumeInstances,
    removed: BTreeSet<VolumeInstanceId>,
}

/// A planted fault that the test has to notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Planted {
    ClaimsEndWithTheirService,
    ClaimsEndWithTheirNode,
    HostsCheckNothing,
}

struct History {
    lab: Lab,
    hosts: Vec<SimulatedHost>,
    used: Used,
    backup: Option<(State, Used)>,
    planted: Option<Planted>,
    random: Random,
    /// How often a slot that had data has started.
    returns: usize,
    /// What has happened, for the report of a failure.
    steps: Vec<String>,
}

impl History {
    fn new(seed: u64, planted: Option<Planted>) -> Self {
        let hosts =
            (1..=HOSTS as u64).map(|n| SimulatedHost { node: Some(NodeId(n)), ..SimulatedHost::default() }).collect();
        let lab = Lab::new(HOSTS as u64);
        Self {
            lab,
            hosts,
            used: Used::new(),
            backup: None,
            planted,
            random: Random(seed),
            returns: 0,
            steps: Vec::new(),
        }
    }

    /// Returns how often a slot returned to its data, or how the property was broken.
    fn run(seed: u64, planted: Option<Planted>) -> Result<usize, String> {
        let mut history = Self::new(seed, planted);
        let lived =
            catch_unwind(AssertUnwindSafe(|| history.live())).unwrap_or_else(|_| Err("it has panicked".to_owned()));
        lived.map_err(|broken| format!("{broken}\n{}", history.steps.join("\n")))
    }

    fn live(&mut self) -> Result<usize, String> {
        for _ in 0..STEPS {
            self.happen();
            for _ in 0..self.below(4) {
                self.lab.lead();
                self.agents()?;
            }
        }
        assert_eq!(violations(&self.lab.state), Vec::<String>::new());
        self.lab.lead_on();
        for task in self.lab.state.tasks.values().filter(|task| task.is_live() && task.node.is_none()) {
            assert!(!task.status.message.is_empty(), "{} waits and does not say why", task.name());
        }
        Ok(self.returns)
    }

    fn random(&mut self) -> u64 {
        self.random.next()
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random.below(limit)
    }

    fn happen(&mut self) {
        let (name, host, replicas) = (SERVICES[self.below(4)], 1 + self.below(HOSTS - 1), self.below(4) as u32);
        let service = self.lab.state.find_service(name).map(|service| service.id);
        let volume: VolumeName = ["data", "data", "shard-1", "shard-2"][self.below(4)].parse().unwrap();
        let (kind, node) = (self.below(24), self.hosts[host].node);
        self.steps.push(format!("{kind}: {name} {service:?} ×{replicas}, host {host} {node:?}, {volume}"));
        match (kind, service, node) {
            (0..=7, None, _) => self.create(name, replicas.max(1)),
            (0..=1, Some(id), _) if name != "agent" => self.lab.scale(id, replicas),
            (2..=4, Some(id), _) => self.lab.update(id, |spec| spec.forced += 1),
            (5, Some(id), _) => self.remove(id),
            (8..=9, _, Some(node)) => self.lab.availability(node.0, Availability::Drain),
            (10..=11, _, Some(node)) => {
                self.lab.availability(node.0, Availability::Active);
                self.lab.liveness(node.0, Liveness::Ready);
            }
            (12, _, Some(node)) => self.lab.liveness(node.0, Liveness::Down),
            (13, _, Some(node)) => self.leave(host, node),
            (8..=14, _, None) => self.join(host),
            (14, _, Some(node)) => self.remove_lost_host(host, node),
            (15, ..) => {
                let SimulatedHost { disk, unmounted, .. } = &mut self.hosts[host];
                std::mem::swap(disk, unmounted);
                self.end_tasks(host);
            }
            (16, ..) => {
                let instance = VolumeInstanceId(self.random());
                self.hosts[host].disk.entry(volume).or_insert(instance);
                self.report(host);
            }
            (17, _, Some(node)) => self.prune(host, node),
            (18, ..) => self.abandon(format!("{name}.{}", replicas.max(1)).parse().unwrap()),
            (19, _, Some(node)) => self.move_volume(host, node, volume),
            (20, ..) => self.backup = Some((self.lab.state.clone(), self.used.clone())),
            (21, ..) => self.new_epoch(),
            (22, ..) => self.end_tasks(host),
            _ => self.lab.pass(Duration::from_secs(40)),
        }
    }

    fn create(&mut self, name: &str, replicas: u32) {
        self.lab.create(name, replicas, |spec| {
            spec.container.mounts = vec![mount("data")];
            (spec.restart.delay, spec.update.monitor) = (Duration::ZERO, Duration::ZERO);
            match name {
                "shard" => spec.container.mounts[0].source = MountSource::Template("shard-{{.Task.Slot}}".to_owned()),
                "agent" => spec.mode = Mode::Global,
                _ => {}
            }
        });
    }

    fn remove(&mut self, service: ServiceId) {
        self.lab.propose(Command::RemoveService { service }).unwrap();
        if self.planted == Some(Planted::ClaimsEndWithTheirService) {
            self.lab.state.claims = Default::default();
        }
    }

    fn leave(&mut self, host: usize, node: NodeId) {
        self.lab.propose(Command::LeaveCluster { node }).unwrap();
        self.hosts[host].node = None;
        if self.below(2) == 0 {
            self.lab.propose(Command::RemoveNode { node, force: false }).unwrap();
        }
        if self.planted == Some(Planted::ClaimsEndWithTheirNode) {
            let gone = self.lab.state.claims_on(node).map(|(claim, _)| claim.id).collect::<Vec<_>>();
            gone.iter().for_each(|id| drop(self.lab.state.claims.remove(id)));
        }
    }

    fn join(&mut self, host: usize) {
        // A host with the key of an existing node would become that node.
        let is_free =
            |n: &u64, state: &State| state.nodes.values().all(|node| node.description.hostname != format!("host-{n}"));
        let unique = (100 + self.random() % 60_000..).find(|n| is_free(n, &self.lab.state)).unwrap();
        let node = self.lab.add_node(unique);
        self.lab.liveness(node.0, Liveness::Ready);
        self.hosts[host].node = Some(node);
    }

    fn remove_lost_host(&mut self, host: usize, node: NodeId) {
        self.lab.propose(Command::RemoveNode { node, force: true }).unwrap();
        self.hosts[host].node = None;
    }

    /// `volume prune --all`. It may only take the data of services that are gone.
    fn prune(&mut self, host: usize, node: NodeId) {
        self.report(host);
        let assigned = assignment(&self.lab.state, node).unwrap();
        let mounted = |volume: &VolumeName| self.tasks(node).iter().any(|task| volume_of(task) == *volume);
        let is_free =
            |volume: &VolumeName| !assigned.node.as_ref().unwrap().claimed.contains_key(volume) && !mounted(volume);
        let (free, kept): (VolumeInstances, VolumeInstances) =
            self.hosts[host].disk.clone().into_iter().partition(|(v, _)| is_free(v));
        for ((slot, _), _) in self.used.extract_if(.., |_, used| free.values().any(|instance| instance == used)) {
            let has_left = matches!(slot.slot, shoal_common::task::Slot::Node(of) if of != node);
            assert!(has_left || self.lab.state.find_service(slot.service.as_str()).is_none(), "{slot} lost its data");
        }
        self.hosts[host].disk = kept;
        self.hosts[host].removed.extend(free.values());
    }

    fn abandon(&mut self, slot: SlotName) {
        if self
            .lab
            .propose(Command::ChangeData { change: DataChange::Abandon { slot: slot.clone(), volume: None } })
            .is_ok()
        {
            self.used.retain(|(of, _), _| *of != slot);
        }
    }

    /// The client may be slow, or go away before it is done.
    fn move_volume(&mut self, host: usize, from: NodeId, volume: VolumeName) {
        let (other, token) = (self.below(HOSTS), self.random());
        let target = self.hosts[other].node.filter(|_| !self.hosts[other].disk.contains_key(&volume));
        let (Some(to), Some(&old)) = (target, self.hosts[host].disk.get(&volume)) else { return };
        self.report(host);
        let lease = DataChange::Lease { token, node: from, volumes: [volume.clone()].into(), renews: false, to: None };
        if self.lab.propose(Command::ChangeData { change: lease }).is_err() {
            return;
        }
        let seconds = [0, 0, 40][self.below(3)];
        self.lab.pass(Duration::from_secs(seconds));
        self.lab.lead_on();
        self.end_tasks(host);
        let new = VolumeInstanceId(self.random());
        self.hosts[other].disk.insert(volume.clone(), new);
        let finish = DataChange::Move { token, from, to, instances: [(volume, new)].into() };
        if self.below(4) > 0 && self.lab.propose(Command::ChangeData { change: finish }).is_ok() {
            self.used.values_mut().filter(|instance| **instance == old).for_each(|instance| *instance = new);
            if self.below(4) > 0 {
                self.hosts[host].disk.retain(|_, instance| *instance != old);
            }
        }
    }

    /// A restore, which knows only what the backup knew, or a new cluster around the only manager.
    fn new_epoch(&mut self) {
        let founder = match self.backup.take() {
            Some((state, used)) => {
                (self.lab.state, self.used) = (state, used);
                self.hosts.iter_mut().for_each(|host| host.node = None);
                Founder::Newcomer { description: Box::new(description(1)), availability: Availability::Active }
            }
            None => Founder::Survivor { node: self.hosts[0].node.unwrap(), answering: BTreeSet::new() },
        };
        let (state, manager) = self.lab.state.clone().in_next_epoch(self.lab.now, &founder).unwrap();
        (self.lab.state, self.lab.survey, self.hosts[0].node) = (state, Default::default(), Some(manager));
        self.lab.ready();
    }

    fn tasks(&self, node: NodeId) -> Vec<Task> {
        self.lab.state.tasks_of_node(node).filter(|task| !task.status.state.is_terminal()).cloned().collect()
    }

    /// Ends a host's tasks, as a reboot does. The host does not report its volumes yet.
    fn end_tasks(&mut self, host: usize) {
        let tasks = self.hosts[host].node.map(|node| self.tasks(node)).unwrap_or_default();
        for task in tasks.iter().filter(|task| task.status.state == TaskState::Running) {
            self.lab.report(task.id, TaskState::Failed);
        }
    }

    fn report(&mut self, host: usize) {
        let SimulatedHost { node: Some(node), disk, removed, .. } = &self.hosts[host] else { return };
        let volumes = disk.keys().map(|name| (name.clone(), None)).collect();
        self.lab.has(
            *node,
            Inventory { volumes, instances: disk.clone(), removed: removed.clone(), ..Inventory::default() },
        );
    }

    fn agents(&mut self) -> Result<(), String> {
        for host in 0..HOSTS {
            let is_up = |node: &NodeId| self.lab.state.nodes[node].liveness == Liveness::Ready;
            let Some(node) = self.hosts[host].node.filter(is_up) else { continue };
            let mut reports = Vec::new();
            for task in self.tasks(node) {
                let state = match (task.desired, task.status.state) {
                    (DesiredState::Shutdown, _) => TaskState::Shutdown,
                    (DesiredState::Running, TaskState::Assigned) => self.start(host, &task)?,
                    (DesiredState::Running, _) => continue,
                };
                reports.push(TaskReport {
                    node,
                    task: task.id,
                    state,
                    message: String::new(),
                    exit_code: None,
                    start: 0,
                });
            }
            self.report(host);
            self.lab.propose(Command::ReportStatus { reports }).unwrap();
        }
        // The leader decides after each entry, long before a user can act on it.
        self.lab.lead();
        Ok(())
    }

    fn start(&mut self, host: usize, task: &Task) -> Result<TaskState, String> {
        let (new, volume) = (VolumeInstanceId(self.random()), volume_of(task));
        let SimulatedHost { disk, removed, .. } = &mut self.hosts[host];
        let is_other = |(volume, instance): (&VolumeName, &VolumeInstanceId)| {
            disk.get(volume) != Some(instance) && !removed.contains(instance)
        };
        if self.planted != Some(Planted::HostsCheckNothing) && task.instances.iter().any(is_other) {
            return Ok(TaskState::Failed);
        }
        let instance = *disk.entry(volume.clone()).or_insert(new);
        self.steps.push(format!("    {} starts on host {host} with {instance}", task.name()));
        match self.used.insert((task.slot_name(), volume), instance) {
            Some(before) if before == instance => self.returns += 1,
            // A user has removed it, which a backup may not know.
            Some(before) if self.hosts.iter().any(|host| host.removed.contains(&before)) => {}
            Some(before) => return Err(format!("{} had {before}, and starts on {instance}", task.name())),
            None => {}
        }
        Ok(TaskState::Running)
    }
}

fn volume_of(task: &Task) -> VolumeName {
    let source = task.spec.container.mounts[0].kept_source().unwrap();
    source.replace("{{.Task.Slot}}", &task.slot.to_string()).parse().unwrap()
}

#[test]
fn a_slot_that_had_data_starts_on_no_other() {
    let (histories, returns) = seeded::run_all(&FOUND_FAULTS, 20, |seed| History::run(seed, None));
    assert!(returns > 3 * histories, "slots returned to their data only {returns} times");
}

#[test]
fn the_property_test_notices_planted_faults() {
    for planted in [Planted::ClaimsEndWithTheirService, Planted::ClaimsEndWithTheirNode, Planted::HostsCheckNothing] {
        assert!((0..200).any(|seed| History::run(seed, Some(planted)).is_err()), "{planted:?}");
    }
}

#[test]
fn a_global_task_whose_disk_is_in_another_host_waits() {
    let mut history = History::new(0, None);
    history.create("agent", 1);
    history.lab.lead_on();
    history.agents().unwrap();
    history.hosts[2].disk = std::mem::take(&mut history.hosts[1].disk);
    history.report(1);
    history.report(2);
    history.end_tasks(1);
    history.lab.lead_on();
    let task = history.lab.state.tasks.values().find(|task| task.is_live() && task.name() == "agent.node-2").unwrap();
    assert!(task.status.message.starts_with("waits for its data, which is on host host-3"), "{}", task.status.message);
}
