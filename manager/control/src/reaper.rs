//! Forgets ended tasks, except for a short history for users and for the restart policy.

use shoal_common::service::RestartPolicy;
use shoal_state::{Service, TaskChange};

use crate::{board::Seen, draft::Draft, orchestrator::restart::counts, place::Place};

/// Ended tasks kept per slot, the newest ones.
pub const HISTORY_PER_SLOT: usize = 5;
/// The same for jobs, whose users look at earlier runs.
const RUNS_PER_SLOT: usize = 10;

/// `kept` slots keep their history. `surplus` slots keep nothing.
pub(crate) fn clear<'s, 'a: 's>(
    service: &Service,
    limit: Option<u32>,
    kept: impl Iterator<Item = &'s Place<'s, 'a>>,
    surplus: impl Iterator<Item = &'s Place<'s, 'a>>,
    draft: &mut Draft,
) {
    for place in surplus {
        forget_ended(place.history(), draft);
    }
    let max_attempts = service.spec.restart.max_attempts;
    // One more than the restarts, because the first attempt is no restart.
    let attempts =
        if max_attempts == 0 || max_attempts > RestartPolicy::MAX_ATTEMPTS { 0 } else { max_attempts as usize + 1 };
    let usual = if service.spec.job.is_some() { RUNS_PER_SLOT } else { HISTORY_PER_SLOT };
    // The last task says whether its slot starts another one.
    let history = limit.map_or(usual, |limit| limit.max(1) as usize);
    for place in kept.filter(|place| place.history().len() > history) {
        let (mut ended, mut counted) = (0, 0);
        for seen in place.history().iter().rev().filter(|seen| seen.task.status.state.is_terminal()) {
            let an_attempt = counts(service, seen);
            if ended >= history && !(an_attempt && counted < attempts) {
                draft.forget(TaskChange::Forget { task: seen.task.id });
            }
            ended += 1;
            counted += usize::from(an_attempt);
        }
    }
}

/// Tasks of a removed service: ends the live ones and forgets the ended ones.
pub(crate) fn clear_removed_service(tasks: &[Seen<'_>], draft: &mut Draft) {
    for seen in tasks.iter().filter(|seen| seen.is_live()) {
        draft.push(TaskChange::Shutdown { task: seen.task.id, why: "its service was removed".to_owned() });
    }
    forget_ended(tasks, draft);
}

fn forget_ended(tasks: &[Seen<'_>], draft: &mut Draft) {
    for seen in tasks.iter().filter(|seen| seen.task.status.state.is_terminal()) {
        draft.forget(TaskChange::Forget { task: seen.task.id });
    }
}
