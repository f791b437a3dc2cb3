//! Jobs: their tasks run until they are complete, a limited number at a time.

use shoal_common::service::Job;
use shoal_state::Service;

use super::{Batch, Want};
use crate::{board::Seen, place::Place};

/// After a change, all tasks of the former run end. Then all slots run again, also those that were complete.
pub(super) fn all_old(service: &Service, places: &[Place<'_, '_>]) -> Batch {
    let live = places.iter().flat_map(Place::live).filter(|seen| seen.task.spec_version != service.spec_version);
    Batch { end: live.map(|seen| seen.task.id).collect(), ..Batch::default() }
}

/// Leaves out the new tasks that have to wait until others have ended.
pub(super) fn limit(job: &Job, tasks: &[Seen<'_>], wants: &mut Vec<Want<'_>>) {
    if job.max_concurrent == 0 {
        return;
    }
    let present = tasks.iter().filter(|seen| !seen.lost && !seen.task.status.state.is_terminal()).count();
    let mut left = (job.max_concurrent as usize).saturating_sub(present);
    wants.retain(|want| {
        let fits = want.pending.is_some() || left > 0;
        left = left.saturating_sub(usize::from(want.pending.is_none()));
        fits
    });
}
