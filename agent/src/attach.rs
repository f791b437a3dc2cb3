//! Clients that attach to a container before it runs, so that they miss none of its output.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::WorkloadId;
use shoal_runtime::{Session, Size};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};
use tokio::sync::oneshot;

type Waiters = BTreeMap<WorkloadId, Vec<Waiter>>;

#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) session: oneshot::Sender<Session>,
    /// The size of the client's terminal.
    pub(crate) size: Option<Size>,
}

/// The clients that wait for a container to start. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(crate) struct AttachWaiters {
    waiters: Arc<Mutex<Waiters>>,
    /// Each session holds the value of its container.
    sessions: Arc<Mutex<BTreeMap<WorkloadId, Weak<()>>>>,
}

impl AttachWaiters {
    /// Resolves at the next start of the container. Fails if another client was attached, or if the container did not
    /// start.
    pub(crate) fn wait(&self, container: WorkloadId, size: Option<Size>) -> oneshot::Receiver<Session> {
        let (tx, rx) = oneshot::channel();
        self.waiters().entry(container).or_default().push(Waiter { session: tx, size });
        rx
    }

    /// The first client that waits for this start and is still connected. All others get an error.
    pub(crate) fn take(&self, container: WorkloadId) -> Option<Waiter> {
        self.waiters().remove(&container).into_iter().flatten().find(|waiter| !waiter.session.is_closed())
    }

    /// Counts a client as attached to the container until the result is dropped.
    pub(crate) fn enter(&self, container: WorkloadId) -> Arc<()> {
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, it| it.strong_count() > 0);
        let held = sessions.get(&container).and_then(Weak::upgrade).unwrap_or_default();
        sessions.insert(container, Arc::downgrade(&held));
        held
    }

    pub(crate) fn has_client(&self, container: WorkloadId) -> bool {
        let sessions = self.sessions.lock();
        sessions.get(&container).is_some_and(|it| it.strong_count() > 0)
    }

    pub(crate) fn is_awaited(&self, container: WorkloadId) -> bool {
        self.waiters().contains_key(&container)
    }

    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        let mut waiters = self.waiters.lock();
        waiters.retain(|_, all| all.iter().any(|waiter| !waiter.session.is_closed()));
        waiters
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_has_gone_is_skipped() {
        let waiting = AttachWaiters::default();
        let gone = waiting.wait(WorkloadId(1), None);
        let there = waiting.wait(WorkloadId(1), Some(Size { rows: 2, columns: 3 }));
        drop(gone);
        assert!(waiting.take(WorkloadId(1)).is_some_and(|waiter| !waiter.session.is_closed() && waiter.size.is_some()));
        assert!(waiting.take(WorkloadId(1)).is_none());
        drop(there);
        drop(waiting.wait(WorkloadId(2), None));
        assert!(waiting.take(WorkloadId(2)).is_none());
    }
}
