//! Stores each assignment before the containers follow it. Otherwise a restarted host would accept an older one from a manager
//! that lags, and start what it has stopped. The network does not wait for that, so a hung disk leaves no client with old backends.

use shoal_common::{
    assignment::{Assignment, AssignmentDelta},
    chain,
};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

use super::Session;

const RETRY: Duration = Duration::from_millis(500);

/// The step to the newest assignment.
#[derive(Debug)]
pub(crate) struct Change {
    pub(super) before: Arc<Assignment>,
    pub(super) next: Arc<Assignment>,
    pub(super) delta: AssignmentDelta,
    /// Whether a manager has sent all of it.
    pub(super) is_whole: bool,
    /// Whether this host has decided to stop its tasks. It does that even if it cannot store it.
    pub(super) is_own: bool,
}

impl Session {
    pub(super) fn receive(&self, change: Change) {
        self.received.send_replace(Arc::clone(&change.next));
        self.unstored.send_replace(Some(Arc::new(change)));
    }

    /// Changes that arrive during a write are stored together. Never returns.
    pub(super) async fn store_changes(&self) {
        let (mut unstored, mut has_failed) = (self.unstored.subscribe(), false);
        unstored.mark_changed();
        while unstored.changed().await.is_ok() {
            let Some(change) = unstored.borrow_and_update().clone() else { continue };
            match self.store_change(&change).await {
                Ok(()) => has_failed = false,
                Err(why) => {
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::error!(why, "cannot store the assignment");
                    }
                    if !change.is_own {
                        sleep(RETRY).await;
                        unstored.mark_changed();
                        continue;
                    }
                }
            }
            self.publish(&change);
        }
    }

    /// A full disk is no error.
    async fn store_change(&self, change: &Arc<Change>) -> Result<(), String> {
        let (store, stored, change) = (self.store.clone(), self.assignment.borrow().clone(), Arc::clone(change));
        let reports = self.reports.clone();
        let write = move || {
            let all = (!Arc::ptr_eq(&stored, &change.before)).then(|| AssignmentDelta::between(&stored, &change.next));
            let (next, delta) = (&change.next, all.as_ref().unwrap_or(&change.delta));
            if !change.is_own {
                reports.compare_health(next, delta.tasks.upsert.keys().copied());
            }
            // Store a higher generation even if nothing else has changed: it shows how far the managers' log has come.
            let is_news = next.generation > stored.generation || !delta.changes_nothing(&stored);
            if is_news { store.store(next, delta).map_err(|error| chain(&error)) } else { Ok(()) }
        };
        tokio::task::spawn_blocking(write).await.map_err(|error| error.to_string())?
    }

    fn publish(&self, Change { before, next, is_whole, is_own, .. }: &Change) {
        if !is_own {
            // One of the changes that were stored with this one may have been whole.
            if *is_whole || !Arc::ptr_eq(&self.assignment.borrow(), before) {
                self.reports.compare(next);
            }
            self.node.send_if_modified(|node| {
                let news = *node != next.node;
                node.clone_from(&next.node);
                news
            });
            self.credentials.introduce(|it| it.position = next.position());
        }
        self.assignment.send_replace(Arc::clone(next));
    }
}
