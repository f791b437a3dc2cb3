//! Who leads, as far as this member knows.

use openraft::{
    ServerState,
    async_runtime::{Instant as _, Select3, WatchReceiver as _},
};
use shoal_common::{LogIndex, NodeId};
use std::{collections::BTreeSet, time::Duration};

use crate::{
    Settings,
    failure::Failure,
    machine::Raft,
    rt::{self, watch},
    types::{Metrics, Roles},
};

/// How often the leader checks whether a majority still answers.
const QUORUM_CHECK: Duration = Duration::from_millis(200);

/// A leader that no majority has answered for this long does not count as one. This is longer than an election, so that
/// writes are not refused only because the disks of a majority are slow for a moment.
pub(crate) const QUORUM_TIMEOUT: Duration = Duration::from_millis(2500);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    pub leader: Option<NodeId>,
    /// This member leads, and a majority has answered it recently.
    pub is_self: bool,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
}

impl Leadership {
    /// Whether the log names any members. The log of a new member names none until a leader has reached it.
    pub fn has_members(&self) -> bool {
        !self.voters.is_empty() || !self.learners.is_empty()
    }
}

/// Reports every change of the leadership. It also gives Raft's metrics to `observe`, at least once in [`QUORUM_CHECK`].
pub(crate) fn follow(
    raft: &Raft,
    settings: &Settings,
    defect: &Failure,
    observe: impl Fn(&Metrics) + Send + 'static,
) -> watch::Receiver<Leadership> {
    let (mut roles, mut metrics) = (raft.server_metrics(), raft.metrics());
    let (tx, rx) = watch::channel(leadership(&roles.borrow_watched(), &metrics.borrow_watched(), settings));
    let settings = settings.clone();
    defect.own("leadership", async move {
        loop {
            let now = leadership(&roles.borrow_and_update(), &metrics.borrow_and_update(), &settings);
            observe(&metrics.borrow_watched());
            // Raft's metrics change with each write, so watch them only while a new leader waits for its first answers
            // from a majority.
            let is_new = now.leader == Some(settings.node()) && !now.is_self;
            let changed = async { if is_new { metrics.changed().await } else { roles.changed().await } };
            tx.send_if_modified(|shown| {
                let changed = *shown != now;
                if changed {
                    *shown = now;
                }
                changed
            });
            match rt::select3(tx.closed(), changed, rt::sleep(QUORUM_CHECK)).await {
                Select3::First(()) => return,
                Select3::Second(Err(_)) => {
                    // Raft has ended, so this member knows no leader. `Consensus::fatal` returns the reason.
                    tx.send_modify(|shown| (shown.leader, shown.is_self) = (None, false));
                    tx.closed().await;
                    return;
                }
                Select3::Second(Ok(())) | Select3::Third(()) => {}
            }
        }
    });
    rx
}

/// Lets the member stand for elections once its log has reached this index.
pub(crate) async fn stand(raft: Raft, from: LogIndex) {
    let mut metrics = raft.metrics();
    while metrics.borrow_and_update().last_log_index.unwrap_or(0) < from.0 {
        if metrics.changed().await.is_err() {
            return;
        }
    }
    raft.runtime_config().elect(true);
}

fn leadership(roles: &Roles, metrics: &Metrics, settings: &Settings) -> Leadership {
    let ids = |ids: &mut dyn Iterator<Item = u64>| ids.map(NodeId).collect::<BTreeSet<_>>();
    let membership = roles.membership_config.membership();
    let voters = ids(&mut membership.voter_ids());
    let timeout = QUORUM_TIMEOUT.max(settings.election().1 * 2);
    let answered = voters.len() == 1 || metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < timeout);
    Leadership {
        term: metrics.current_term,
        leader: roles.current_leader.map(NodeId),
        is_self: roles.state == ServerState::Leader && answered,
        voters,
        learners: ids(&mut membership.non_write_voter_ids()),
    }
}
