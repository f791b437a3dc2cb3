//! Replicas on a host that answers, but starts and stops no containers.

use shoal_common::{
    NodeId, ServiceId, TaskId,
    condition::{Condition, Effect},
    finding::Code,
    node::Liveness,
    preparation::PreparationStatus,
    service::{FailureAction, ServiceSpec, UpdateState as U},
    task::TaskState,
};
use shoal_state::{Task, violations};
use std::time::Duration;

use crate::lab::Lab;

/// Replicas that all run on host 1, and empty hosts up to this number.
fn on_first_of(hosts: u64, replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId) {
    let mut lab = Lab::new(1);
    let web = lab.create("web", replicas, change);
    lab.settle_in_time();
    (2..=hosts).for_each(|n| _ = lab.add_node(n));
    lab.ready();
    (lab, web)
}

fn stall(lab: &mut Lab, host: u64) {
    let node = lab.state.nodes.keys().nth(host as usize - 1).unwrap().0;
    lab.describe(node, |it| it.conditions.push(Condition::of(Code::Stalled, "", Effect::Avoid)));
}

fn hosts_with_clients(lab: &Lab, web: ServiceId) -> Vec<u64> {
    lab.live(web).iter().filter(|task| task.gets_traffic()).map(|task| host_of(lab, task)).collect()
}

fn host_of(lab: &Lab, task: &Task) -> u64 {
    1 + lab.state.nodes.keys().position(|node| Some(*node) == task.node).unwrap() as u64
}

/// The leader decides, and only the hosts that are not stalled act. `check` sees the state after each entry.
fn live(lab: &mut Lab, seconds: u32, check: impl Fn(&Lab)) {
    for _ in 0..seconds * 4 {
        while lab.lead() {
            check(lab);
        }
        let nodes = lab.state.nodes.clone();
        let works = |node: NodeId| nodes[&node].description.stall().is_none();
        lab.pulls(
            |node| if works(node) { PreparationStatus::Done } else { PreparationStatus::UnderWay(String::new()) },
        );
        let tasks = lab.state.tasks.values().filter(|it| it.node.is_some_and(works) && !it.status.state.is_terminal());
        let next = |is_live| if is_live { TaskState::Running } else { TaskState::Shutdown };
        let due = tasks.map(|it| (it.id, it.status.state, next(it.is_live()))).filter(|(_, now, next)| now != next);
        Vec::from_iter(due).into_iter().for_each(|(task, _, state): (TaskId, _, _)| lab.report(task, state));
        lab.pass(Duration::from_millis(250));
    }
    assert_eq!(violations(&lab.state), [""; 0]);
}

#[test]
fn all_stateless_replicas_leave_at_once_and_one_always_has_clients() {
    let changes: [fn(&mut Lab, ServiceId); 3] = [
        |_, _| {},
        |lab, _| _ = lab.drain(1, false),
        |lab, web| lab.update(web, |spec| spec.container.image = "new".to_owned()),
    ];
    for (change, replicas) in changes.into_iter().flat_map(|change| [(change, 1), (change, 3)]) {
        let (mut lab, web) = on_first_of(2, replicas, |_| {});
        stall(&mut lab, 1);
        change(&mut lab, web);
        let has_clients = |lab: &Lab| assert!(!hosts_with_clients(lab, web).is_empty());
        live(&mut lab, 1, has_clients);
        assert_eq!(hosts_with_clients(&lab, web), vec![2; replicas as usize]);
        live(&mut lab, 6, has_clients);
        assert!(
            lab.tasks(web).iter().all(|task| task.node != Some(NodeId(1)) || task.status.state == TaskState::Orphaned)
        );
    }
}

#[test]
fn a_replica_that_was_told_to_end_before_the_stall_was_known_is_given_up_at_once() {
    let (mut lab, web) = on_first_of(2, 1, |_| {});
    lab.drain(1, false);
    lab.lead_on();
    lab.pulls(|_| PreparationStatus::Done);
    lab.lead_on();
    assert!(hosts_with_clients(&lab, web).is_empty());
    stall(&mut lab, 1);
    live(&mut lab, 6, |_| {});
    assert_eq!(hosts_with_clients(&lab, web), [2]);
}

#[test]
fn a_successor_whose_host_stalls_too_starts_on_a_third() {
    let (mut lab, web) = on_first_of(3, 1, |_| {});
    lab.liveness(1, Liveness::Down);
    lab.lead_on();
    let second = host_of(&lab, lab.live(web)[1]);
    stall(&mut lab, second);
    live(&mut lab, 1, |_| {});
    assert_eq!(hosts_with_clients(&lab, web), [5 - second]);
}

#[test]
fn a_replica_stays_if_it_must_not_run_twice_or_no_other_host_works_and_an_update_names_the_host() {
    for (hosts, replace_after) in [(1, None), (2, Some("60s".parse().unwrap()))] {
        for (action, end) in [(FailureAction::Pause, U::Paused), (FailureAction::Rollback, U::RollbackCompleted)] {
            let (mut lab, web) = on_first_of(hosts, 1, |spec| {
                (spec.placement.replace_after, spec.update.failure_action) = (replace_after, action);
            });
            let task = lab.in_slot(web, 1).id;
            stall(&mut lab, 1);
            live(&mut lab, 6, |_| {});
            lab.update(web, |spec| spec.container.image = "new".to_owned());
            lab.settle();
            let said = shoal_control::stalled_switch(lab.service(web), &lab.state, lab.now).unwrap();
            assert!(said.starts_with("web.1 stays") && said.contains("host-1 is stalled"), "{said}");
            lab.settle_in_time();
            assert_eq!((lab.update_status(web).0, lab.in_slot(web, 1).id), (end, task));
            lab.drain(1, false);
            lab.settle_in_time();
            assert_eq!(hosts_with_clients(&lab, web), [1]);
        }
    }
}

#[test]
fn a_replica_stays_if_only_its_stalled_host_has_the_image() {
    let (mut lab, web) = on_first_of(2, 1, |_| {});
    lab.pulls_at_once = false;
    stall(&mut lab, 1);
    for _ in 0..10 {
        lab.lead_on();
        lab.pulls(|_| PreparationStatus::Failed("no such image".to_owned()));
        lab.pass(Duration::from_secs(20));
    }
    assert_eq!((lab.tasks(web).len(), hosts_with_clients(&lab, web)), (1, vec![1]));
}
