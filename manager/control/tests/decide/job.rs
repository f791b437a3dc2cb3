use std::time::Duration;

use shoal_common::{
    NodeId, ServiceId, TaskId,
    node::{Availability, Liveness},
    service::{Job, Mode, RestartCondition, ServiceSpec},
    task::TaskState,
};
use shoal_control::{SlotState, explain, may_run_again, slot_states};
use shoal_state::Command;

use crate::lab::Lab;

fn lab(replicas: u32, max_concurrent: u32, change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId) {
    let mut lab = Lab::new(3);
    let job = lab.create("job", replicas, |spec| {
        spec.job = Some(Job { max_concurrent, schedule: None });
        spec.restart.condition = RestartCondition::OnFailure;
        change(spec);
    });
    (lab, job)
}

/// Lets all tasks run to their end, each with this result. Returns how many ran at the same time at most.
fn work(lab: &mut Lab, job: ServiceId, result: TaskState) -> usize {
    let mut most = 0;
    for _ in 0..50 {
        lab.lead_on();
        lab.agents();
        let running: Vec<_> = lab.running(job).iter().map(|t| t.id).collect();
        most = most.max(running.len());
        running.into_iter().for_each(|task| lab.report(task, result));
        lab.pass(Duration::from_secs(5));
    }
    most
}

fn ended(lab: &Lab, job: ServiceId, state: TaskState) -> usize {
    lab.tasks(job).iter().filter(|t| t.status.state == state).count()
}

#[test]
fn a_job_runs_each_task_until_it_is_complete_and_a_limited_number_at_a_time() {
    for (max_concurrent, most) in [(2, 2), (0, 5), (9, 5)] {
        let (mut lab, job) = lab(5, max_concurrent, |_| {});
        assert_eq!(work(&mut lab, job, TaskState::Complete), most);
        assert_eq!((ended(&lab, job, TaskState::Complete), lab.tasks(job).len()), (5, 5));
        assert_eq!(lab.decide(), Default::default(), "and never again");
    }
}

#[test]
fn a_failed_task_of_a_job_is_repeated_as_its_policy_says() {
    for attempts in [0, 2] {
        let (mut lab, job) = lab(1, 1, |spec| spec.restart.max_attempts = attempts);
        work(&mut lab, job, TaskState::Failed);
        assert_eq!(ended(&lab, job, TaskState::Failed) == 3, attempts == 2);
        work(&mut lab, job, TaskState::Complete);
        assert_eq!(ended(&lab, job, TaskState::Complete), usize::from(attempts == 0));
    }
}

#[test]
fn a_job_runs_again_only_if_its_tasks_would_differ_or_if_forced() {
    let (mut lab, job) = lab(3, 2, |_| {});
    work(&mut lab, job, TaskState::Complete);
    let runs = |lab: &Lab| ended(lab, job, TaskState::Complete);
    lab.update(job, |_| {});
    lab.update(job, |spec| drop(spec.labels.insert("a".to_owned(), "b".to_owned())));
    work(&mut lab, job, TaskState::Complete);
    assert_eq!(runs(&lab), 3);
    lab.update(job, |spec| spec.container.image.push('x'));
    assert_eq!(work(&mut lab, job, TaskState::Complete), 2);
    assert_eq!(runs(&lab), 6, "the earlier runs are on record");
    lab.update(job, |spec| spec.forced += 1);
    work(&mut lab, job, TaskState::Complete);
    assert_eq!(runs(&lab), 9);
    lab.scale(job, 4);
    work(&mut lab, job, TaskState::Complete);
    assert_eq!(runs(&lab), 10, "only the new one");
}

#[test]
fn a_change_ends_the_run_before_the_next_one_starts() {
    let (mut lab, job) = lab(4, 2, |_| {});
    lab.settle();
    lab.update(job, |spec| spec.container.image.push('x'));
    lab.lead_on();
    assert_eq!((lab.live(job).len(), lab.tasks(job).len()), (0, 2));
    assert_eq!(work(&mut lab, job, TaskState::Complete), 2);
    assert_eq!(ended(&lab, job, TaskState::Complete), 4);
}

#[test]
fn a_global_job_runs_once_on_every_node_also_on_later_ones() {
    let (mut lab, job) = lab(0, 0, |spec| spec.mode = Mode::Global);
    assert_eq!(work(&mut lab, job, TaskState::Complete), 3);
    lab.add_node(4);
    lab.ready();
    assert_eq!(work(&mut lab, job, TaskState::Complete), 1);
    assert_eq!(ended(&lab, job, TaskState::Complete), 4);
}

#[test]
fn a_job_with_a_schedule_runs_only_when_it_is_due_or_its_user_says_so() {
    let schedule = Some("0 3 * * *".to_owned());
    let (mut lab, job) = lab(2, 0, |spec| spec.job = Some(Job { max_concurrent: 0, schedule }));
    let complete = |lab: &Lab| ended(lab, job, TaskState::Complete);
    work(&mut lab, job, TaskState::Complete);
    assert_eq!(lab.tasks(job).len(), 0, "it is not due yet");
    let run = |lab: &mut Lab| lab.propose(Command::RunJob { service: job, due: lab.now }).unwrap();
    run(&mut lab);
    work(&mut lab, job, TaskState::Complete);
    assert_eq!(complete(&lab), 2);

    run(&mut lab);
    lab.settle();
    lab.update(job, |spec| spec.container.image = "busybox:2".to_owned());
    let task = lab.running(job)[0].id;
    lab.report(task, TaskState::Failed);
    work(&mut lab, job, TaskState::Complete);
    assert_eq!(complete(&lab), 4, "a run ends as it began, whatever changes meanwhile");
    assert!(lab.tasks(job).iter().all(|task| task.spec.container.image == "busybox"));
    lab.update(job, |spec| spec.forced += 1);
    work(&mut lab, job, TaskState::Complete);
    assert_eq!(complete(&lab), 6);
    assert_eq!(lab.tasks(job).iter().filter(|task| task.spec.container.image == "busybox:2").count(), 2);
}

#[test]
fn a_run_is_not_over_between_two_of_its_tasks() {
    let (mut lab, job) = lab(3, 1, |spec| spec.job.as_mut().unwrap().schedule = Some("* * * * *".to_owned()));
    let is_over = |lab: &Lab| shoal_control::run_is_over(lab.service(job), &lab.state, lab.now);
    assert!(is_over(&lab), "none has begun");
    for _ in 0..2 {
        lab.propose(Command::RunJob { service: job, due: lab.now }).unwrap();
        for slot in 1..=3 {
            assert!(!is_over(&lab), "before slot {slot}");
            lab.settle();
            lab.report(lab.in_slot(job, slot).id, TaskState::Complete);
        }
        assert!(is_over(&lab));
    }
}

#[test]
fn a_slot_or_a_host_that_is_added_between_two_runs_waits_for_the_next() {
    for is_global in [false, true] {
        let (mut lab, job) = lab(2, 0, |spec| {
            spec.job.as_mut().unwrap().schedule = Some("0 3 * * *".to_owned());
            spec.mode = if is_global { shoal_common::service::Mode::Global } else { spec.mode };
        });
        let run = |lab: &mut Lab| {
            let before = ended(lab, job, TaskState::Complete);
            lab.propose(Command::RunJob { service: job, due: lab.now }).unwrap();
            work(lab, job, TaskState::Complete);
            ended(lab, job, TaskState::Complete) - before
        };
        let first = run(&mut lab);
        if is_global {
            lab.add_node(9);
            lab.ready();
        } else {
            lab.scale(job, 3);
        }
        lab.settle();
        assert_eq!(lab.tasks(job).len(), first);
        assert_eq!(run(&mut lab), first + 1);
    }
}

/// A job without restarts, with its task that runs, and the host of that task.
fn migration(mode: Mode, schedule: Option<&str>) -> (Lab, ServiceId, TaskId, u64) {
    let (mut lab, job) = lab(1, 0, |spec| {
        (spec.mode, spec.restart.condition) = (mode, RestartCondition::None);
        spec.job.as_mut().unwrap().schedule = schedule.map(str::to_owned);
    });
    if schedule.is_some() {
        lab.propose(Command::RunJob { service: job, due: lab.now }).unwrap();
    }
    lab.settle();
    let task = *lab.running(job).last().unwrap();
    let (id, host) = (task.id, task.node.unwrap().0);
    (lab, job, id, host)
}

fn ids(lab: &Lab, job: ServiceId) -> Vec<TaskId> {
    lab.tasks(job).iter().filter(|task| task.node.is_some()).map(|task| task.id).collect()
}

const ONE: Mode = Mode::Replicated { replicas: 1 };

#[test]
fn a_job_without_restarts_finishes_on_a_host_that_is_drained_or_silent_for_a_while() {
    for (mode, is_drain) in [(ONE, true), (ONE, false), (Mode::Global, true), (Mode::Global, false)] {
        let (mut lab, job, task, host) = migration(mode, None);
        let before = ids(&lab, job);
        if is_drain {
            assert_eq!(lab.drain(host, false), []);
        } else {
            lab.liveness(host, Liveness::Down);
        }
        lab.settle_in_time();
        assert!(lab.state.tasks[&task].is_live() && lab.reasons(job).len() == 1, "{:?}", lab.reasons(job));
        lab.liveness(host, Liveness::Ready);
        lab.report(task, TaskState::Complete);
        lab.availability(host, Availability::Active);
        lab.settle_in_time();
        assert_eq!((ids(&lab, job), ended(&lab, job, TaskState::Complete)), (before, 1), "{mode:?} {is_drain}");
    }
}

#[test]
fn a_job_without_restarts_fails_with_a_forced_drain_or_a_lost_host_until_a_user_runs_it_again() {
    for is_drain in [true, false] {
        let (mut lab, job, task, host) = migration(ONE, None);
        if is_drain {
            assert_eq!(lab.drain(host, true), [task]);
        } else {
            lab.liveness(host, Liveness::Down);
            lab.propose(Command::LeaveCluster { node: NodeId(host) }).unwrap();
        }
        lab.settle_in_time();
        let (service, state) = (lab.service(job), &lab.state);
        let states = slot_states(service, state, &explain(service, state, lab.now));
        assert_eq!((ids(&lab, job), states), (vec![task], [(task, SlotState::Ended)].into()), "{is_drain}");
        lab.update(job, |spec| spec.forced += 1);
        lab.settle_in_time();
        assert_eq!(lab.running(job).len(), 1);
    }
}

#[test]
fn a_retry_that_waits_for_a_host_ends_with_the_restart_policy() {
    let (mut lab, job) = lab(1, 0, |_| {});
    lab.settle();
    (1..=3).for_each(|host| drop(lab.drain(host, true)));
    lab.settle_in_time();
    assert!(lab.live(job)[0].node.is_none());
    let before = ids(&lab, job);
    lab.update(job, |spec| spec.restart.condition = RestartCondition::None);
    lab.availability(1, Availability::Active);
    lab.settle_in_time();
    assert_eq!((ids(&lab, job), lab.live(job).len()), (before, 0));
}

#[test]
fn a_scheduled_run_on_a_silent_host_does_not_block_the_next() {
    let (mut lab, job, task, host) = migration(ONE, Some("* * * * *"));
    assert!(!may_run_again(lab.service(job), &lab.state, lab.now));
    lab.liveness(host, Liveness::Down);
    lab.settle();
    assert!(!may_run_again(lab.service(job), &lab.state, lab.now), "its daemon may be restarting");
    lab.pass(Duration::from_secs(60));
    assert!(ids(&lab, job) == [task] && may_run_again(lab.service(job), &lab.state, lab.now));
    lab.propose(Command::RunJob { service: job, due: lab.now }).unwrap();
    lab.settle_in_time();
    assert!(lab.running(job).iter().any(|it| it.id != task));
}

#[test]
fn a_drain_stops_the_database_only_after_its_migration() {
    let mut lab = Lab::new(1);
    let network = lab.network("back", "10.1.0.0/24");
    let db = lab.create("db", 1, |spec| {
        (spec.networks, spec.container.mounts) = (vec![network.clone()], vec![crate::data::mount("rows")]);
    });
    let job = lab.create("job", 1, |spec| {
        (spec.networks, spec.job, spec.restart.condition) =
            (vec![network], Some(Job::default()), RestartCondition::None);
    });
    lab.settle();
    lab.drain(1, false);
    lab.settle_in_time();
    assert_eq!((lab.running(db).len(), lab.running(job).len()), (1, 1));
    lab.report(lab.running(job)[0].id, TaskState::Complete);
    lab.settle_in_time();
    assert_eq!(lab.running(db).len(), 0);
}

/// A migration that no service waits for, with its task and the host of that task.
fn lone_run() -> (Lab, ServiceId, TaskId, u64) {
    let mut lab = Lab::new(3);
    let service = lab.create("migrate", 1, |spec| spec.restart.condition = RestartCondition::None);
    lab.settle_in_time();
    let task = lab.running(service)[0];
    let (id, host) = (task.id, task.node.unwrap().0);
    (lab, service, id, host)
}

#[test]
fn a_single_task_without_restarts_is_not_repeated_by_a_drain_or_a_lost_host() {
    for is_drain in [true, false] {
        let (mut lab, service, task, host) = lone_run();
        if is_drain {
            assert_eq!(lab.drain(host, false), []);
        } else {
            lab.liveness(host, Liveness::Down);
        }
        lab.settle_in_time();
        assert!(ids(&lab, service) == [task] && lab.state.tasks[&task].is_live(), "{is_drain}");
        if is_drain {
            assert_eq!(lab.drain(host, true), [task]);
            lab.settle_in_time();
            lab.availability(host, Availability::Active);
        } else {
            lab.propose(Command::LeaveCluster { node: NodeId(host) }).unwrap();
        }
        lab.settle_in_time();
        let (found, state) = (lab.service(service), &lab.state);
        let states = slot_states(found, state, &explain(found, state, lab.now));
        assert_eq!((ids(&lab, service), states), (vec![task], [(task, SlotState::Ended)].into()), "{is_drain}");
        lab.update(service, |spec| spec.forced += 1);
        lab.settle_in_time();
        assert_eq!(lab.running(service).len(), 1);
    }
}

#[test]
fn a_single_task_without_restarts_is_updated_and_rolled_back() {
    let (mut lab, worker, ..) = lone_run();
    let image = |lab: &Lab| lab.running(worker)[0].spec.container.image.clone();
    let first = image(&lab);
    lab.update(worker, |spec| spec.container.image = "next".to_owned());
    lab.settle_in_time();
    assert_eq!(image(&lab), "next");
    lab.roll_back(worker);
    lab.settle_in_time();
    assert_eq!(image(&lab), first);
}
