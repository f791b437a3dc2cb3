//! Tasks on hosts that send no heartbeats.

use std::time::Duration;

use shoal_common::{
    LogIndex, NodeId, ServiceId, Timestamp,
    assignment::LeaseTerm,
    directory::DataKind,
    node::Liveness,
    service::{ReplaceAfter, RestartCondition, ServiceSpec},
    task::TaskState,
};
use shoal_control::Leases;
use shoal_state::{Command, Task, TaskChange};

use crate::{data::bind, lab::Lab};

/// A service on three nodes. Also returns its first task.
fn lab(replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId, Task) {
    let mut lab = Lab::new(3);
    (1..=3).for_each(|node| lab.has_path(node, "/nfs", Some(DataKind::Shared)));
    let web = lab.create("web", replicas, change);
    lab.settle_in_time();
    let first = lab.in_slot(web, 1).clone();
    (lab, web, first)
}

fn node(task: &Task) -> u64 {
    task.node.unwrap().0
}

#[test]
fn a_stateless_task_gets_a_successor_whatever_the_restart_policy() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 6, |spec| spec.restart.condition = RestartCondition::None);
    lab.settle();
    lab.liveness(3, Liveness::Down);
    lab.settle();
    assert_eq!(lab.tasks(web).iter().filter(|task| task.gets_traffic() && node(task) != 3).count(), 6);
    assert!(lab.tasks(web).iter().all(|task| node(task) != 3 || !task.gets_traffic()));
    lab.settle_in_time();
    assert_eq!(lab.tasks(web).iter().filter(|task| task.status.state == TaskState::Orphaned).count(), 2);
    let live = lab.where_live(web);
    lab.liveness(3, Liveness::Ready);
    lab.settle_in_time();
    assert_eq!(lab.where_live(web), live, "nothing moves back by itself");
}

#[test]
fn only_hosts_that_have_fallen_silent_together_delay_a_failover() {
    for (dead, seconds, waits) in [(2, 119, true), (2, 120, false), (3, 3600, false)] {
        let mut lab = Lab::new(1);
        let web = lab.create("web", 1, |_| {});
        lab.settle_in_time();
        (2..=5).for_each(|n| _ = lab.add_node(n));
        lab.ready();
        (6 - dead..=5).for_each(|node| lab.liveness(node, Liveness::Down));
        lab.pass(Duration::from_secs(seconds));
        lab.liveness(1, Liveness::Down);
        lab.lead_on();
        assert_eq!(lab.live(web).len(), if waits { 1 } else { 2 }, "{dead} hosts, {seconds} s earlier");
    }
}

#[test]
fn a_host_that_returns_keeps_each_task_whose_successor_does_not_serve() {
    let (mut lab, web, first) = lab(1, |_| {});
    lab.liveness(node(&first), Liveness::Down);
    lab.lead_on();
    assert_eq!(lab.live(web).len(), 2);
    assert!(lab.state.tasks[&first.id].gets_traffic() && lab.running(web).is_empty(), "no other task could answer");
    lab.liveness(node(&first), Liveness::Ready);
    lab.lead_on();
    assert_eq!(lab.live(web), [&first]);
}

#[test]
fn a_replacement_waits_for_the_time_that_its_cause_gives() {
    const MINUTE: Duration = Duration::from_secs(60);
    type Cause = fn(&mut Lab, ServiceId, u64);
    let most_are_silent: Cause =
        |lab, _, node| [node % 3 + 1, node].into_iter().for_each(|n| lab.liveness(n, Liveness::Down));
    let cases: [(Cause, Option<u64>); 7] = [
        (|_, _, _| {}, Some(0)),
        (
            |lab, web, _| lab.update(web, |spec| spec.placement.replace_after = Some(ReplaceAfter::Silence(MINUTE))),
            Some(55),
        ),
        (|lab, web, _| lab.update(web, |spec| spec.placement.replace_after = Some(ReplaceAfter::Never)), None),
        (|lab, _, node| drop(lab.propose(Command::AnnounceRestart { node: NodeId(node) })), Some(60)),
        (most_are_silent, Some(120)),
        // One of two silent hosts returns.
        (
            |lab, _, node| {
                [node % 3 + 1, node].into_iter().for_each(|n| lab.liveness(n, Liveness::Down));
                lab.liveness(node % 3 + 1, Liveness::Ready);
            },
            Some(60),
        ),
        // Another host has just booted, as after a power cut.
        (
            |lab, _, node| [1, 2].into_iter().for_each(|id| lab.describe(node % 3 + 1, |it| it.boot_id = Some(id))),
            Some(60),
        ),
    ];
    for (nth, (cause, seconds)) in cases.into_iter().enumerate() {
        let (mut lab, web, first) = lab(1, |_| {});
        let since = lab.now;
        cause(&mut lab, web, node(&first));
        lab.liveness(node(&first), Liveness::Down);
        lab.settle_in_time();
        let next = lab.running(web).first().map(|task| task.created.since(since).as_secs());
        let is_kept = seconds.is_none() || lab.state.census().are_most_silent();
        assert_eq!((next, lab.reasons(web).len()), (seconds, usize::from(is_kept)), "case {nth}");
    }
}

#[test]
fn replace_after_also_holds_the_next_task_of_one_that_was_told_to_end() {
    let minute = ReplaceAfter::Silence(Duration::from_secs(60));
    for (after, seconds) in [(None, Some(0)), (Some(minute), Some(55)), (Some(ReplaceAfter::Never), None)] {
        let (mut lab, web, first) = lab(1, |spec| spec.placement.replace_after = after);
        lab.update(web, |spec| spec.container.image = "web:2".into());
        lab.lead_on();
        assert!(lab.state.tasks[&first.id].is_stopping());
        let since = lab.now;
        lab.liveness(node(&first), Liveness::Down);
        lab.settle_in_time();
        let next = lab.running(web).first().map(|task| task.status.since.since(since).as_secs());
        assert_eq!(next, seconds, "{after:?}");
        let waits = lab.live(web).iter().any(|task| task.status.message.contains("--replace-after never"));
        assert_eq!(waits, seconds.is_none(), "{after:?}");
        lab.liveness(node(&first), Liveness::Ready);
        lab.settle_in_time();
        assert_eq!(lab.running(web).len(), 1, "{after:?}");
    }
}

#[test]
fn a_single_writer_is_replaced_when_a_steady_clock_has_outlasted_its_lease() {
    let (mut lab, db, first) = lab(1, |spec| spec.container.mounts = vec![bind("/nfs", None)]);
    assert_eq!(first.lease, Some(Task::MIN_LEASE));
    lab.liveness(node(&first), Liveness::Down);
    lab.pass(Duration::from_secs(3_600));
    lab.settle_in_time();
    assert!(lab.live(db).len() == 1 && lab.reasons(db)[0].contains("until its lease of 15s has run out"));

    let mut leases = Leases::default();
    let confirmed = [0, 17_000, 18_000].map(|at| leases.expired(&lab.state, Timestamp(at)));
    assert_eq!(confirmed.each_ref().map(Vec::len), [0, 0, 1]);
    lab.propose(confirmed[2][0].clone()).unwrap();
    lab.settle();
    assert_eq!((lab.state.tasks[&first.id].status.state, lab.running(db).len()), (TaskState::Orphaned, 1));
}

#[test]
fn only_a_single_writer_that_may_move_has_a_lease() {
    for (replicas, change, has_lease) in [
        (2, (|_| {}) as fn(&mut ServiceSpec), false),
        (2, |spec| spec.container.args = vec!["/data/{{.Task.Slot}}".to_owned()], true),
        (1, |spec| spec.container.mounts[0].read_only = true, false),
        (1, |spec| spec.placement.replace_after = Some(ReplaceAfter::Never), false),
        (1, |spec| spec.placement.constraints = vec!["node.hostname==host-2".parse().unwrap()], false),
    ] {
        let (_, _, first) = lab(replicas, |spec| {
            spec.container.mounts = vec![bind("/nfs", None)];
            change(spec);
        });
        assert_eq!(first.lease.is_some(), has_lease, "{:?}", first.spec);
    }
}

#[test]
fn the_next_task_waits_for_the_end_of_the_last_across_scale_and_removal() {
    for is_removed in [false, true] {
        let (mut lab, mut web, first) = lab(1, |_| {});
        if is_removed {
            lab.propose(Command::RemoveService { service: web }).unwrap();
            web = lab.create("web", 1, |_| {});
        } else {
            lab.scale(web, 0);
            lab.lead_on();
            lab.scale(web, 1);
        }
        lab.lead_on();
        assert!(lab.live(web).iter().all(|task| task.node.is_none()));
        lab.report(first.id, TaskState::Shutdown);
        lab.settle();
        assert_eq!(lab.running(web).len(), 1);
    }
}

#[test]
fn an_end_by_the_host_is_no_attempt() {
    let (mut lab, web, _) = lab(1, |spec| spec.restart.max_attempts = 2);
    for state in [[TaskState::Shutdown; 3], [TaskState::Failed; 3]].concat() {
        lab.report(lab.in_slot(web, 1).id, state);
        lab.settle_in_time();
    }
    assert!(
        lab.live(web).is_empty() && lab.reasons(web)[0].starts_with("its restart policy allows no further attempt")
    );
}

#[test]
fn a_restart_of_a_daemon_lasts_until_its_host_is_ready_again() {
    let (mut lab, web, first) = lab(1, |_| {});
    lab.propose(Command::AnnounceRestart { node: first.node.unwrap() }).unwrap();
    lab.liveness(node(&first), Liveness::Down);
    lab.describe(node(&first), |_| {});
    lab.lead_on();
    assert_eq!(lab.tasks(web).len(), 1);

    lab.liveness(node(&first), Liveness::Ready);
    lab.liveness(node(&first), Liveness::Down);
    lab.lead_on();
    assert_eq!(lab.tasks(web).len(), 2, "the announcement counts only once");
}

#[test]
fn a_lease_binds_only_while_another_host_could_take_the_task_and_its_host_has_accepted_that() {
    let mut lab = Lab::new(1);
    let db = lab.create("db", 1, |spec| spec.container.mounts.push(bind("/nfs", None)));
    lab.has_path(1, "/nfs", Some(DataKind::Shared));
    lab.settle_in_time();
    let mut leases = Leases::default();
    let mut adapt = |lab: &mut Lab| {
        leases.adapt(&lab.state).into_iter().for_each(|command| drop(lab.propose(command)));
        lab.in_slot(db, 1).clone()
    };
    assert_eq!(adapt(&mut lab).lease_term, LeaseTerm::Waived);

    lab.add_node(2);
    let task = adapt(&mut lab);
    lab.scale(db, 2);
    assert!(lab.state.may_still_write(&task), "a second replica ends no writer");
    lab.scale(db, 1);
    let LeaseTerm::Offered(offer) = task.lease_term else { panic!("{task:?}") };
    for (liveness, offer, binds) in [
        (Liveness::Down, offer, false),
        (Liveness::Ready, LogIndex(offer.0 - 1), false),
        (Liveness::Ready, offer, true),
    ] {
        lab.liveness(1, liveness);
        lab.propose(Command::Orchestrate { changes: vec![TaskChange::AcceptLease { task: task.id, offer }] }).unwrap();
        assert_eq!(adapt(&mut lab).frozen_after().is_some(), binds);
    }
}
