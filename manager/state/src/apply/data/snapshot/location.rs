//! A setup at the location that the cluster has already, and the end of its right to write there.

use shoal_common::{
    LogIndex,
    snapshot::{Access, RepositoryName},
};
use std::sync::Arc;

use crate::{
    command::{Entry, Location, Upkeep},
    migration,
    state::State,
};

impl State {
    /// Changes the keys, and forgets nothing. Returns false if the location is another one.
    pub(super) fn keep_location(&mut self, entry: Entry, access: &Access, location: Option<Location>) -> bool {
        let is_same =
            self.snapshots.setup.as_ref().is_some_and(|it| location.is_some() || it.access.url() == access.url());
        let keeps = is_same && self.level >= migration::KNOWS_HISTORIES;
        let Some(setup) = self.snapshots.setup.as_mut().filter(|_| keeps).map(Arc::make_mut) else { return false };
        (setup.access, setup.entry, setup.at) = (access.clone(), entry.index, entry.at);
        (setup.is_read_only, setup.is_taken_over) = (false, false);
        self.snapshots.awaited = entry.index;
        for name in Vec::from_iter(self.snapshots.repositories.keys().cloned()) {
            let repository = self.snapshots.repository(&name);
            if name == RepositoryName::Cluster {
                repository.attempts.entry(Upkeep::Create).or_default().begun = entry.index;
            }
            // The user may have repaired it.
            if repository.attempt(Upkeep::Check).error.is_some() {
                repository.check_requested = entry.index;
            }
        }
        true
    }

    /// Ends all that would write to the repositories. Restores go on.
    pub(super) fn note_take_over(&mut self, entry: Entry, begun: LogIndex) {
        let Some(setup) = self.snapshots.setup.as_mut().filter(|it| it.entry <= begun && !it.is_read_only) else {
            return;
        };
        let setup = Arc::make_mut(setup);
        (setup.is_read_only, setup.is_taken_over) = (true, true);
        for (slot, record) in self.snapshots.slots.clone() {
            let take =
                record.order.filter(|_| self.snapshots.order_of(&slot).is_some_and(|it| !it.assigned.is_fetch()));
            if take.and_then(|key| self.snapshots.close(key)).is_some() || record.requested.is_some() {
                let (record, why) = (self.snapshots.slot(&slot), "another cluster has taken the repositories over");
                record.requested = None;
                record.take.end(entry.index, entry.at, Some(why.to_owned()));
            }
        }
        for name in Vec::from_iter(self.snapshots.repositories.keys().cloned()) {
            self.snapshots.repository(&name).is_pruning = false;
        }
    }
}
