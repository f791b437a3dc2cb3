//! What has happened lately, for users who watch the cluster.
//!
//! Every manager derives the same events from the same entries of the log. So a watcher continues at any manager, after
//! the last entry that it has seen. Snapshots contain no events: a manager that started from one knows only those of
//! later entries.
//!
//! Usually nobody is watching. So `apply` only keeps the changed rows, which other parts of the state share. Watchers
//! derive the events from them. Old rows lose their large specs, so that the history has a limit in bytes.

mod event;
mod specs;

use imbl::ordmap::DiffItem;
use shoal_common::{LogIndex, Timestamp};
use std::sync::Arc;

use super::{Container, Record, State, Task};
use crate::{command::Entry, table::sides};
pub use event::{Event, Subject, Workload};

/// How many changes are kept. Creating and starting a task makes three.
const CHANGES: usize = 16_384;
/// How many bytes of large specs, as the log encodes them, the history keeps after the state has dropped them.
const SPEC_BYTES: usize = 4 << 20;

/// What one entry of the log has changed.
#[derive(Debug, Clone)]
pub struct Happened {
    pub entry: LogIndex,
    pub at: Timestamp,
    /// The audit record of the user who requested the change.
    pub by: Option<Arc<Record>>,
    changes: Vec<Change>,
    /// The size of the large specs that this entry has dropped from the state.
    spec_bytes: usize,
}

/// The old and the new value of a row.
type Row<T> = [Option<T>; 2];

#[derive(Debug, Clone)]
enum Change {
    Task(Row<Arc<Task>>),
    Container(Row<Arc<Container>>),
    /// Other rows change so rarely that their events are computed at once.
    Other(Event),
}

impl Happened {
    fn new(entry: LogIndex, at: Timestamp, by: Option<Arc<Record>>, changes: Vec<Change>) -> Self {
        Self { entry, at, by, spec_bytes: specs::dropped_bytes(&changes), changes }
    }

    pub fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for change in &self.changes {
            match change {
                Change::Task(row) => event::task(row, &mut events),
                Change::Container(row) => event::container(row, &mut events),
                Change::Other(event) => events.push(event.clone()),
            }
        }
        events
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    /// The history has all events after this log entry. `None` stands for the state's current entry.
    begins: Option<LogIndex>,
    entries: imbl::Vector<Arc<Happened>>,
    changes: usize,
    /// How many of the oldest entries have lost their large specs, and the `spec_bytes` of the others.
    reduced: usize,
    spec_bytes: usize,
}

/// Always equal: managers that started from different snapshots remember different events of the same state.
impl PartialEq for History {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl State {
    /// The known events of the log entries after `entry`, oldest first.
    pub fn happened_after(&self, entry: LogIndex) -> Vec<Arc<Happened>> {
        let later = self.history.entries.iter().rev().take_while(|happened| happened.entry > entry);
        let mut later: Vec<_> = later.cloned().collect();
        later.reverse();
        later
    }

    /// The log entry after which all events are known.
    pub fn history_begins(&self) -> LogIndex {
        self.history.begins.unwrap_or(self.applied)
    }

    pub(crate) fn note_events(&mut self, before: &State, entry: Entry, by: Option<Arc<Record>>) {
        let mut changes = Vec::new();
        let mut other = |event: Option<Event>| changes.extend(event.map(Change::Other));
        rows(before.nodes.diff(&self.nodes), |_, row| other(event::node(row)));
        rows(before.networks.diff(&self.networks), |_, row| other(event::network(row)));
        rows(before.services.diff(&self.services), |_, row| other(event::service(row)));
        rows(before.files.diff(&self.files), |key, row| other(event::file(key, row.map(|f| f.map(Arc::as_ref)))));
        rows(before.tasks.diff(&self.tasks), |_, row| {
            if event::tells_of_task(row.map(|t| t.map(Arc::as_ref))) {
                changes.push(Change::Task(row.map(Option::<&_>::cloned)));
            }
        });
        rows(before.containers.diff(&self.containers), |_, row| {
            let network = |id| self.networks.get(&id).or_else(|| before.networks.get(&id));
            let [connected, disconnected] = event::connections(row.map(|c| c.map(Arc::as_ref)), network);
            changes.extend(connected.into_iter().map(Change::Other));
            changes.push(Change::Container(row.map(Option::<&_>::cloned)));
            changes.extend(disconnected.into_iter().map(Change::Other));
        });
        self.history.begins.get_or_insert(before.applied);
        if !changes.is_empty() {
            self.history.push(Happened::new(entry.index, entry.at, by, changes));
        }
    }
}

/// Calls `note` with each row that differs.
fn rows<'a, K: Ord + 'a, V: 'a>(
    changed: impl Iterator<Item = DiffItem<'a, 'a, K, V>>,
    mut note: impl FnMut(&K, [Option<&V>; 2]),
) {
    use DiffItem::{Add, Remove, Update};
    for row in changed {
        let (Add(key, _) | Remove(key, _) | Update { new: (key, _), .. }) = &row;
        note(key, sides(&row));
    }
}

impl History {
    fn push(&mut self, happened: Happened) {
        self.changes += happened.changes.len();
        self.spec_bytes += happened.spec_bytes;
        self.entries.push_back(Arc::new(happened));
        while self.changes > CHANGES
            && self.entries.len() > 1
            && let Some(oldest) = self.entries.pop_front()
        {
            self.changes -= oldest.changes.len();
            self.spec_bytes -= oldest.spec_bytes;
            self.reduced = self.reduced.saturating_sub(1);
            self.begins = Some(oldest.entry);
        }
        // The oldest come first, because the earlier changes of a task hold the same spec as its removal.
        while self.spec_bytes > SPEC_BYTES && self.reduced + 1 < self.entries.len() {
            let oldest = Arc::make_mut(&mut self.entries[self.reduced]);
            specs::reduce(&mut oldest.changes);
            self.spec_bytes -= std::mem::take(&mut oldest.spec_bytes);
            self.reduced += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_events_are_forgotten_and_a_watcher_learns_of_it() {
        let mut state = State { applied: LogIndex(7), ..State::default() };
        assert_eq!(state.history_begins(), LogIndex(7), "a snapshot contains no events");
        state.history.begins = Some(LogIndex(7));
        let push = |state: &mut State, entry, changes| {
            let changes = vec![Change::Other(event::sample()); changes];
            state.history.push(Happened::new(LogIndex(entry), Timestamp(0), None, changes));
        };
        (8..=11).for_each(|entry| push(&mut state, entry, CHANGES / 2));
        assert_eq!(state.history_begins(), LogIndex(9));
        let kept = |state: &State| state.happened_after(LogIndex(0)).iter().map(|h| h.entry.0).collect::<Vec<_>>();
        assert_eq!(kept(&state), [10, 11]);
        push(&mut state, 12, 2 * CHANGES);
        assert_eq!(kept(&state), [12], "the last entry is kept however much it has changed");
    }
}
