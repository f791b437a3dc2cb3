//! What the preparation of a slot's next task has come to. A failing registry or a missing path costs no replica,
//! because the old task ends only after a host has prepared for the new one.

use std::time::Duration;

use shoal_common::{NodeId, Timestamp, preparation::PreparationStatus};
use shoal_state::{Preparation, Service, State};

use crate::draft::Draft;

/// How many hosts may fail to prepare for an update, before its slot has failed.
const MAX_REFUSALS_IN_UPDATE: usize = 4;
/// How many may fail for any other cause, before the slot pauses and begins again.
const MAX_REFUSALS: usize = 64;
/// How long that pause lasts.
pub(super) const PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) why: String,
    /// Whether another host may try.
    pub(super) is_final: bool,
}

/// Why the preparation has failed, or takes longer than the policy allows. `own` is the node of the old task. An
/// update ends its search there, because in a rollback that node is the likeliest to have the images.
pub(super) fn failure(
    service: &Service,
    preparation: &Preparation,
    own: NodeId,
    now: Timestamp,
    draft: &mut Draft,
) -> Option<Failure> {
    let (timeout, tried) = (service.policy().timeout, preparation.refused.len() + 1);
    let is_update = service.update_under_way().is_some();
    let has_tried_own = preparation.node == own || preparation.refused.contains(&own);
    let is_final =
        if is_update { tried >= MAX_REFUSALS_IN_UPDATE || (has_tried_own && tried > 1) } else { tried >= MAX_REFUSALS };
    match &preparation.status {
        PreparationStatus::Done => None,
        PreparationStatus::Failed(why) => Some(Failure { why: why.clone(), is_final }),
        PreparationStatus::UnderWay(_) if timeout.is_zero() || draft.waits(preparation.since, timeout, now) => None,
        PreparationStatus::UnderWay(progress) => {
            let colon = if progress.is_empty() { "" } else { ": " };
            let why = format!("the pull is not complete after {timeout:?}{colon}{progress}");
            Some(Failure { why, is_final: is_final || is_update })
        }
    }
}

/// Describes a preparation that has taken a while: `w1 is pulling web:2: 12 of 80 MB`.
pub fn preparing(service: &Service, state: &State) -> Option<String> {
    state.preparations_of_service(service.id).find_map(|(_, preparation)| match &preparation.status {
        PreparationStatus::UnderWay(progress) if !progress.is_empty() => {
            Some(format!("{} is {progress}", state.hostname(preparation.node)))
        }
        PreparationStatus::UnderWay(_) | PreparationStatus::Done | PreparationStatus::Failed(_) => None,
    })
}
