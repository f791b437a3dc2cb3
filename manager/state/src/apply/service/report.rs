//! Reports of agents on their tasks.

use shoal_common::{
    TaskId,
    task::{Actor, DesiredState, TaskState, TaskStatus},
};

use crate::{
    apply::Entry,
    command::TaskReport,
    migration,
    reply::{Outcome, Reply},
    state::State,
};

impl State {
    pub(in crate::apply) fn report_status(&mut self, entry: Entry, reports: &[TaskReport]) -> Outcome {
        let mut made = 0;
        for report in reports {
            made += usize::from(self.note_of_host(entry, report));
        }
        Ok(Reply::Made(made))
    }

    /// Like [`Self::note`], for what the host itself has seen. Only the result of health checks can be taken back.
    fn note_of_host(&mut self, entry: Entry, report: &TaskReport) -> bool {
        let Some(task) = self.tasks.get(&report.task).filter(|t| t.node == Some(report.node)) else { return false };
        // The host has not heard of the restart yet, and reports again when it has.
        if report.start < task.start.number {
            return false;
        }
        if task.may_recover && report.state == TaskState::Running {
            let status =
                TaskStatus { state: report.state, since: entry.at, message: report.message.clone(), exit_code: None };
            return self.change_task(report.task, |task| task.status = status);
        }
        // A user's restart must not cost a task the container in which it would have run on.
        let is_restarted = task.status.state == TaskState::Starting && task.start.number > 0 && task.started.is_some();
        let may_recover = self.level >= migration::JUDGES_HOSTS
            && (task.status.state == TaskState::Running || is_restarted)
            && report.state == TaskState::Unhealthy
            && self.services.get(&task.service).is_some_and(|service| service.spec.job.is_none());
        let is_news = self.note(entry, report);
        if may_recover {
            self.change_task(report.task, |task| task.may_recover = true);
        }
        is_news
    }

    pub(in crate::apply) fn end_unhealthy(&mut self, entry: Entry, id: TaskId) -> bool {
        let Some(task) = self.tasks.get(&id).filter(|task| task.may_recover) else { return false };
        if let Some(service) = self.services.get_mut(&task.service) {
            service.ended_unhealthy = Some(entry.at);
        }
        self.change_task(id, |task| task.may_recover = false)
    }

    /// Applies a task report. A new task state must be allowed by the transition table. A report of the same state may
    /// only change the message, such as the progress of a pull.
    pub(in crate::apply) fn note(&mut self, entry: Entry, report: &TaskReport) -> bool {
        let Some(task) = self.tasks.get(&report.task).filter(|t| t.node == Some(report.node)) else { return false };
        let status = &task.status;
        let moves = status.state.may_become(report.state, Actor::Agent);
        let news = status.state == report.state
            && !status.state.is_terminal()
            && !report.message.is_empty()
            && status.message != report.message;
        if !moves && !news {
            return false;
        }
        self.change_task(report.task, |task| {
            // Keep the reason for a shutdown: an empty message does not replace it. The message of an `Unhealthy` task
            // is never replaced.
            let explained = task.status.state == TaskState::Unhealthy;
            if !explained && (!report.message.is_empty() || task.desired == DesiredState::Running) {
                task.status.message.clone_from(&report.message);
            }
            if moves {
                task.status.state = report.state;
                task.status.since = entry.at;
                task.status.exit_code = report.exit_code;
            }
            if moves && report.state == TaskState::Running {
                task.started = task.started.or(Some(entry.at));
            }
        });
        self.release_routes(report.task);
        if report.state.is_terminal() {
            self.note_first_good(report.task);
            self.count_end(report.task);
        }
        true
    }
}
