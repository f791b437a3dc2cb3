//! When the data of a host is given up for a snapshot. Only a user's word does that, or a timer that a user has set.

use shoal_common::{
    Timestamp,
    data::SlotName,
    node::{Availability, Liveness},
    task::TaskState,
};
use shoal_state::{Data, Service, State};
use std::time::Duration;

use super::has_passed;

/// How long a host may take after its join to report the volumes that it brings.
const FIRST_REPORT: Duration = Duration::from_secs(5);

pub(super) fn is_given_up(state: &State, service: &Service, slot: &SlotName, now: Timestamp) -> bool {
    if state.is_lost_with_cluster(slot) {
        // Each join starts the timer again, so that the data is spread over all hosts that are coming.
        let has_expired = service.spec.snapshots.recover_after.is_some_and(|after| has_no_join_for(state, after, now));
        return (state.is_loss_confirmed() || has_expired) && have_joins_settled(state, now);
    }
    state.snapshot_data(slot).any(|(_, data, _)| is_lost_with_host(state, service, (slot, data), now))
}

/// Whether all hosts that have joined have said what they have, and can be chosen for a restore.
pub fn have_joins_settled(state: &State, now: Timestamp) -> bool {
    has_no_join_for(state, FIRST_REPORT, now) && state.nodes.values().all(|node| node.liveness != Liveness::Unknown)
}

fn has_no_join_for(state: &State, time: Duration, now: Timestamp) -> bool {
    state.nodes.values().next_back().is_some_and(|last| has_passed(last.joined, time, now))
}

fn is_lost_with_host(state: &State, service: &Service, (slot, data): (&SlotName, &Data), now: Timestamp) -> bool {
    let policy = &service.spec.snapshots;
    let node = state.nodes.get(&data.node).filter(|node| node.liveness == Liveness::Down && !node.left);
    let Some((node, after)) = node.zip(policy.recover_after) else { return false };
    let Some(record) = state.snapshots.slots.get(slot) else { return false };
    let was_in_time = |(_, ordered): &(_, Timestamp)| Some(node.liveness_since.since(*ordered)) <= policy.late_after();
    // A host that was drained and then switched off is expected back, and has writes that no snapshot has. A host that has
    // failed while its task ran is not, even if a user drains it afterwards.
    let has_failed = || {
        let mut tasks =
            state.tasks_of_service(service.id).filter(|it| it.slot == slot.slot && it.node == Some(node.id));
        tasks.any(|it| it.status.state == TaskState::Orphaned && it.status.since >= node.liveness_since)
    };
    let lacks_last_snapshot = node.availability == Availability::Drain && record.stopped.is_some() && !has_failed();
    node.silent_for >= after
        && record.newest.as_ref().is_some_and(was_in_time)
        && !lacks_last_snapshot
        && state.outage.filter(|at| *at >= node.liveness_since).is_none_or(|at| has_passed(at, after, now))
        && !state.census().are_most_silent_with(node)
}
