//! What hosts report about their workloads. The certificate identifies the host. A report contains no time, because hosts'
//! clocks differ: the manager adds it.

use crate::pb;
use shoal_common::{Invalid, TaskId, WorkloadId, container::Phase, health::Health, task::TaskState};

use super::{
    field::{enumerated, id, parsed, report_message, text},
    preparation::PreparationReport,
    run::health,
};

/// The present state of one workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    Task(TaskReport),
    Container(RunReport),
    Preparation(PreparationReport),
}

impl Report {
    pub fn id(&self) -> WorkloadId {
        match self {
            Self::Task(report) => report.task,
            Self::Container(report) => report.container,
            Self::Preparation(report) => report.pull,
        }
    }
}

impl FromIterator<Report> for pb::ReportStatusRequest {
    fn from_iter<I: IntoIterator<Item = Report>>(reports: I) -> Self {
        let mut request = Self::default();
        for report in reports {
            match report {
                Report::Task(report) => request.reports.push(report.into()),
                Report::Container(report) => request.containers.push(report.into()),
                Report::Preparation(report) => request.pulls.push(report.into()),
            }
        }
        request
    }
}

/// A host's report on one of its tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskReport {
    pub task: TaskId,
    pub state: TaskState,
    pub message: String,
    pub exit_code: Option<i32>,
    /// See [`shoal_common::task::Start::number`].
    pub start: u64,
}

impl TryFrom<pb::TaskReport> for TaskReport {
    type Error = Invalid;

    fn try_from(r: pb::TaskReport) -> Result<Self, Invalid> {
        Ok(Self {
            task: id("task", r.task, TaskId)?,
            state: enumerated::<pb::TaskState, _>("state", r.state)?,
            message: report_message(r.message),
            exit_code: r.exit_code,
            start: r.start,
        })
    }
}

impl From<TaskReport> for pb::TaskReport {
    fn from(r: TaskReport) -> Self {
        Self {
            task: r.task.0,
            state: pb::TaskState::from(r.state).into(),
            message: report_message(r.message),
            exit_code: r.exit_code,
            start: r.start,
        }
    }
}

/// A host's report on one of its containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunReport {
    pub container: WorkloadId,
    pub start: u64,
    pub phase: Phase,
    pub message: String,
    pub exit_code: Option<i32>,
    pub restarts: u32,
    pub health: Option<Health>,
    /// Whether the container could not be started. `message` then says why.
    pub unstarted: bool,
}

impl TryFrom<pb::ContainerReport> for RunReport {
    type Error = Invalid;

    fn try_from(r: pb::ContainerReport) -> Result<Self, Invalid> {
        Ok(Self {
            container: id("container", r.container, WorkloadId)?,
            start: r.start,
            phase: parsed("phase", &r.phase)?,
            message: report_message(r.message),
            exit_code: r.exit_code,
            restarts: r.restarts,
            health: health(&r.health)?,
            unstarted: r.unstarted,
        })
    }
}

impl From<RunReport> for pb::ContainerReport {
    fn from(r: RunReport) -> Self {
        Self {
            container: r.container.0,
            start: r.start,
            phase: r.phase.to_string(),
            message: report_message(r.message),
            exit_code: r.exit_code,
            restarts: r.restarts,
            health: text(r.health),
            unstarted: r.unstarted,
        }
    }
}
