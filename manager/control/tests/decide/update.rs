use std::time::Duration;

use shoal_common::{
    ServiceId, TaskId,
    node::Availability,
    service::{FailureAction, RestartCondition, ServiceSpec, UpdateOrder, UpdatePolicy, UpdateState as U},
    task::TaskState,
};

use crate::lab::{Lab, mib};

fn lab(replicas: u32, parallelism: u32, delay: Duration) -> (Lab, ServiceId) {
    let mut lab = Lab::new(3);
    let web = lab.create("web", replicas, |spec| {
        spec.update = UpdatePolicy { parallelism, delay, monitor: Duration::ZERO, ..UpdatePolicy::default() };
    });
    lab.settle();
    (lab, web)
}

fn new_image(lab: &mut Lab, web: ServiceId) {
    lab.update(web, |spec| spec.container.image.push('x'));
}

fn updated(lab: &Lab, web: ServiceId) -> usize {
    let version = lab.service(web).spec_version;
    lab.running(web).iter().filter(|task| task.spec_version == version).count()
}

#[test]
fn an_update_goes_batch_by_batch_and_stops_before_it_starts() {
    let (mut lab, web) = lab(5, 2, Duration::ZERO);
    new_image(&mut lab, web);
    lab.lead_on();
    assert_eq!((lab.running(web).len(), lab.live(web).len()), (3, 3), "two stop; nothing is created beside them");
    lab.agents();
    lab.lead_on();
    assert_eq!((lab.running(web).len(), lab.live(web).len()), (3, 5), "they have stopped: two start");
    assert!(!lab.lead(), "and no more, until they run");
    lab.agents();
    lab.lead_on();
    assert_eq!((updated(&lab, web), lab.running(web).len()), (2, 3));
    lab.settle();
    assert_eq!(updated(&lab, web), 5);
}

#[test]
fn the_next_batch_waits_for_the_delay() {
    let (mut lab, web) = lab(2, 1, Duration::from_secs(10));
    new_image(&mut lab, web);
    lab.settle();
    assert_eq!(updated(&lab, web), 1);
    assert_eq!(lab.decide().wake_at, Some(lab.now + Duration::from_secs(10)));
    lab.pass(Duration::from_millis(9_999));
    lab.settle();
    assert_eq!(updated(&lab, web), 1);
    lab.pass(Duration::from_millis(1));
    lab.settle();
    assert_eq!(updated(&lab, web), 2);
    assert_eq!(lab.decide().wake_at, None);
}

#[test]
fn parallelism_0_updates_all_at_once() {
    let (mut lab, web) = lab(5, 0, Duration::from_secs(10));
    new_image(&mut lab, web);
    lab.lead_on();
    assert!(lab.running(web).is_empty());
    lab.settle();
    assert_eq!(updated(&lab, web), 5);
}

#[test]
fn a_slot_returns_to_its_last_good_version_and_keeps_it_while_the_update_is_paused() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let (mut lab, web) = with(|spec| spec.update.order = order);
        new_image(&mut lab, web);
        fail_after(&mut lab, web, 1);
        lab.availability(2, Availability::Drain);
        lab.liveness(3, shoal_common::node::Liveness::Down);
        lab.scale(web, 5);
        lab.settle_in_time();
        assert_eq!((lab.running(web).len(), updated(&lab, web), lab.update_status(web).0), (5, 0, U::Paused));
    }
}

#[test]
fn a_slot_keeps_a_version_that_it_has_proven_although_another_slot_fails() {
    let (mut lab, web) = with(|_| {});
    new_image(&mut lab, web);
    lab.settle();
    lab.pass(Duration::from_secs(5));
    lab.settle();
    for slot in [2, 1] {
        lab.report(lab.in_slot(web, slot).id, TaskState::Failed);
        lab.settle_in_time();
    }
    assert_eq!([1, 2].map(|slot| lab.in_slot(web, slot).spec.container.image.as_str()), ["busyboxx", "busybox"]);
}

#[test]
fn a_paused_update_says_why_and_waits_for_the_user() {
    let (mut lab, web) = lab(3, 1, Duration::ZERO);
    new_image(&mut lab, web);
    assert_eq!(lab.update_status(web), (U::Updating, ""));
    let version = lab.service(web).spec_version;
    lab.lead_on();
    lab.agents();
    lab.lead_on();
    let first = lab.live(web).into_iter().find(|t| t.spec_version == version).unwrap().id;
    lab.report(first, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!(lab.running(web).len(), 3);
    assert_eq!((updated(&lab, web), lab.update_status(web)), (0, (U::Paused, "web.1 did not start: exit code 1")));
    lab.scale(web, 4);
    lab.settle_in_time();
    assert_eq!((updated(&lab, web), lab.update_status(web).0), (0, U::Paused));
    lab.update(web, |_| {});
    lab.settle_in_time();
    assert_eq!((updated(&lab, web), lab.update_status(web)), (4, (U::Completed, "")));
}

#[test]
fn scaling_does_not_touch_tasks_that_run() {
    let (mut lab, web) = lab(3, 1, Duration::ZERO);
    let before: Vec<_> = lab.running(web).iter().map(|t| t.id).collect();
    lab.scale(web, 5);
    lab.settle();
    let after: Vec<_> = lab.running(web).iter().map(|t| t.id).collect();
    assert_eq!(after[..3], before);
    assert_eq!(after.len(), 5);
}

#[test]
fn a_slot_that_fits_nowhere_uses_the_budget_up_only_if_it_has_an_identity() {
    for (arg, parallelism, state, new) in
        [("{{.Task.Slot}}", 1, U::Paused, 0), ("{{.Task.Slot}}", 2, U::Completed, 2), ("", 1, U::Completed, 2)]
    {
        let mut lab = Lab::new(1);
        let web = lab.create("web", 3, |spec| {
            (spec.placement.max_replicas_per_node, spec.update.parallelism) = (2, parallelism);
            spec.container.env = [("MEMBER".to_owned(), arg.to_owned())].into();
        });
        lab.settle();
        new_image(&mut lab, web);
        lab.settle();
        assert_eq!(lab.reasons(web).iter().any(|why| why.contains("web.3 does not serve")), new == 0);
        lab.settle_in_time();
        assert_eq!((lab.update_status(web).0, updated(&lab, web), lab.running(web).len()), (state, new, 2));
    }
}

#[test]
fn an_update_that_fits_nowhere_stops_no_task() {
    let (mut lab, web) = lab(4, 1, Duration::ZERO);
    lab.update(web, |spec| spec.resources.reservations = mib(100_000));
    lab.settle();
    lab.report(lab.in_slot(web, 1).id, TaskState::Failed);
    lab.settle();
    assert_eq!(lab.running(web).len(), 4, "a slot that needs a task gets the last good version");
    lab.settle_in_time();
    let (state, why) = lab.update_status(web);
    assert_eq!((state, lab.running(web).len()), (U::Paused, 4));
    assert!(
        why.starts_with("no progress for 600s: web.1: ") && why.contains("too little memory (needs 97.6 GiB"),
        "{why}"
    );
    lab.update(web, |spec| spec.resources.reservations = mib(1));
    lab.settle_in_time();
    assert_eq!(updated(&lab, web), 4);
}

#[test]
fn an_update_and_a_drain_share_one_budget() {
    let (mut lab, web) = lab(3, 1, Duration::ZERO);
    new_image(&mut lab, web);
    lab.availability(3, Availability::Drain);
    while lab.lead_on() > 0 || lab.agents() {
        assert!(lab.running(web).len() >= 2);
    }
    assert_eq!(updated(&lab, web), 3);
}

/// Agents start new tasks, which fail after `seconds`; the time goes on for a minute. Returns the lowest number of running
/// tasks.
fn fail_after(lab: &mut Lab, web: ServiceId, seconds: u64) -> usize {
    let bad = lab.service(web).spec_version;
    let mut least = usize::MAX;
    for _ in 0..60 {
        lab.lead_on();
        lab.agents();
        lab.lead_on();
        let now = lab.now;
        let due = |t: &&&shoal_state::Task| t.started.is_some_and(|at| now.since(at).as_secs() >= seconds);
        let due: Vec<TaskId> =
            lab.running(web).iter().filter(|t| t.spec_version == bad).filter(due).map(|t| t.id).collect();
        due.into_iter().for_each(|task| lab.report(task, TaskState::Failed));
        least = least.min(lab.running(web).len());
        lab.pass(Duration::from_secs(1));
    }
    least
}

fn with(change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId) {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 4, change);
    lab.settle_in_time();
    (lab, web)
}

#[test]
fn tasks_that_fail_within_the_monitor_time_take_no_more_than_one_batch_down() {
    for (seconds, parallelism, state) in [(0, 1, U::Paused), (2, 1, U::Paused), (4, 2, U::Paused), (7, 0, U::Completed)]
    {
        let (mut lab, web) = with(|spec| spec.update.parallelism = parallelism);
        new_image(&mut lab, web);
        let least = fail_after(&mut lab, web, seconds);
        assert_eq!(lab.update_status(web).0, state, "after {seconds} s");
        assert!(state == U::Completed || least == 4 - parallelism as usize, "{least} after {seconds} s");
    }
}

#[test]
fn a_failed_update_is_rolled_back_and_healthy_tasks_stay() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let (mut lab, web) = with(|spec| {
            spec.update.failure_action = FailureAction::Rollback;
            spec.update.order = order;
        });
        let before: Vec<TaskId> = lab.running(web).iter().map(|t| t.id).collect();
        new_image(&mut lab, web);
        let least = fail_after(&mut lab, web, 2);
        lab.settle_in_time();
        let (state, why) = lab.update_status(web);
        assert_eq!((state, why), (U::RollbackCompleted, "web.1 failed 2s after its start: exit code 1"));
        assert_eq!(lab.service(web).spec.container.image, "busybox");
        let after: Vec<TaskId> = lab.running(web).iter().map(|t| t.id).collect();
        let kept = before.iter().filter(|id| after.contains(id)).count();
        let lost = usize::from(order == UpdateOrder::StopFirst);
        assert_eq!((after.len(), kept, least), (4, 4 - lost, 4 - lost), "{order}");
    }
}

#[test]
fn a_rollback_is_complete_only_when_its_tasks_run_and_its_cause_is_known_after_an_upgrade() {
    let mut lab = Lab::new(1);
    let web = lab.create("web", 1, |spec| spec.update.failure_action = FailureAction::Rollback);
    lab.settle_in_time();
    new_image(&mut lab, web);
    let bad = lab.service(web).spec_version;
    for _ in 0..20 {
        lab.lead_on();
        if lab.update_status(web).0 == U::RollbackCompleted {
            break;
        }
        let new = lab.state.tasks_of_service(web).find(|t| t.is_live() && t.spec_version == bad).map(|t| t.id);
        new.into_iter().for_each(|task| lab.report(task, TaskState::Failed));
        if new.is_none() {
            lab.agents();
        }
        lab.pass(Duration::from_secs(1));
    }
    assert_eq!((lab.update_status(web).0, lab.running(web).len()), (U::RollbackCompleted, 1));

    lab.state.level = shoal_common::Level(4);
    let mut service = lab.service(web).clone();
    std::sync::Arc::make_mut(&mut service.earlier[0]).has_failed = false;
    lab.state.services.insert(web, service);
    lab.lead_on();
    assert!(lab.service(web).earlier[0].has_failed);
}

#[test]
fn a_rollback_is_never_rolled_back() {
    let (mut lab, web) = with(|spec| spec.update.failure_action = FailureAction::Rollback);
    new_image(&mut lab, web);
    lab.settle_in_time();
    assert_eq!(updated(&lab, web), 4);
    lab.roll_back(web);
    assert_eq!(lab.update_status(web).0, U::RollbackStarted);
    fail_after(&mut lab, web, 1);
    assert_eq!(lab.update_status(web).0, U::RollbackPaused);
    assert_eq!((lab.running(web).len(), updated(&lab, web)), (4, 0));
}

#[test]
fn a_forced_update_that_fails_has_no_version_to_go_back_to() {
    let (mut lab, web) = with(|spec| spec.update.failure_action = FailureAction::Rollback);
    new_image(&mut lab, web);
    lab.settle_in_time();
    lab.update(web, |spec| spec.forced += 1);
    fail_after(&mut lab, web, 1);
    let (state, why) = lab.update_status(web);
    assert!(state == U::Paused && why.ends_with("there is no earlier version to go back to"), "{state} {why}");
}

#[test]
fn start_first_never_has_fewer_running_tasks() {
    let (mut lab, web) = with(|spec| spec.update.order = UpdateOrder::StartFirst);
    new_image(&mut lab, web);
    let mut most = 0;
    for _ in 0..100 {
        lab.lead();
        lab.agents();
        let running = lab.running(web).len();
        assert!(running >= 4, "{running}");
        most = most.max(running);
        lab.pass(Duration::from_secs(1));
    }
    assert_eq!((updated(&lab, web), most, lab.update_status(web)), (4, 5, (U::Completed, "")));
    let nodes: std::collections::BTreeSet<_> = lab.running(web).iter().map(|t| t.node).collect();
    assert_eq!(nodes.len(), 3, "they are as spread out as before");
}

#[test]
fn a_tolerated_failure_does_not_stop_an_update() {
    for (ratio, action, state) in [
        ("0.25", FailureAction::Pause, U::Completed),
        ("0.2", FailureAction::Pause, U::Paused),
        ("0", FailureAction::Continue, U::Completed),
    ] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let (mut lab, web) = with(|spec| {
                spec.update.max_failure_ratio = ratio.parse().unwrap();
                (spec.update.failure_action, spec.update.order) = (action, order);
                spec.restart.condition = RestartCondition::Any;
            });
            new_image(&mut lab, web);
            let bad = lab.service(web).spec_version;
            let first = loop {
                lab.lead_on();
                if let Some(task) = lab.live(web).iter().find(|t| t.spec_version == bad) {
                    break task.id;
                }
                lab.agents();
            };
            lab.report(first, TaskState::Rejected);
            lab.settle_in_time();
            assert_eq!(lab.update_status(web), (state, "web.1 did not start: rejected"), "{ratio} {action} {order}");
            let all = if state == U::Completed { 4 } else { 0 };
            assert_eq!((lab.running(web).len(), updated(&lab, web)), (4, all), "{ratio} {action} {order}");
        }
    }
}

#[test]
fn a_check_that_can_only_fail_later_lengthens_the_watch() {
    let (mut lab, web) = with(|spec| {
        spec.container.health.interval = Some(Duration::from_secs(4));
        spec.container.health.retries = Some(3);
        spec.container.health.start_period = Some(Duration::from_secs(2));
    });
    new_image(&mut lab, web);
    let version = lab.service(web).spec_version;
    for _ in 0..60 {
        lab.settle();
        lab.pass(Duration::from_secs(1));
        let last =
            lab.running(web).iter().filter(|t| t.spec_version == version).max_by_key(|t| t.started).map(|t| t.id);
        if updated(&lab, web) == 4
            && let Some(last) = last
            && lab.update_status(web).0 == U::Updating
            && lab.now.since(lab.state.tasks[&last].started.unwrap()).as_secs() == 11
        {
            lab.report(last, TaskState::Unhealthy);
        }
    }
    assert_eq!(lab.update_status(web), (U::Paused, "web.4 failed 11s after its start: unhealthy"));
}

#[test]
fn start_first_is_refused_where_no_capacity_is_left() {
    let lab = Lab::new(3);
    let refused = |replicas, most, order| {
        let mut spec = crate::lab::spec("web", replicas);
        (spec.placement.max_replicas_per_node, spec.update.order) = (most, order);
        shoal_control::check_spare_capacity(&lab.state, &spec).err().map(|e| e.to_string())
    };
    let (stop, start) = (UpdateOrder::StopFirst, UpdateOrder::StartFirst);
    for (replicas, most, order) in [(3, 1, stop), (2, 1, start), (50, 0, start), (5, 2, start)] {
        assert_eq!(refused(replicas, most, order), None);
    }
    let why = refused(3, 1, start).unwrap();
    assert!(why.contains("3 hosts with at most 1 tasks each have no capacity for a new task"), "{why}");
}
