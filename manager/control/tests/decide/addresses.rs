//! Which addresses the tasks of a slot get.

use shoal_common::{
    NodeId, ServiceId,
    node::{Availability, Liveness},
    service::{Mode, NetworkAttachment, RestartCondition, RestartPolicy, ServiceSpec, UpdateOrder},
    task::{Slot, TaskState},
};
use shoal_state::{Command, Task, violations};
use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use crate::{data::mount, lab::Lab};

/// Three nodes, and a service on an overlay with this subnet.
pub(crate) fn lab(
    subnet: &str,
    replicas: u32,
    change: impl FnOnce(&mut ServiceSpec),
) -> (Lab, NetworkAttachment, ServiceId) {
    let mut lab = Lab::new(3);
    let blue = lab.network("blue", subnet);
    let db = lab.create("db", replicas, |spec| {
        spec.networks = vec![blue.clone()];
        change(spec);
    });
    lab.settle_in_time();
    (lab, blue, db)
}

/// The addresses of the running tasks.
pub(crate) fn addresses(lab: &Lab, service: ServiceId) -> BTreeMap<Slot, Ipv4Addr> {
    assert_eq!(violations(&lab.state), [""; 0]);
    lab.running(service).into_iter().map(|task| (task.slot, task.endpoints[0].v4.unwrap())).collect()
}

pub(crate) fn first(lab: &Lab, service: ServiceId) -> Task {
    lab.in_slot(service, 1).clone()
}

fn reserved(lab: &Lab) -> usize {
    lab.state.reservations.slots.len()
}

#[test]
fn a_slot_keeps_its_address_through_crashes_reboots_drains_updates_and_rollbacks() {
    type Event = fn(&mut Lab, ServiceId);
    let events: [(&str, Event); 7] = [
        ("a crash", |lab, db| lab.report(first(lab, db).id, TaskState::Failed)),
        ("a reboot", |lab, _| _ = lab.agents_with(|_| TaskState::Shutdown)),
        ("an update", |lab, db| lab.update(db, |spec| spec.container.image = "db:2".to_owned())),
        ("a rollback", |lab, db| lab.roll_back(db)),
        ("a drain", |lab, db| lab.availability(first(lab, db).node.unwrap().0, Availability::Drain)),
        ("a stop and a start", |lab, db| {
            lab.update(db, ServiceSpec::stop);
            lab.settle_in_time();
            assert!(lab.tasks(db).is_empty());
            lab.update(db, ServiceSpec::start);
        }),
        ("the removal of a host that is off", |lab, db| {
            let node = lab.running(db).iter().filter_map(|it| it.node).max().unwrap();
            lab.liveness(node.0, Liveness::Down);
            lab.propose(Command::RemoveNode { node, force: false }).unwrap();
        }),
    ];
    let (mut lab, _, db) = lab("10.1.0.0/24", 3, |_| {});
    let before = addresses(&lab, db);
    for (what, happen) in events {
        let tasks = Vec::from_iter(lab.running(db).iter().map(|it| it.id));
        happen(&mut lab, db);
        lab.settle_in_time();
        assert!(tasks.iter().any(|id| lab.running(db).iter().all(|it| it.id != *id)), "{what} replaces a task");
        assert_eq!(addresses(&lab, db), before, "{what}");
        assert!(lab.state.reservations.is_unused(), "running tasks need no rows after {what}");
    }
}

#[test]
fn an_address_moves_to_another_host_only_after_the_old_one_has_confirmed_the_end() {
    for confirms in [true, false] {
        let (mut lab, _, db) = lab("10.1.0.0/24", 1, |spec| spec.restart.delay = Duration::ZERO);
        let (old, before) = (first(&lab, db), addresses(&lab, db));
        lab.confirms_at_once = false;
        lab.report(old.id, TaskState::Failed);
        lab.availability(old.node.unwrap().0, Availability::Drain);
        lab.settle();
        assert!(lab.live(db).is_empty(), "the old host may still start its task again");
        match confirms {
            true => assert!(lab.confirm_ends(old.node.unwrap())),
            false => lab.pass(Duration::from_secs(5)),
        }
        lab.settle();
        assert_ne!(first(&lab, db).node, old.node);
        assert_eq!(addresses(&lab, db) == before, confirms);
        assert!(lab.state.reservations.is_unused());
    }
}

#[test]
fn an_update_on_one_host_waits_for_no_confirmation() {
    let (mut lab, _, db) = lab("10.1.0.0/24", 1, |spec| spec.container.mounts = vec![mount("data")]);
    let (old, before) = (first(&lab, db), addresses(&lab, db));
    lab.confirms_at_once = false;
    lab.update(db, |spec| spec.container.image = "db:2".to_owned());
    lab.settle();
    assert_ne!(first(&lab, db).id, old.id);
    assert_eq!(addresses(&lab, db), before);
}

#[test]
fn the_successor_of_a_task_that_may_still_run_gets_another_address_and_keeps_it() {
    type Event = fn(&mut Lab, ServiceId);
    let events: [Event; 3] = [
        |lab, db| lab.liveness(first(lab, db).node.unwrap().0, Liveness::Down),
        |lab, db| _ = lab.propose(Command::RemoveNode { node: first(lab, db).node.unwrap(), force: true }).unwrap(),
        |lab, db| lab.update(db, |it| (it.update.order, it.forced) = (UpdateOrder::StartFirst, 1)),
    ];
    for happen in events {
        let (mut lab, _, db) = lab("10.1.0.0/24", 0, |_| {});
        lab.availability(1, Availability::Pause);
        lab.scale(db, 1);
        lab.settle_in_time();
        let before = addresses(&lab, db);
        happen(&mut lab, db);
        lab.settle_in_time();
        let after = addresses(&lab, db);
        assert!(after.len() == 1 && after != before && reserved(&lab) == 0);
        lab.report(first(&lab, db).id, TaskState::Failed);
        lab.settle_in_time();
        assert_eq!(addresses(&lab, db), after);
    }
}

#[test]
fn a_reservation_ends_with_its_slot_its_network_or_its_service() {
    let (mut lab, blue, db) = lab("10.1.0.0/24", 3, |_| {});
    let used = |lab: &Lab| lab.state.networks[&blue.network].pools[0].used();
    lab.scale(db, 1);
    lab.settle_in_time();
    assert_eq!((used(&lab), reserved(&lab)), (1, 0));
    lab.update(db, |spec| spec.networks.clear());
    lab.settle_in_time();
    assert_eq!(used(&lab), 0);

    let data = lab.create("data", 3, |it| (it.networks, it.container.mounts) = (vec![blue.clone()], vec![mount("d")]));
    lab.settle_in_time();
    let before = addresses(&lab, data);
    lab.scale(data, 1);
    lab.settle_in_time();
    assert_eq!(reserved(&lab), 2, "slots with data keep their addresses");
    lab.scale(data, 3);
    lab.settle_in_time();
    assert_eq!(addresses(&lab, data), before);
    lab.scale(data, 0);
    lab.settle_in_time();
    lab.propose(Command::RemoveService { service: data }).unwrap();
    lab.propose(Command::RemoveNetwork { network: blue.network }).unwrap();
    assert!(lab.state.reservations.is_unused());
}

#[test]
fn a_job_keeps_no_address() {
    let (mut lab, _, job) = lab("10.1.0.0/24", 1, |spec| {
        (spec.job, spec.restart.condition) = (Some(Default::default()), RestartCondition::OnFailure);
    });
    lab.report(first(&lab, job).id, TaskState::Complete);
    assert!(lab.state.reservations.is_unused());
}

#[test]
fn tasks_that_wait_for_a_full_subnet_take_no_address_from_a_slot_that_restarts() {
    for max_attempts in [0, 3] {
        let (mut lab, blue, db) = lab("10.1.0.0/29", 1, |spec| spec.restart.max_attempts = max_attempts);
        let worker = lab.create("worker", 6, |spec| spec.networks = vec![blue]);
        lab.settle_in_time();
        let before = addresses(&lab, db);
        assert_eq!(lab.running(worker).len(), 4);
        lab.report(first(&lab, db).id, TaskState::Failed);
        lab.settle_in_time();
        assert_eq!(addresses(&lab, db), before);
        lab.update(db, |spec| spec.container.image = "db:2".to_owned());
        lab.settle_in_time();
        assert_eq!((addresses(&lab, db), &*first(&lab, db).spec.container.image), (before, "db:2"));
    }
}

#[test]
fn a_slot_that_gets_no_further_task_fills_no_subnet() {
    type Event = fn(&mut Lab, ServiceId);
    let policy = |condition, max_attempts| RestartPolicy { condition, max_attempts, ..RestartPolicy::default() };
    let fail_twice: Event = |lab, db| {
        lab.report(first(lab, db).id, TaskState::Failed);
        lab.settle_in_time();
        lab.report(first(lab, db).id, TaskState::Failed);
    };
    let ends: [(RestartPolicy, Event); 5] = [
        (policy(RestartCondition::Any, 0), |lab, db| {
            let node = first(lab, db).node.unwrap();
            lab.update(db, |spec| spec.placement.constraints = vec![format!("node.id=={node}").parse().unwrap()]);
            lab.settle_in_time();
            lab.availability(node.0, Availability::Drain);
        }),
        (policy(RestartCondition::Any, 0), |lab, db| lab.update(db, ServiceSpec::stop)),
        (policy(RestartCondition::None, 0), |lab, db| lab.report(first(lab, db).id, TaskState::Failed)),
        (policy(RestartCondition::OnFailure, 0), |lab, db| lab.report(first(lab, db).id, TaskState::Complete)),
        (policy(RestartCondition::Any, 1), fail_twice),
    ];
    for (restart, end) in ends {
        let (mut lab, blue, db) = lab("10.1.0.0/29", 1, |spec| spec.restart = restart);
        let worker = lab.create("worker", 5, |spec| spec.networks = vec![blue]);
        lab.settle_in_time();
        assert_eq!(addresses(&lab, worker).len(), 4);
        end(&mut lab, db);
        lab.settle_in_time();
        assert_eq!((addresses(&lab, worker).len(), reserved(&lab)), (5, 0), "{restart:?}");
    }
}

#[test]
fn a_stateless_task_fails_over_in_a_full_subnet() {
    let (mut lab, _, web) = lab("10.1.0.0/29", 4, |_| {});
    lab.liveness(3, Liveness::Down);
    lab.settle_in_time();
    assert_eq!(addresses(&lab, web).len(), 4);
}

#[test]
fn a_global_service_keeps_its_addresses_only_on_the_hosts_that_suit_it() {
    let (mut lab, _, agent) = lab("10.1.0.0/24", 0, |spec| spec.mode = Mode::Global);
    let before = addresses(&lab, agent);
    for change in [ServiceSpec::stop, ServiceSpec::start] {
        lab.update(agent, change);
        lab.settle_in_time();
    }
    assert_eq!(addresses(&lab, agent), before);
    lab.liveness(3, Liveness::Down);
    lab.propose(Command::RemoveNode { node: NodeId(3), force: false }).unwrap();
    lab.settle_in_time();
    assert_eq!((addresses(&lab, agent).len(), reserved(&lab)), (2, 0));
}
