//! A decision in progress: a bounded batch of changes.

use shoal_common::{TaskId, Timestamp, limits::CHANGE_MAX_BYTES};
use shoal_state::{Command, TaskChange};
use std::{collections::BTreeMap, time::Duration};

/// How many changes one decision may have. Each decision examines the whole service, so 10,000 replicas should not need
/// many decisions.
pub const BATCH_CHANGES: usize = 2_000;
/// How many changes one log entry may have. Users' writes wait while an entry is applied, and a change takes up to 50
/// µs on a busy host. But each entry also costs the leader a round trip to the other managers.
pub const ENTRY_CHANGES: usize = 400;
/// How much text the changes of one entry may have. The log refuses a larger entry than [`CHANGE_MAX_BYTES`].
const ENTRY_TEXT_BYTES: usize = CHANGE_MAX_BYTES / 2;

/// Why a slot is not at its goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    pub text: String,
    /// Whether the slot waits for a repair or for a user. Otherwise it goes on by itself.
    pub is_blocked: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Draft {
    changes: Vec<TaskChange>,
    /// Forgetting tasks is never urgent, so these changes only fill the space that the others leave.
    forget: Vec<TaskChange>,
    /// How many changes were requested, including those that did not fit.
    pub(crate) asked: usize,
    wake_at: Option<Timestamp>,
    /// `None` if nobody reads them.
    reasons: Option<BTreeMap<TaskId, Reason>>,
}

impl Draft {
    /// A draft that records reasons.
    pub(crate) fn explaining() -> Self {
        Self { reasons: Some(BTreeMap::new()), ..Self::default() }
    }

    /// An empty draft for changes that may still be dropped. See [`Draft::accept`].
    pub(crate) fn tentative(&self) -> Self {
        if self.reasons.is_some() { Self::explaining() } else { Self::default() }
    }

    pub(crate) fn accept(&mut self, tentative: Self) {
        tentative.changes.into_iter().for_each(|change| self.push(change));
        tentative.wake_at.into_iter().for_each(|at| self.wake(at));
        if let Some(reasons) = &mut self.reasons {
            reasons.extend(tentative.reasons.into_iter().flatten());
        }
    }

    pub(crate) fn explain(&mut self, task: TaskId, is_blocked: bool, text: impl FnOnce() -> String) {
        if let Some(reasons) = &mut self.reasons {
            reasons.insert(task, Reason { text: text(), is_blocked });
        }
    }

    pub(crate) fn into_reasons(self) -> BTreeMap<TaskId, Reason> {
        self.reasons.unwrap_or_default()
    }

    /// Whether less than `time` has passed since `since`. If so, the leader decides again when it has.
    pub(crate) fn waits(&mut self, since: Timestamp, time: Duration, now: Timestamp) -> bool {
        let end = due(since, time, now);
        end.into_iter().for_each(|at| self.wake(at));
        end.is_some()
    }

    /// Whether no more changes fit. Callers stop then, so that no change is proposed without one that it depends on.
    pub(crate) fn is_full(&self) -> bool {
        self.changes.len() >= BATCH_CHANGES
    }

    /// Drops the change if the batch is full: the next decision requests it again.
    pub(crate) fn push(&mut self, change: TaskChange) {
        self.asked += 1;
        if !self.is_full() {
            self.changes.push(change);
        }
    }

    /// Whether the batch has space to forget one more task.
    pub(crate) fn may_forget(&self) -> bool {
        self.changes.len() + self.forget.len() < BATCH_CHANGES
    }

    pub(crate) fn forget(&mut self, change: TaskChange) {
        self.asked += 1;
        if self.may_forget() {
            self.forget.push(change);
        }
    }

    pub(crate) fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// The earliest time that was passed to [`Draft::wake`] since the last call.
    pub(crate) fn take_wake(&mut self) -> Option<Timestamp> {
        self.wake_at.take()
    }

    /// Splits the batch into log entries. Other entries may come between them, because `apply` checks each change by
    /// itself and skips those that are out of date.
    pub(crate) fn into_commands(mut self) -> Vec<Command> {
        let left = BATCH_CHANGES.saturating_sub(self.changes.len());
        self.changes.extend(self.forget.into_iter().take(left));
        entries(self.changes)
    }
}

/// Splits changes into log entries of limited length and size.
pub(crate) fn entries(changes: impl IntoIterator<Item = TaskChange>) -> Vec<Command> {
    let mut parts: Vec<(Vec<TaskChange>, usize)> = Vec::new();
    for change in changes {
        let bytes = text_bytes(&change);
        match parts.last_mut() {
            Some((part, size)) if part.len() < ENTRY_CHANGES && *size + bytes <= ENTRY_TEXT_BYTES => {
                part.push(change);
                *size += bytes;
            }
            Some(_) | None => parts.push((vec![change], bytes)),
        }
    }
    parts.into_iter().map(|(changes, _)| Command::Orchestrate { changes }).collect()
}

/// The size of the parts of a change that can quote a user's text.
fn text_bytes(change: &TaskChange) -> usize {
    match change {
        TaskChange::Create { why_pending: why, .. }
        | TaskChange::CreateSuccessor { why_pending: why, .. }
        | TaskChange::StepUpdate { why, .. }
        | TaskChange::Pend { why, .. }
        | TaskChange::Reject { why, .. }
        | TaskChange::Shutdown { why, .. } => why.len(),
        TaskChange::Claim { volumes, .. } => volumes.iter().map(|(at, name)| at.len() + name.as_str().len()).sum(),
        TaskChange::NameTask { hostname, .. } => hostname.len(),
        TaskChange::NoteAnswered { routes, found, .. } => routes.iter().chain(found).map(String::len).sum(),
        TaskChange::Prepare { .. }
        | TaskChange::CancelPreparation { .. }
        | TaskChange::Prove { .. }
        | TaskChange::Refute { .. }
        | TaskChange::Retire { .. }
        | TaskChange::SetContact { .. }
        | TaskChange::EndMoveLease { .. }
        | TaskChange::Begin { .. }
        | TaskChange::Rebalanced { .. }
        | TaskChange::EndRun { .. }
        | TaskChange::Assign { .. }
        | TaskChange::EndWithDrain { .. }
        | TaskChange::Orphan { .. }
        | TaskChange::GiveUp { .. }
        | TaskChange::AcceptLease { .. }
        | TaskChange::OfferLease { .. }
        | TaskChange::WaiveLease { .. }
        | TaskChange::EndUnhealthy { .. }
        | TaskChange::Forget { .. } => 0,
    }
}

/// The time at which `delay` after `since` ends, or `None` if it has ended. If `since` is later than `now + delay`, it
/// was written by a leader whose clock was ahead, and there is no wait.
pub(crate) fn due(since: Timestamp, delay: Duration, now: Timestamp) -> Option<Timestamp> {
    let at = since + delay;
    (at > now && since <= now + delay).then_some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_reasons_make_short_entries_and_no_change_is_lost() {
        let pend = |task| TaskChange::Pend { task: TaskId(task), why: "x".repeat(10_000) };
        let mut all = Vec::new();
        for entry in entries((0..1_000).map(pend)) {
            let Command::Orchestrate { changes } = entry else { panic!("{entry:?}") };
            assert!(changes.len() * 10_000 < CHANGE_MAX_BYTES, "{} changes", changes.len());
            all.extend(changes);
        }
        assert!(all.into_iter().eq((0..1_000).map(pend)));
    }
}
