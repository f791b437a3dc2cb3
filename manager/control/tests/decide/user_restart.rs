//! A user's restart of one task.

use std::time::Duration;

use shoal_common::{
    service::{Job, Mode, RestartCondition},
    task::TaskState,
};
use shoal_state::{Command, TaskReport};

use crate::lab::Lab;

#[test]
fn a_restarted_task_is_not_replaced_and_serves_only_when_its_new_process_runs() {
    let mut lab = Lab::new(2);
    let web = lab.create("web", 2, |_| {});
    lab.settle_in_time();
    let before = lab.in_slot(web, 1).clone();
    let (node, task) = (before.node.unwrap(), before.id);
    lab.propose(Command::RestartTask { task, grace: None }).unwrap();
    // These reports are about the earlier process.
    lab.report(task, TaskState::Running);
    lab.report(task, TaskState::Failed);
    lab.pass(Duration::from_secs(60));
    lab.lead_on();
    assert_eq!((lab.tasks(web).len(), lab.running(web).len()), (2, 1));

    let (state, start) = (TaskState::Running, lab.in_slot(web, 1).start.number);
    let reports = vec![TaskReport { node, task, state, message: String::new(), exit_code: None, start }];
    lab.propose(Command::ReportStatus { reports }).unwrap();
    let after = lab.in_slot(web, 1);
    assert!(after.is_serving());
    assert_eq!((after.id, &after.endpoints), (task, &before.endpoints));
}

#[test]
fn a_slot_that_has_ended_gets_a_new_task_and_the_others_keep_theirs() {
    let mut lab = Lab::new(2);
    let web = lab.create("web", 2, |spec| spec.restart.condition = RestartCondition::None);
    lab.settle_in_time();
    let (task, other) = (lab.in_slot(web, 1).id, lab.in_slot(web, 2).id);
    lab.report(task, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!(lab.running(web).len(), 1);
    lab.propose(Command::RestartTask { task, grace: None }).unwrap();
    lab.settle_in_time();
    assert_eq!((lab.running(web).len(), lab.in_slot(web, 2).id), (2, other));
}

/// These are the steps of `compose stop` and `compose start`.
#[test]
fn a_stopped_global_job_runs_again_only_where_it_was_interrupted() {
    let mut lab = Lab::new(2);
    let job = lab.create("job", 0, |spec| {
        (spec.mode, spec.job) = (Mode::Global, Some(Job { max_concurrent: 0, schedule: None }));
        spec.restart.condition = RestartCondition::None;
    });
    lab.settle();
    let (done, interrupted) = (lab.live(job)[0].id, lab.live(job)[1].clone());
    lab.report(done, TaskState::Complete);
    lab.update(job, |spec| spec.stop());
    lab.settle();
    lab.propose(Command::RestartTask { task: interrupted.id, grace: None }).unwrap();
    lab.update(job, |spec| spec.start());
    lab.settle();
    assert_eq!(Vec::from_iter(lab.live(job).iter().map(|task| task.slot)), [interrupted.slot]);
}

#[test]
fn a_restarted_task_that_stays_unhealthy_runs_on_as_before() {
    let mut lab = Lab::new(1);
    let web = lab.create("web", 1, |spec| spec.update.waits_for_health = true);
    lab.settle_in_time();
    let (node, task) = (lab.in_slot(web, 1).node.unwrap(), lab.in_slot(web, 1).id);
    lab.report(task, TaskState::Unhealthy);
    lab.propose(Command::RestartTask { task, grace: None }).unwrap();
    let (state, start) = (TaskState::Unhealthy, lab.state.tasks[&task].start.number);
    let reports = vec![TaskReport { node, task, state, message: String::new(), exit_code: None, start }];
    lab.propose(Command::ReportStatus { reports }).unwrap();
    lab.lead_on();
    assert!(lab.state.tasks[&task].may_recover);
}
