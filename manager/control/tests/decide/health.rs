//! Tasks that fail their health checks after they have served.

use std::time::Duration;

use shoal_common::{
    ServiceId, TaskId,
    service::{Mode, RestartCondition, ServiceSpec},
    task::TaskState,
};
use shoal_state::assignment;

use crate::lab::Lab;

/// A service with three tasks, all of which have just become unhealthy.
fn all_unhealthy(change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId, Vec<TaskId>) {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 3, change);
    lab.settle_in_time();
    let tasks = Vec::from_iter(lab.live(web).iter().map(|task| task.id));
    tasks.iter().for_each(|task| lab.report(*task, TaskState::Unhealthy));
    (lab, web, tasks)
}

/// Hosts stop the tasks that may not recover. New tasks get to `outcome`. Returns the most slots that were without a
/// started task at once.
fn live(lab: &mut Lab, web: ServiceId, seconds: u32, outcome: TaskState) -> usize {
    let mut most = 0;
    for _ in 0..seconds {
        lab.lead_on();
        for task in Vec::from_iter(lab.live(web).into_iter().cloned()) {
            match task.status.state {
                TaskState::Unhealthy if !task.may_recover => lab.report(task.id, TaskState::Failed),
                TaskState::Assigned => lab.report(task.id, outcome),
                _ => {}
            }
        }
        most = most.max(3 - lab.live(web).iter().filter(|task| task.started.is_some()).count());
        lab.pass(Duration::from_secs(1));
    }
    most
}

#[test]
fn replicas_that_fail_for_a_common_cause_serve_again_when_it_ends() {
    type Change = fn(&mut ServiceSpec);
    let cases: [(Change, u32); 3] =
        [(|_| {}, 100), (|spec| spec.mode = Mode::Global, 100), (|spec| spec.restart.max_attempts = 3, 1000)];
    for (change, seconds) in cases {
        let (mut lab, web, mut tasks) = all_unhealthy(change);
        assert_eq!(live(&mut lab, web, seconds, TaskState::Unhealthy), 1);
        assert!(lab.tasks(web).iter().all(|task| !task.gets_traffic()));
        tasks.retain(|task| lab.state.tasks.contains_key(task));
        tasks.iter().for_each(|task| lab.report(*task, TaskState::Running));
        assert_eq!(tasks.iter().filter(|id| lab.state.tasks[*id].gets_traffic()).count(), 2);
    }
}

#[test]
fn replicas_that_need_a_restart_get_it_one_at_a_time() {
    let (mut lab, web, tasks) = all_unhealthy(|_| {});
    assert_eq!(live(&mut lab, web, 30, TaskState::Running), 1);
    assert_eq!(lab.running(web).iter().filter(|task| !tasks.contains(&task.id)).count(), 3);
}

#[test]
fn a_slot_that_does_not_come_back_holds_the_others_up_only_for_a_while() {
    let (mut lab, web, _) = all_unhealthy(|_| {});
    assert_eq!(live(&mut lab, web, 130, TaskState::Unhealthy), 2);
}

#[test]
fn a_release_replaces_unhealthy_replicas_without_waiting() {
    let (mut lab, web, _) = all_unhealthy(|_| {});
    lab.update(web, |spec| spec.container.image = "mended".to_owned());
    live(&mut lab, web, 1, TaskState::Running);
    lab.settle_in_time();
    assert_eq!(lab.running(web).iter().filter(|task| task.spec.container.image == "mended").count(), 3);
}

#[test]
fn a_slot_that_was_given_up_earlier_keeps_no_other_from_its_restart() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 2, |spec| spec.restart.max_attempts = 1);
    for _ in 0..2 {
        lab.settle_in_time();
        lab.report(lab.in_slot(web, 1).id, TaskState::Failed);
    }
    live(&mut lab, web, 10, TaskState::Running);
    let last = lab.in_slot(web, 2).id;
    lab.report(last, TaskState::Unhealthy);
    live(&mut lab, web, 10, TaskState::Running);
    assert!(matches!(lab.running(web)[..], [task] if task.id != last));
}

#[test]
fn under_up_an_unhealthy_task_is_ended_only_on_request_and_if_another_may_follow() {
    use RestartCondition::{Any, None};
    for (is_of_up, label, condition, stays) in [
        (true, "false", Any, true),
        (true, "true", Any, false),
        (true, "true", None, true),
        (false, "false", None, false),
    ] {
        let (mut lab, web, tasks) = all_unhealthy(|spec| {
            (spec.update.waits_for_health, spec.restart.condition) = (is_of_up, condition);
            spec.labels.insert("shoal.replace-unhealthy".to_owned(), label.to_owned());
        });
        live(&mut lab, web, 5, TaskState::Running);
        assert_eq!(Vec::from_iter(lab.live(web).iter().map(|task| task.id)) == tasks, stays, "{label} {condition:?}");
    }
}

#[test]
fn under_up_clients_reach_unhealthy_tasks_only_while_there_is_no_healthy_one() {
    for is_of_up in [true, false] {
        let mut lab = Lab::new(1);
        let blue = lab.network("blue", "10.0.1.0/24");
        let db =
            lab.create("db", 2, |spec| (spec.update.waits_for_health, spec.networks) = (is_of_up, vec![blue.clone()]));
        lab.lead_on();
        let tasks = [1, 2].map(|slot| lab.in_slot(db, slot).clone());
        for (at, state, expected) in [
            (0, TaskState::Starting, [is_of_up, false]),
            (1, TaskState::Starting, [is_of_up; 2]),
            (1, TaskState::Running, [false, true]),
            (1, TaskState::Unhealthy, [is_of_up; 2]),
            (0, TaskState::Running, [true, false]),
        ] {
            lab.report(tasks[at].id, state);
            let rows = &assignment(&lab.state, tasks[0].node.unwrap()).unwrap().endpoints[&blue.network];
            assert_eq!(tasks.each_ref().map(|task| rows[&task.id].serving), expected, "{at} {state:?}");
        }
    }
}

#[test]
fn a_task_that_runs_on_unhealthy_blocks_no_drain() {
    let (mut lab, web, tasks) = all_unhealthy(|spec| spec.update.waits_for_health = true);
    let is_blocked = |lab: &Lab| {
        shoal_control::explain(lab.service(web), &lab.state, lab.now).get(&tasks[0]).is_some_and(|it| it.is_blocked)
    };
    assert!(is_blocked(&lab));
    lab.availability(lab.state.tasks[&tasks[0]].node.unwrap().0, shoal_common::node::Availability::Drain);
    assert!(!is_blocked(&lab));
    lab.lead_on();
    assert!(!is_blocked(&lab));
}
