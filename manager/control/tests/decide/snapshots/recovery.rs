//! The data of a lost cluster, the undo of a restore, and the last snapshot after a stop.

use shoal_common::{
    NodeId,
    inventory::Inventory,
    node::{Availability, Liveness},
    task::TaskState,
};
use shoal_control::{
    Leases,
    snapshots::{check_undo, decide, last},
};
use shoal_state::{Founder, SnapshotChange};
use std::time::Duration;

use super::{MINUTE, World, slot};
use crate::lab::description;

const MOMENT: Duration = Duration::from_secs(8);

impl World {
    /// As `restore --from` on a new host, which is returned.
    fn lose_cluster(&mut self) -> NodeId {
        let access = self.lab.state.snapshots.setup.as_ref().unwrap().access.clone();
        let founder = Founder::Newcomer { description: Box::new(description(10)), availability: Availability::Active };
        let (mut state, first) = self.lab.state.clone().in_next_epoch(self.lab.now, &founder).unwrap();
        state.recover_from(access, first);
        (self.lab.state, self.lab.survey, self.leases) = (state, Default::default(), Leases::default());
        self.lab.ready();
        first
    }

    fn serves(&self, service: &str) -> bool {
        self.lab.running(self.id(service)).len() == 1
    }

    fn restore(&mut self, service: &str) {
        self.change(SnapshotChange::RequestRestore { slot: slot(service), snapshot: None, to: None, plan: None });
        self.wait(MOMENT);
    }

    fn undo(&mut self, service: &str) {
        check_undo(&self.lab.state, &slot(service)).unwrap();
        self.lab.propose(SnapshotChange::Undo { slot: slot(service) }.into()).unwrap();
        self.wait(MOMENT);
        self.check().unwrap();
    }

    /// Lets the tasks end or start, and returns whether the leader then orders a snapshot of `db`.
    fn orders_snapshot(&mut self) -> bool {
        self.lab.settle();
        decide(&self.lab.state, self.lab.now).contains(&SnapshotChange::Take { slot: slot("db") })
    }
}

#[test]
fn a_restored_cluster_waits_for_a_host_that_brings_its_data() {
    let mut world = World::new();
    let (before, host) = (world.lab.state.snapshot_volumes(&slot("db")), NodeId(world.host_of("db")));
    let instances = (*world.lab.state.instances[&host]).clone();
    world.lose_cluster();
    world.wait(MINUTE - MOMENT);
    assert!(!world.serves("queue"), "its own timer has not run out");
    world.wait(3 * MINUTE);
    assert!(world.serves("queue") && !world.serves("db"));
    let said = world.lab.reasons(world.id("db")).concat() + &world.lab.in_slot(world.id("db"), 1).status.message;
    assert!(said.contains("'shoal snapshot recover'"), "{said}");

    let survivor = world.lab.add_node(11);
    world.lab.ready();
    let volumes = instances.keys().map(|name| (name.clone(), None)).collect();
    world.lab.has(survivor, Inventory { volumes, instances, ..Inventory::default() });
    world.change(SnapshotChange::ConfirmLoss);
    world.wait(MINUTE);
    assert!(world.serves("db"));
    assert_eq!(world.lab.state.snapshot_volumes(&slot("db")), before);
}

#[test]
fn the_data_of_lost_hosts_is_spread_over_all_that_have_joined() {
    let mut world = World::new();
    world.lose_cluster();
    world.wait(MOMENT);
    world.lab.add_node(11);
    world.change(SnapshotChange::ConfirmLoss);
    world.wait(MOMENT);
    assert!(!world.serves("db"), "a host has joined, and has not connected yet");
    world.lab.ready();
    world.wait(MOMENT);
    assert!(world.serves("db") && world.serves("queue"));
    assert_ne!(world.host_of("db"), world.host_of("queue"));
}

#[test]
fn an_undo_takes_the_last_restore_back_and_can_be_undone() {
    let mut world = World::new();
    let claimed = |world: &World| world.lab.state.snapshot_volumes(&slot("db"));
    let count = |world: &World| world.lab.state.instances.values().map(|it| it.len()).sum::<usize>();
    assert!(world.lab.propose(SnapshotChange::Undo { slot: slot("db") }.into()).is_err());
    world.restore("db");
    let first = claimed(&world);
    world.restore("db");
    let (second, all) = (claimed(&world), count(&world));
    assert_ne!(first, second);
    for expected in [&first, &second, &first] {
        let newest = world.lab.state.snapshots.slots[&slot("db")].take.begun;
        world.undo("db");
        assert!(world.serves("db"));
        assert_eq!((&claimed(&world), count(&world)), (expected, all));
        assert!(world.lab.state.snapshots.slots[&slot("db")].take.begun > newest, "no snapshot has followed");
    }
}

#[test]
fn an_undo_goes_back_to_a_lost_host_only_once_the_task_can_run_there() {
    let mut world = World::new();
    let (before, host) = (world.lab.state.snapshot_volumes(&slot("db")), world.host_of("db"));
    world.lab.liveness(host, Liveness::Down);
    world.restore("db");
    let refusal = |world: &World| check_undo(&world.lab.state, &slot("db")).unwrap_err();
    assert!(refusal(&world).contains("is down"), "{}", refusal(&world));
    world.lab.liveness(host, Liveness::Ready);
    world.lab.availability(host, Availability::Drain);
    world.wait(MOMENT);
    assert!(refusal(&world).contains("drained"), "{}", refusal(&world));
    world.lab.availability(host, Availability::Active);
    world.undo("db");
    assert!(world.serves("db"));
    assert_eq!((world.lab.state.snapshot_volumes(&slot("db")), world.host_of("db")), (before, host));
}

#[test]
fn a_drain_and_a_scale_are_followed_by_one_snapshot_and_an_update_by_none() {
    for (stop, follows) in [("drain", true), ("scale", true), ("update", false)] {
        let mut world = World::new();
        world.wait(MOMENT);
        match stop {
            "drain" => world.lab.availability(world.host_of("db"), Availability::Drain),
            "scale" => world.lab.scale(world.id("db"), 0),
            _ => world.lab.update(world.id("db"), |spec| spec.forced += 1),
        }
        assert_eq!(world.orders_snapshot(), follows, "{stop}");
        world.wait(MOMENT);
        assert!(!world.orders_snapshot(), "{stop}");
    }
}

#[test]
fn a_drained_host_is_given_up_only_if_a_snapshot_has_its_last_writes() {
    for error in [None, Some("the repository does not answer")] {
        let mut world = World::new();
        world.wait(MOMENT);
        let host = world.host_of("queue");
        world.lab.availability(host, Availability::Drain);
        world.lab.settle();
        assert!(!world.serves("queue"), "the stop waits for no snapshot");
        world.lead();
        world.work(NodeId(host), error);
        world.lab.liveness(host, Liveness::Down);
        world.wait(3 * MINUTE);
        assert_eq!(world.host_of("queue") == host, error.is_some());
    }
}

#[test]
fn a_drain_is_followed_by_a_snapshot_if_the_task_has_ended_by_itself_before() {
    for end in [TaskState::Failed, TaskState::Complete] {
        let mut world = World::new();
        world.wait(MOMENT);
        let task = world.lab.in_slot(world.id("db"), 1).id;
        world.lab.report(task, end);
        assert_eq!(last::awaited(&world.lab.state, &slot("db")), None, "{end:?}");
        world.lab.availability(world.host_of("db"), Availability::Drain);
        assert!(world.orders_snapshot(), "{end:?}");
    }
}

#[test]
fn a_silent_host_that_is_drained_owes_a_last_snapshot_until_it_returns() {
    let mut world = World::new();
    world.wait(MOMENT);
    let host = world.host_of("db");
    let is_owed = |world: &World| {
        last::awaited(&world.lab.state, &slot("db")).is_some() || last::writer(&world.lab.state, &slot("db")).is_some()
    };
    world.lab.liveness(host, Liveness::Down);
    world.lab.drain(host, false);
    assert!(is_owed(&world));
    world.wait(MOMENT);
    assert!(is_owed(&world));
    world.lab.liveness(host, Liveness::Ready);
    assert!(world.orders_snapshot());
    world.wait(MOMENT);
    assert!(!is_owed(&world));
}

#[test]
fn the_drain_of_a_host_that_has_failed_prevents_no_recovery() {
    let mut world = World::new();
    world.wait(MOMENT);
    let host = world.host_of("queue");
    world.lab.liveness(host, Liveness::Down);
    world.lab.drain(host, false);
    world.wait(3 * MINUTE);
    assert_ne!(world.host_of("queue"), host);
}
