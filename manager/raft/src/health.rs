//! What a leader knows about the other members: which ones fail, since when, and why.

use openraft::Instant as _;
use parking_lot::{Mutex, MutexGuard};
use shoal_common::{NodeId, finding::Code};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{rt::Instant, types::LogId};

/// Shorter failures are not reported: a single message may be lost, and a member may restart.
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// Clones share the data.
#[derive(Debug, Clone, Default)]
pub(crate) struct Health(Arc<Mutex<BTreeMap<NodeId, MemberFault>>>);

#[derive(Debug)]
struct MemberFault {
    since: Instant,
    why: String,
    /// The member has lost entries that it had acknowledged. It may still answer.
    lost: bool,
}

impl Health {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, MemberFault>> {
        self.0.lock()
    }

    pub(crate) fn answers(&self, node: NodeId) {
        self.lock().retain(|other, fault| *other != node || fault.lost);
    }

    pub(crate) fn fails(&self, node: NodeId, why: String) {
        let mut all = self.lock();
        let fault =
            all.entry(node).or_insert_with(|| MemberFault { since: Instant::now(), why: String::new(), lost: false });
        if !fault.lost {
            fault.why = why;
        }
    }

    /// Records that a member's log has become shorter: it refuses entries that follow one which it had acknowledged.
    /// The leader retries them for ever. Accepting the shorter log instead would count entries as stored on a majority
    /// when they are not.
    pub(crate) fn has_lost(&self, node: NodeId, acknowledged: LogId) {
        let why = format!(
            "{}: its log has lost entry {}, which it had acknowledged: demote it and promote it again",
            Code::LogBehind,
            acknowledged.index
        );
        let before = self.lock().insert(node, MemberFault { since: Instant::now(), why: why.clone(), lost: true });
        if before.is_none_or(|before| !before.lost) {
            tracing::error!(%node, why, "a manager has lost log entries that it had acknowledged");
        }
    }

    /// Records that the member has all entries that it has acknowledged.
    pub(crate) fn follows(&self, node: NodeId) {
        self.lock().remove(&node);
    }

    pub(crate) fn lost(&self) -> BTreeMap<NodeId, String> {
        self.lock().iter().filter(|(_, fault)| fault.lost).map(|(node, fault)| (*node, fault.why.clone())).collect()
    }

    pub(crate) fn faults(&self) -> BTreeMap<NodeId, String> {
        let is_reported = |fault: &MemberFault| fault.lost || fault.since.elapsed() >= REPORT_AFTER;
        self.lock()
            .iter()
            .filter(|(_, fault)| is_reported(fault))
            .map(|(node, fault)| (*node, fault.why.clone()))
            .collect()
    }
}
