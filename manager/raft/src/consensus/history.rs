//! Keeps a log that has lost committed entries apart from one that has them. Raft assumes that no disk goes back in time, and
//! would mix the two.

use shoal_common::finding::Code;
use shoal_state::{Command, Proposal};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tonic::Status;

use super::Consensus;
use crate::{
    appended::{Append, Committed},
    error::LeaderError,
    failure::Failure,
    rt,
    types::{LogId, Logged},
};

#[derive(Debug)]
pub(super) struct Guard {
    /// The id of the timeline of this process.
    timeline: u64,
    has_begun: AtomicBool,
    has_replayed: AtomicBool,
    contradicted: Failure,
}

impl Guard {
    pub(super) fn new() -> Self {
        let (has_begun, has_replayed, contradicted) = Default::default();
        Self { timeline: rt::chance().to_bits(), has_begun, has_replayed, contradicted }
    }
}

impl Consensus {
    /// Logs this process's timeline before its `first` entry as a leader.
    pub(super) async fn begin_timeline(&self, first: &Logged) -> Result<(), LeaderError> {
        let Guard { timeline, has_begun, has_replayed, .. } = &self.0.history;
        // A process may lead before it has applied its own log, and does not know the level until then.
        if !has_replayed.load(Ordering::Relaxed) && !self.state().borrow().has_timelines() {
            let (index, mut applied) = (self.read_index_as_leader().await?, self.0.published.applied.subscribe());
            let _ = applied.wait_for(|at| at.is_some_and(|at| at >= index)).await;
            has_replayed.store(true, Ordering::Relaxed);
        }
        if has_begun.load(Ordering::Relaxed) || !self.state().borrow().has_timelines() || mutant!(NoTimelines) {
            return Ok(());
        }
        let command = Command::BeginTimeline { id: *timeline };
        let begun =
            self.0.batches.write(Logged(Arc::new(Proposal { by: None, at: first.0.at, request: None, command })));
        begun.await.map(|_| has_begun.store(true, Ordering::Relaxed))
    }

    /// Resolves, with a message for users, when a leader has contradicted entries that this member has committed. The member
    /// then takes no more entries. It must be shut down, and its log must not be opened again.
    pub async fn contradicted(&self) -> String {
        self.0.history.contradicted.happened().await
    }

    pub(crate) fn check_history(&self) -> Result<(), Status> {
        self.0.history.contradicted.get().map_or(Ok(()), |why| Err(Status::unavailable(why)))
    }

    /// Compares what a leader has applied with this member's state. Both are committed, so the leader's term does not matter.
    pub(crate) fn compare_timelines(&self, leaders: &Committed) {
        let own = Committed::of(&self.state().borrow());
        if own.timelines.diverge(own.applied, &leaders.timelines, leaders.applied) {
            self.contradict();
        }
    }

    /// Compares the entries of a leader that Raft would follow with those that this member has committed.
    pub(crate) async fn compare_entries(&self, append: &Append) {
        let Some(committed) = self.0.log.committed().filter(|_| append.term() >= self.term()) else { return };
        let mut named = append.prev_log_id.into_iter().chain(append.entries.iter().map(|entry| entry.log_id));
        // If the last of them matches, all before it do.
        let Some(last) = named.rfind(|id| id.index <= committed.index) else { return };
        let own = if last.index == committed.index { Some(committed) } else { self.0.log.id_at(last.index).await };
        if own.is_some_and(|own| own != last) {
            self.contradict();
        }
    }

    /// Terms never fall along a log, so a snapshot that is longer than the committed entries cannot end in an earlier term.
    pub(crate) fn compare_snapshot(&self, last: Option<LogId>) {
        if last.zip(self.0.log.committed()).is_some_and(|(last, own)| last.index >= own.index && last < own) {
            self.contradict();
        }
    }

    /// Stops this member, because another leader has entries that contradict its own. See [`Self::contradicted`].
    pub fn contradict(&self) {
        if !mutant!(ContradictionIgnored) {
            self.0.history.contradicted.note(format!(
                "{}: the leader's log contradicts entries that this manager has committed, so this host or most managers were \
                 reverted to an earlier state. The changes that only this manager has acknowledged are lost. To go on with the \
                 leader's history, run 'shoal leave --force' here and join again. To go on with this one, stop the other managers \
                 and run 'shoal init --force-new-cluster' here",
                Code::LogBehind
            ));
        }
    }
}
