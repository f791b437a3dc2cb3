//! Converts the image pulls that run ahead of an update.

use crate::pb::{self, pull_report::Status};
use shoal_common::{Invalid, WorkloadId, assignment::PullAssignment, pull::PullStatus};

use super::field::{id, report_message, required};

pub(super) fn pull(p: pb::PullAssignment) -> Result<(WorkloadId, PullAssignment), Invalid> {
    Ok((id("id", p.id, WorkloadId)?, PullAssignment { images: p.images.into_iter().collect() }))
}

pub(super) fn pull_entry((key, p): (WorkloadId, PullAssignment)) -> pb::PullAssignment {
    pb::PullAssignment { id: key.0, images: p.images.into_iter().collect() }
}

/// A host's report on one of its pulls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullReport {
    pub pull: WorkloadId,
    pub status: PullStatus,
}

impl TryFrom<pb::PullReport> for PullReport {
    type Error = Invalid;

    fn try_from(r: pb::PullReport) -> Result<Self, Invalid> {
        let status = match required("status", r.status)? {
            Status::UnderWay(progress) => PullStatus::UnderWay(report_message(progress)),
            Status::Done(_) => PullStatus::Done,
            Status::Failed(why) => PullStatus::Failed(report_message(why)),
        };
        Ok(Self { pull: id("pull", r.pull, WorkloadId)?, status })
    }
}

impl From<PullReport> for pb::PullReport {
    fn from(r: PullReport) -> Self {
        let status = match r.status {
            PullStatus::UnderWay(progress) => Status::UnderWay(report_message(progress)),
            PullStatus::Done => Status::Done(true),
            PullStatus::Failed(why) => Status::Failed(report_message(why)),
        };
        Self { pull: r.pull.0, status: Some(status) }
    }
}
