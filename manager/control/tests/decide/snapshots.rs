//! Snapshots and restores in random histories, with hosts that follow their assignments, fail, and return.
//!
//! After each step:
//!
//! - a task that serves has the instance that its slot claims, and that instance descends from the slot's first one;
//! - no instance has two writers;
//! - nothing is restored unless a user or `--recover-after` has asked for it;
//! - no host has an order for a repository while the leader prunes it.
//!
//! Once all hosts are back, each slot serves and has a fresh snapshot, and every other instance has a name of its own.

mod recovery;

use shoal_common::{
    NodeId, ServiceId,
    data::{SlotName, VolumeInstanceId},
    file::Content,
    inventory::Inventory,
    node::Liveness,
    service::{Mount, MountSource, UpdateOrder, VolumeName},
    snapshot::{Access, OrderStatus, PASSWORD, RepositoryName, Snapshot, SnapshotAssignment, is_replaced},
    task::TaskState,
};
use shoal_control::{
    Leases,
    snapshots::{
        decide,
        upkeep::{self, Duty, Lane},
    },
};
use shoal_state::{Cause, SnapshotChange, Upkeep, violations};
use std::{collections::BTreeMap, time::Duration};

use crate::{
    lab::Lab,
    seeded::{Random, run_all},
};

const HOSTS: u64 = 4;
const STEPS: usize = 120;
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Only the second has `--recover-after`.
const SERVICES: [&str; 2] = ["db", "queue"];

struct World {
    lab: Lab,
    leases: Leases,
    /// The slot whose data each instance has.
    content: BTreeMap<VolumeInstanceId, SlotName>,
    /// The instances that hosts have fetched, and that have no name yet.
    fetched: BTreeMap<VolumeInstanceId, NodeId>,
    done: Vec<(RepositoryName, Upkeep)>,
    restores: usize,
}

fn slot(service: &str) -> SlotName {
    format!("{service}.1").parse().unwrap()
}

impl World {
    fn new() -> Self {
        let mut lab = Lab::new(HOSTS);
        for name in SERVICES {
            lab.create(name, 1, |spec| {
                let volume =
                    |it: &str| Mount::new(MountSource::Volume(format!("{name}-{}", &it[1..]).parse().unwrap()), it);
                spec.container.mounts = vec![volume("/data"), volume("/log")];
                spec.update.order = UpdateOrder::StopFirst;
                spec.snapshots.every = Some(MINUTE);
                spec.snapshots.recover_after = (name == "queue").then_some(MINUTE);
            });
        }
        lab.settle_in_time();
        let of = |name| lab.state.snapshot_volumes(&slot(name)).into_values().map(move |it| (it, slot(name)));
        let content = SERVICES.into_iter().flat_map(of).collect();
        let mut world =
            Self { lab, leases: Leases::default(), content, fetched: BTreeMap::new(), done: Vec::new(), restores: 0 };
        let access = Access::new("/backup".to_owned(), [(PASSWORD.to_owned(), "x".repeat(16))].into()).unwrap();
        world.change(SnapshotChange::SetUp { access, seed: Content(vec![1]), location: None });
        world.wait(Duration::from_secs(2));
        world
    }

    /// A user's request may be refused.
    fn change(&mut self, change: SnapshotChange) {
        drop(self.lab.propose(change.into()));
    }

    fn id(&self, service: &str) -> ServiceId {
        self.lab.state.find_service(service).unwrap().id
    }

    fn host_of(&self, service: &str) -> u64 {
        self.lab.state.snapshot_data(&slot(service)).next().unwrap().1.node.0
    }

    fn lead(&mut self) {
        for command in self.leases.expired(&self.lab.state, self.lab.now) {
            self.lab.propose(command).unwrap();
        }
        decide(&self.lab.state, self.lab.now).into_iter().for_each(|change| self.change(change));
        self.lab.lead();
    }

    fn look_after(&mut self, lane: Lane, error: Option<&str>) {
        let (state, error) = (&self.lab.state, error.map(str::to_owned));
        match upkeep::next(state, lane, self.lab.now) {
            None => {}
            Some(Duty::AnnouncePrune(repository)) => self.change(SnapshotChange::AnnouncePrune { repository }),
            Some(Duty::Run(repository, step)) => {
                let begun = state.applied;
                if let (RepositoryName::Service(service), Upkeep::Prune) = (&repository, step) {
                    self.lead();
                    assert!(!self.lab.state.snapshots.has_orders(service), "{service} has an order during its prune");
                }
                self.done.push((repository.clone(), step));
                self.change(SnapshotChange::Finish { repository, step, begun, error });
            }
        }
    }

    fn assigned(&self, node: NodeId) -> SnapshotAssignment {
        let is_ready = self.lab.state.nodes[&node].liveness == Liveness::Ready;
        let assignment = shoal_state::assignment(&self.lab.state, node).filter(|_| is_ready);
        assignment.and_then(|it| it.node).map(|it| it.snapshots).unwrap_or_default()
    }

    fn work(&mut self, node: NodeId, error: Option<&str>) {
        let Some(order) = self.assigned(node).orders.pop() else { return };
        if order.is_fetch() && error.is_none() {
            self.fetched.extend(order.volumes.values().map(|instance| (*instance, node)));
            self.content.extend(order.volumes.values().map(|instance| (*instance, order.slot.clone())));
        }
        let snapshot = Snapshot { id: "0123abcd".parse().unwrap(), time: self.lab.now, pause: Duration::ZERO };
        let status = error.map_or(OrderStatus::Done(snapshot), |why| OrderStatus::Failed(why.to_owned()));
        self.change(SnapshotChange::Report { node, order: order.number, status });
    }

    fn writers(&self, node: NodeId, volume: &VolumeName) -> usize {
        let running = self.lab.state.tasks_of_node(node).filter(|task| task.status.state == TaskState::Running);
        running.filter(|task| task.spec.mounts().any(|it| it.source == MountSource::Volume(volume.clone()))).count()
    }

    /// A volume keeps its name while a container has it, and no name is given twice.
    fn rename(&mut self, node: NodeId) {
        let before = self.lab.state.instances.get(&node).map(|it| (**it).clone()).unwrap_or_default();
        let mut instances = before.clone();
        for (instance, name) in self.assigned(node).names {
            let old = instances.iter().find(|(_, it)| **it == instance).map(|(old, _)| old.clone());
            let is_free =
                old.as_ref().map_or(self.fetched.get(&instance) == Some(&node), |old| self.writers(node, old) == 0);
            if is_free && !instances.contains_key(&name) {
                instances.retain(|_, it| *it != instance);
                instances.insert(name, instance);
                self.restores += usize::from(self.fetched.remove(&instance).is_some());
            }
        }
        if instances != before {
            let volumes = instances.keys().map(|name| (name.clone(), None)).collect();
            self.lab.has(node, Inventory { volumes, instances, ..Inventory::default() });
        }
    }

    /// Everybody does their work without a failure, once in each second.
    fn wait(&mut self, time: Duration) {
        for _ in 0..time.as_secs() {
            self.lab.pass(Duration::from_secs(1));
            for lane in [Lane::Cluster, Lane::NewServices, Lane::NewServices, Lane::Services] {
                self.look_after(lane, None);
            }
            self.lead();
            for node in Vec::from_iter(self.lab.state.nodes.keys().copied()) {
                self.work(node, None);
                self.rename(node);
            }
            self.lab.agents();
        }
    }

    fn step(&mut self, random: &mut Random) {
        let (name, node) = (SERVICES[random.below(2)], NodeId(1 + random.below(HOSTS as usize) as u64));
        let error = (random.below(4) == 0).then_some("it has failed");
        match random.below(20) {
            0 => self.lab.liveness(self.host_of(name), Liveness::Down),
            1..=2 => self.lab.liveness(node.0, Liveness::Ready),
            3 => self.change(SnapshotChange::RequestSnapshot { slots: vec![slot(name)] }),
            4 => {
                let to = (random.below(2) == 0).then_some(node);
                self.change(SnapshotChange::RequestRestore { slot: slot(name), snapshot: None, to, plan: None });
            }
            5 => self.lab.update(self.id(name), |spec| spec.forced += 1),
            6 if random.below(4) == 0 => self.lab.pass(DAY),
            6 => self.lab.pass(MINUTE),
            7 => self.look_after([Lane::Cluster, Lane::NewServices, Lane::Services][random.below(3)], error),
            8..=11 => self.lead(),
            12..=14 => (1..=HOSTS).for_each(|node| self.work(NodeId(node), error)),
            15..=16 => (1..=HOSTS).for_each(|node| self.rename(NodeId(node))),
            17 => self.wait(Duration::from_secs(2)),
            18 if random.below(2) == 0 => self.change(SnapshotChange::Undo { slot: slot(name) }),
            _ => drop(self.lab.agents()),
        }
    }

    fn check(&self) -> Result<(), String> {
        let state = &self.lab.state;
        violations(state).pop().map_or(Ok(()), Err)?;
        for (node, instances) in state.instances.iter() {
            for (volume, instance) in instances.iter() {
                if !self.content.contains_key(instance) || self.writers(*node, volume) > 1 {
                    return Err(format!("{volume} on {node} has begun empty, or has two writers"));
                }
            }
        }
        for name in SERVICES {
            let claimed = state.snapshot_volumes(&slot(name));
            let has = |node| claimed.iter().all(|(volume, it)| state.instances[&node].get(volume) == Some(it));
            if claimed.len() != 2 || claimed.values().any(|it| self.content.get(it) != Some(&slot(name))) {
                return Err(format!("{name} claims other data than its own: {claimed:?}"));
            }
            if self.lab.running(self.id(name)).iter().any(|task| !has(task.node.unwrap())) {
                return Err(format!("{name} serves with other instances than it claims"));
            }
        }
        match state.snapshots.order_of(&slot("db")).is_some_and(|order| order.cause == Cause::Loss) {
            true => Err("db is restored, and nobody has asked for that".to_owned()),
            false => Ok(()),
        }
    }

    fn check_healed(&self) -> Result<(), String> {
        let state = &self.lab.state;
        for name in SERVICES {
            let newest = state.snapshots.slots[&slot(name)].newest.as_ref().map(|(it, _)| self.lab.now.since(it.time));
            if self.lab.running(self.id(name)).len() != 1 || newest.is_none_or(|age| age > 2 * MINUTE) {
                return Err(format!("{name}: its snapshot is {newest:?} old; {:?}", self.lab.reasons(self.id(name))));
            }
        }
        let all = Vec::from_iter(state.instances.values().flat_map(|instances| instances.iter()));
        let in_place = all.iter().filter(|(name, instance)| !is_replaced(name.as_str(), **instance)).count();
        if in_place == 2 * SERVICES.len() { Ok(()) } else { Err(format!("an old instance has kept its name: {all:?}")) }
    }
}

#[test]
fn a_slot_has_one_writer_and_only_its_own_data() {
    let (histories, restores) = run_all(&[], 15, |seed| {
        let (mut world, mut random) = (World::new(), Random(seed));
        for step in 0..STEPS {
            world.step(&mut random);
            world.check().map_err(|why| format!("step {step}: {why}"))?;
        }
        world.lab.ready();
        world.wait(2 * MINUTE);
        world.check().and_then(|()| world.check_healed()).map(|()| world.restores)
    });
    assert!(restores > histories, "the histories have only {restores} restores");
}

#[test]
fn only_a_service_that_asks_for_it_recovers_by_itself_and_not_before_its_time() {
    let mut world = World::new();
    let hosts = SERVICES.map(|name| world.host_of(name));
    world.lab.liveness(hosts[1], Liveness::Down);
    world.wait(MINUTE - Duration::from_secs(5));
    assert_eq!(world.host_of("queue"), hosts[1]);
    world.wait(Duration::from_secs(20));
    assert_ne!(world.host_of("queue"), hosts[1]);
    world.lab.liveness(hosts[1], Liveness::Ready);
    world.lab.liveness(hosts[0], Liveness::Down);
    world.wait(3 * MINUTE);
    assert_eq!(world.host_of("db"), hosts[0]);
    let why = &world.lab.in_slot(world.id("db"), 1).status.message;
    let said = world.lab.reasons(world.id("db")).concat() + why;
    assert!(said.find("snapshot restore db.1").is_some_and(|first| Some(first) < said.find("abandon")), "{said}");
}

#[test]
fn nothing_recovers_while_most_hosts_are_silent_or_from_a_snapshot_that_was_late() {
    for is_late in [false, true] {
        let mut world = World::new();
        let host = world.host_of("queue");
        world.lab.pass(if is_late { 10 * MINUTE } else { Duration::ZERO });
        let others = (1..=HOSTS).filter(|other| *other != host && !is_late).skip(1);
        others.chain([host]).for_each(|node| world.lab.liveness(node, Liveness::Down));
        world.wait(3 * MINUTE);
        assert_eq!(world.host_of("queue"), host, "{is_late}");
    }
}

#[test]
fn a_repository_is_checked_at_first_and_weekly_and_pruned_daily() {
    let mut world = World::new();
    for _ in 0..15 {
        world.wait(Duration::from_secs(10));
        world.lab.pass(DAY);
    }
    let own = RepositoryName::Service("db".parse().unwrap());
    let count = |step| world.done.iter().filter(|it| **it == (own.clone(), step)).count();
    assert_eq!([Upkeep::Create, Upkeep::Check, Upkeep::Prune].map(count), [1, 3, 14]);
}

#[test]
fn a_cluster_that_nobody_changes_is_saved_once_an_hour() {
    let mut world = World::new();
    world.wait(MINUTE);
    let saves = |world: &World| world.done.iter().filter(|(_, step)| *step == Upkeep::Save).count();
    let before = saves(&world);
    world.wait(5 * MINUTE);
    assert_eq!(saves(&world), before);
    world.lab.pass(60 * MINUTE);
    world.wait(Duration::from_secs(5));
    assert_eq!(saves(&world), before + 1);
}

#[test]
fn the_webhook_hears_of_the_first_failed_snapshot_in_a_row_but_not_of_its_reason() {
    use shoal_state::{
        command::{Hook, NotifyChange, SecretUrl},
        state::Incident,
    };
    let mut world = World::new();
    let url = Some(SecretUrl("https://chat.test/hook".to_owned()));
    world.lab.propose(NotifyChange::SetUrl { hook: Hook::Notify, url }.into()).unwrap();
    let host = NodeId(world.host_of("db"));
    let mut told_after = |error| {
        world.lab.pass(DAY);
        world.lead();
        assert!(!world.assigned(host).orders.is_empty());
        world.work(host, error);
        let queue = &world.lab.state.notifications.queue;
        assert!(!format!("{queue:?}").contains("private"));
        queue.values().filter(|it| it.incident == Incident::SnapshotFailed { slot: slot("db") }).count()
    };
    assert_eq!([Some("private"), Some("private"), None, Some("private")].map(&mut told_after), [1, 1, 1, 2]);
}
