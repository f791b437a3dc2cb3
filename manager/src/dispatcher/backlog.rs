//! How far the managers have sent the log's changes to their hosts. The leader blames no host for what it has not been sent.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::{LogIndex, NodeId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

use super::streams::Streams;

/// A follower reports each second. After this time without a report, its hosts have moved to other managers.
const REPORT_LASTS: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub(super) streams: Arc<Streams>,
    /// The last report of each other manager, and its time.
    reported: Mutex<BTreeMap<NodeId, (LogIndex, Instant)>>,
}

impl Backlog {
    /// The entry up to which this manager has sent all changes, or `None` if it has no hosts.
    pub(crate) fn sent_here(&self) -> Option<LogIndex> {
        self.streams.sent()
    }

    /// Records what [`Self::sent_here`] returned on another manager.
    pub(super) fn report(&self, manager: NodeId, sent: Option<LogIndex>) {
        match sent {
            Some(sent) => self.reported().insert(manager, (sent, Instant::now())),
            None => self.reported().remove(&manager),
        };
    }

    /// The entry up to which all managers have sent all changes. Only the leader knows that.
    pub(crate) fn sent_everywhere(&self) -> Option<LogIndex> {
        let here = self.sent_here();
        let mut reported = self.reported();
        reported.retain(|_, (_, at)| at.elapsed() < REPORT_LASTS);
        reported.values().map(|(sent, _)| *sent).chain(here).min()
    }

    fn reported(&self) -> MutexGuard<'_, BTreeMap<NodeId, (LogIndex, Instant)>> {
        self.reported.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_slowest_manager_counts_until_it_has_no_hosts_or_falls_silent() {
        let backlog = Backlog::default();
        backlog.report(NodeId(2), Some(LogIndex(7)));
        backlog.report(NodeId(3), Some(LogIndex(9)));
        assert_eq!(backlog.sent_everywhere(), Some(LogIndex(7)));
        backlog.report(NodeId(2), None);
        assert_eq!(backlog.sent_everywhere(), Some(LogIndex(9)));
        tokio::time::advance(REPORT_LASTS).await;
        assert_eq!(backlog.sent_everywhere(), None);
    }
}
