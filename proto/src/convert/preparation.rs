//! Converts preparations, and the paths that hosts check.

use crate::pb::{self, pull_report::Status};
use shoal_common::{
    Invalid, ServiceId, WorkloadId,
    assignment::{MountedPaths, PreparationAssignment},
    preparation::PreparationStatus,
};
use std::sync::Arc;

use super::{
    field::{id, report_message, required},
    tasks::{task_entries, tasks},
};

pub(super) fn preparation(p: pb::PullAssignment) -> Result<(WorkloadId, PreparationAssignment), Invalid> {
    let task = tasks(p.task.into_iter().collect())?.into_values().next();
    Ok((id("id", p.id, WorkloadId)?, PreparationAssignment { images: p.images.into_iter().collect(), task }))
}

pub(super) fn preparation_entry((key, p): (WorkloadId, PreparationAssignment)) -> pb::PullAssignment {
    let task = task_entries(&p.task.into_iter().map(|task| (key, task)).collect()).pop();
    pb::PullAssignment { id: key.0, images: p.images.into_iter().collect(), task }
}

pub(super) fn paths(p: pb::MountedPaths) -> Result<(ServiceId, Arc<MountedPaths>), Invalid> {
    Ok((id("service", p.service, ServiceId)?, Arc::new(MountedPaths(p.paths.into_iter().collect()))))
}

pub(super) fn paths_entry((key, paths): (ServiceId, Arc<MountedPaths>)) -> pb::MountedPaths {
    pb::MountedPaths { service: key.0, paths: paths.0.iter().cloned().collect() }
}

/// A host's report on one of its preparations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreparationReport {
    pub pull: WorkloadId,
    pub status: PreparationStatus,
}

impl TryFrom<pb::PullReport> for PreparationReport {
    type Error = Invalid;

    fn try_from(r: pb::PullReport) -> Result<Self, Invalid> {
        let status = match required("status", r.status)? {
            Status::UnderWay(progress) => PreparationStatus::UnderWay(report_message(progress)),
            Status::Done(_) => PreparationStatus::Done,
            Status::Failed(why) => PreparationStatus::Failed(report_message(why)),
        };
        Ok(Self { pull: id("pull", r.pull, WorkloadId)?, status })
    }
}

impl From<PreparationReport> for pb::PullReport {
    fn from(r: PreparationReport) -> Self {
        let status = match r.status {
            PreparationStatus::UnderWay(progress) => Status::UnderWay(report_message(progress)),
            PreparationStatus::Done => Status::Done(true),
            PreparationStatus::Failed(why) => Status::Failed(report_message(why)),
        };
        Self { pull: r.pull.0, status: Some(status) }
    }
}
