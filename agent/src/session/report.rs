//! The reports about this host's workloads. The latest one of each is kept until the managers have it.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::{
    WorkloadId,
    assignment::Assignment,
    task::{Actor, TaskState},
};
use shoal_proto::convert::{Report, RunReport, TaskReport};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::Notify;

use crate::host::TaskStates;

/// The most reports in one message. More follow at once in the next.
const BATCH: usize = 256;

/// The states of a task before it runs.
const WAITS: [TaskState; 2] = [TaskState::Preparing, TaskState::Starting];

#[derive(Debug, Clone, Default)]
pub(crate) struct Reports(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    merged: Mutex<Merged>,
    news: Notify,
    /// Signals that [`Merged::lacks_ends`] may have changed.
    progress: Notify,
}

impl Reports {
    /// Records the state of a workload. Earlier reports of it are dropped.
    pub(crate) fn record(&self, report: Report) {
        if self.merged().record(report) {
            self.0.news.notify_one();
        }
    }

    /// Withdraws the last report of a workload, unless the managers already have it. Returns whether it was withdrawn.
    pub(crate) fn withdraw(&self, id: WorkloadId) -> bool {
        let mut merged = self.merged();
        merged.unsent.remove(&id) && merged.latest.remove(&id).is_some()
    }

    /// Says why a task is still being prepared or started. Does nothing once the task is past these states.
    pub(crate) fn explain(&self, task: WorkloadId, why: &str) {
        self.comment(task, why, &WAITS);
    }

    /// Says what is wrong with a task that runs.
    pub(crate) fn warn(&self, task: WorkloadId, why: &str) {
        self.comment(task, why, &[TaskState::Running]);
    }

    fn comment(&self, task: WorkloadId, why: &str, during: &[TaskState]) {
        if self.merged().explain(task, why, during) {
            self.0.news.notify_one();
        }
    }

    /// Waits until there is something to send, and returns it.
    pub(crate) async fn batch(&self) -> Vec<Report> {
        loop {
            let batch = self.merged().batch();
            if !batch.is_empty() {
                return batch;
            }
            self.0.news.notified().await;
        }
    }

    /// The reports to send now. There may be none.
    pub(crate) fn pending(&self) -> Vec<Report> {
        self.merged().batch()
    }

    /// Notes that the managers have received these reports.
    pub(crate) fn acknowledged(&self, batch: &[Report]) {
        self.merged().acknowledged(batch);
        self.0.progress.notify_one();
    }

    /// Notes that the task loop has recorded the state of each task that it knows.
    pub(crate) fn mark_complete(&self) {
        if !std::mem::replace(&mut self.merged().is_complete, true) {
            self.0.progress.notify_one();
        }
    }

    /// Waits until the managers have the report of each task that has ended.
    pub(crate) async fn ends_acknowledged(&self) {
        while self.merged().lacks_ends() {
            self.0.progress.notified().await;
        }
    }

    /// Compares with the managers' record. Sends again what they lack, and forgets what is no longer assigned.
    pub(crate) fn compare(&self, assignment: &Assignment) {
        if self.merged().compare(assignment) {
            self.0.news.notify_one();
        }
    }

    /// Sends the health of these tasks again where the managers' record differs. The reports of two sessions may overtake
    /// each other, and a manager that lags skips one that seems to repeat what it knows.
    pub(crate) fn compare_health(&self, assignment: &Assignment, tasks: impl Iterator<Item = WorkloadId>) {
        let mut merged = self.merged();
        for id in tasks.filter(|id| assignment.tasks.get(id).is_some_and(|task| task.stage() == TaskState::Running)) {
            if merged.latest.get(&id).is_some_and(|report| is_lacking(report, assignment)) && merged.unsent.insert(id) {
                self.0.news.notify_one();
            }
        }
    }

    /// The latest report of each standalone container.
    pub(crate) fn runs(&self) -> BTreeMap<WorkloadId, RunReport> {
        let run = |report: &Report| match report {
            Report::Container(run) => Some((run.container, run.clone())),
            Report::Task(_) | Report::Preparation(_) => None,
        };
        self.merged().latest.values().filter_map(run).collect()
    }

    fn merged(&self) -> MutexGuard<'_, Merged> {
        self.0.merged.lock()
    }
}

impl TaskStates for Reports {
    fn state_of(&self, task: WorkloadId) -> Option<TaskState> {
        match self.merged().latest.get(&task)? {
            Report::Task(report) => Some(report.state),
            Report::Container(_) | Report::Preparation(_) => None,
        }
    }
}

#[derive(Debug, Default)]
struct Merged {
    latest: BTreeMap<WorkloadId, Report>,
    unsent: BTreeSet<WorkloadId>,
    /// Whether the task loop has made its first pass.
    is_complete: bool,
}

impl Merged {
    /// Returns whether the report is new. A late report of an earlier state is dropped, but health is a present fact.
    fn record(&mut self, report: Report) -> bool {
        let is_new = match (self.latest.get(&report.id()), &report) {
            (Some(Report::Task(before)), Report::Task(now)) => {
                before.start != now.start || moves_on(before.state, now.state) || recovers(before.state, now.state)
            }
            (before, now) => before != Some(now),
        };
        if is_new {
            self.unsent.insert(report.id());
            self.latest.insert(report.id(), report);
        }
        is_new
    }

    /// Returns whether the reason is new.
    fn explain(&mut self, task: WorkloadId, why: &str, during: &[TaskState]) -> bool {
        match self.latest.get_mut(&task) {
            Some(Report::Task(report)) if during.contains(&report.state) && report.message != why => {
                why.clone_into(&mut report.message);
                self.unsent.insert(task);
                true
            }
            Some(_) | None => false,
        }
    }

    /// Whether a task may have ended without the managers knowing it.
    fn lacks_ends(&self) -> bool {
        let is_end = |id| matches!(self.latest.get(id), Some(Report::Task(report)) if report.state.is_terminal());
        !self.is_complete || self.unsent.iter().any(is_end)
    }

    fn batch(&self) -> Vec<Report> {
        self.unsent.iter().filter_map(|id| self.latest.get(id)).take(BATCH).cloned().collect()
    }

    fn acknowledged(&mut self, batch: &[Report]) {
        for report in batch.iter().filter(|report| self.latest.get(&report.id()) == Some(report)) {
            self.unsent.remove(&report.id());
        }
    }

    fn compare(&mut self, assignment: &Assignment) -> bool {
        let Assignment { tasks, containers, preparations, .. } = assignment;
        self.latest
            .retain(|id, _| tasks.contains_key(id) || containers.contains_key(id) || preparations.contains_key(id));
        self.unsent.retain(|id| self.latest.contains_key(id));
        self.unsent.extend(self.latest.values().filter(|report| is_lacking(report, assignment)).map(Report::id));
        !self.unsent.is_empty()
    }
}

/// Whether the managers may lack this report. An assignment does not show the steps of a start, so their reports are repeated.
fn is_lacking(report: &Report, assignment: &Assignment) -> bool {
    match report {
        Report::Task(TaskReport { task, state, start, .. }) => assignment
            .tasks
            .get(task)
            .filter(|task| task.start.number == *start)
            .is_some_and(|task| moves_on(task.known, *state) || (task.may_recover && recovers(task.known, *state))),
        Report::Container(run) => assignment.containers.get(&run.container).is_some_and(|container| {
            let known = &container.known;
            (known.start, known.phase, known.exit_code, known.restarts, known.health)
                != (run.start, run.phase, run.exit_code, run.restarts, run.health)
        }),
        // The managers remove a preparation from the assignment once they know its result, so a finished one is sent again.
        Report::Preparation(pull) => !pull.status.is_under_way(),
    }
}

fn recovers(from: TaskState, to: TaskState) -> bool {
    (from, to) == (TaskState::Unhealthy, TaskState::Running)
}

fn moves_on(from: TaskState, to: TaskState) -> bool {
    from.may_become(to, Actor::Agent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    fn report(task: u64, state: TaskState) -> Report {
        saying(task, state, "")
    }

    fn saying(task: u64, state: TaskState, message: &str) -> Report {
        Report::Task(TaskReport {
            task: WorkloadId(task),
            state,
            message: message.to_owned(),
            exit_code: None,
            start: 0,
        })
    }

    #[test]
    fn only_the_latest_of_each_task_is_sent() {
        let mut merged = Merged::default();
        for (task, state) in [(1, TaskState::Preparing), (2, TaskState::Preparing), (1, TaskState::Running)] {
            assert!(merged.record(report(task, state)));
        }
        assert!(!merged.record(report(1, TaskState::Running)) && !merged.record(report(1, TaskState::Starting)));
        assert_eq!(merged.batch(), [report(1, TaskState::Running), report(2, TaskState::Preparing)]);
    }

    #[test]
    fn why_a_task_waits_is_sent_until_the_managers_have_it() {
        let mut merged = Merged::default();
        assert!(!merged.explain(WorkloadId(1), "nothing is known of it", &WAITS));
        merged.record(report(1, TaskState::Preparing));
        merged.acknowledged(&merged.batch());
        assert!(merged.explain(WorkloadId(1), "pulling", &WAITS) && !merged.explain(WorkloadId(1), "pulling", &WAITS));
        let assignment = fixture::assignment(1, &[1, 2]);
        merged.compare(&assignment);
        assert_eq!(merged.batch(), [saying(1, TaskState::Preparing, "pulling")]);
        merged.acknowledged(&merged.batch());
        assert!(merged.batch().is_empty());
        assert!(merged.compare(&assignment), "a manager that was behind may have left it out");
        // A running task waits for nothing.
        merged.record(report(1, TaskState::Running));
        assert!(!merged.explain(WorkloadId(1), "pulling", &WAITS));
        assert_eq!(merged.batch(), [report(1, TaskState::Running)]);
    }

    #[test]
    fn the_first_heartbeat_waits_only_for_the_ends_of_tasks() {
        let mut merged = Merged::default();
        assert!(merged.lacks_ends());
        merged.record(report(1, TaskState::Running));
        merged.record(report(2, TaskState::Shutdown));
        merged.is_complete = true;
        assert!(merged.lacks_ends());
        merged.acknowledged(&[report(2, TaskState::Shutdown)]);
        assert!(!merged.lacks_ends());
    }

    #[test]
    fn the_managers_learn_the_present_health_and_not_a_past_failure() {
        let reports = Reports::default();
        [TaskState::Unhealthy, TaskState::Running].into_iter().for_each(|state| reports.record(report(1, state)));
        assert_eq!(reports.pending(), [report(1, TaskState::Running)]);
        reports.acknowledged(&reports.pending());
        let mut assignment = fixture::assignment(1, &[1]);
        for (may_recover, repeated) in [(false, 0), (true, 1)] {
            let task = Arc::make_mut(assignment.tasks.get_mut(&WorkloadId(1)).unwrap());
            (task.known, task.may_recover) = (TaskState::Unhealthy, may_recover);
            reports.compare_health(&assignment, [WorkloadId(1)].into_iter());
            assert_eq!(reports.pending().len(), repeated);
        }
    }

    #[test]
    fn an_end_is_final() {
        let mut merged = Merged::default();
        assert!(merged.record(report(1, TaskState::Failed)));
        assert!(!merged.record(report(1, TaskState::Shutdown)) && !merged.record(report(1, TaskState::Running)));
        assert_eq!(merged.batch(), [report(1, TaskState::Failed)]);
    }

    #[test]
    fn a_report_is_kept_until_it_is_acknowledged_even_if_it_changed_meanwhile() {
        let mut merged = Merged::default();
        merged.record(report(1, TaskState::Starting));
        merged.record(report(2, TaskState::Starting));
        let sent = merged.batch();
        assert_eq!(merged.batch(), sent);
        merged.record(report(1, TaskState::Running));
        merged.acknowledged(&sent);
        assert_eq!(merged.batch(), [report(1, TaskState::Running)]);
        merged.acknowledged(&[report(1, TaskState::Running)]);
        assert!(merged.batch().is_empty());
    }

    #[test]
    fn what_the_managers_lack_is_sent_again_and_what_they_ended_is_forgotten() {
        let mut merged = Merged::default();
        for (task, state) in [(1, TaskState::Running), (2, TaskState::Running), (3, TaskState::Failed)] {
            merged.record(report(task, state));
        }
        let sent = merged.batch();
        merged.acknowledged(&sent);
        let mut assignment = fixture::assignment(1, &[1, 2]);
        Arc::make_mut(assignment.tasks.get_mut(&WorkloadId(1)).unwrap()).known = TaskState::Running;
        assert!(merged.compare(&assignment));
        assert_eq!(merged.batch(), [report(2, TaskState::Running)]);
        assert!(!merged.latest.contains_key(&WorkloadId(3)));
    }

    #[test]
    fn a_restart_begins_the_reports_of_a_task_again() {
        let mut merged = Merged::default();
        merged.record(report(1, TaskState::Running));
        merged.acknowledged(&merged.batch());
        let mut assignment = fixture::assignment(1, &[1]);
        let task = Arc::make_mut(assignment.tasks.get_mut(&WorkloadId(1)).unwrap());
        (task.start.number, task.known) = (7, TaskState::Assigned);
        assert!(!merged.compare(&assignment), "the report of the earlier start is not repeated");
        let (task, state) = (WorkloadId(1), TaskState::Starting);
        assert!(merged.record(Report::Task(TaskReport {
            task,
            state,
            message: String::new(),
            exit_code: None,
            start: 7
        })));
    }
}
