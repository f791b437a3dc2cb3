//! Faults that are put into the code to test whether the simulation detects them. Each one is enabled by `mutant!` in a
//! single place. Without the feature `sim` that is `false`, and none of it is compiled.

use std::cell::Cell;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// The log is written and acknowledged, but never synced.
    NoSync,
    /// Entries are reported to Raft as durable before they are written.
    CallbackBeforeSync,
    /// A vote counts before it is durable.
    VoteUnsynced,
    /// A snapshot gets its name before its bytes are durable.
    PointerBeforePieces,
    /// A member whose files are missing starts as if it were new.
    EmptyAccepted,
    /// A member whose log is shorter than what it acknowledged starts anyway.
    ShorterAccepted,
    /// A freed address is reused at once.
    AddressReused,
    /// A host acts on an older assignment than before.
    OlderGeneration,
    /// A command is logged although not every manager knows it.
    LevelIgnored,
    /// A failed sync outside of Raft does not end the member.
    FailureUnheard,
    /// openraft's `allow_log_reversion`: a follower's log may be shorter than it was, and the leader sends it again.
    LogReversion,
    /// A process leads without beginning a timeline.
    NoTimelines,
    /// A member follows a leader that contradicts its committed entries.
    ContradictionIgnored,
    /// A machine that is known to be a copy gets assignments.
    CopiesAdmitted,
    /// A manager whose address answers as another node keeps its vote.
    ReplacedManagerStays,
}

impl Mutant {
    pub const ALL: [Mutant; 15] = [
        Mutant::NoSync,
        Mutant::CallbackBeforeSync,
        Mutant::VoteUnsynced,
        Mutant::PointerBeforePieces,
        Mutant::EmptyAccepted,
        Mutant::ShorterAccepted,
        Mutant::AddressReused,
        Mutant::OlderGeneration,
        Mutant::LevelIgnored,
        Mutant::FailureUnheard,
        Mutant::LogReversion,
        Mutant::NoTimelines,
        Mutant::ContradictionIgnored,
        Mutant::CopiesAdmitted,
        Mutant::ReplacedManagerStays,
    ];

    pub fn named(name: &str) -> Option<Mutant> {
        Self::ALL.into_iter().find(|m| format!("{m:?}") == name)
    }
}

thread_local! {
    static AT_WORK: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Activates this fault on the present thread. A run of the simulation has one thread.
pub(super) fn begin(mutant: Option<Mutant>) {
    AT_WORK.set(mutant);
    shoal_state::pool::REUSES_AT_ONCE.set(mutant == Some(Mutant::AddressReused));
}

pub(crate) fn at_work(mutant: Mutant) -> bool {
    AT_WORK.get() == Some(mutant)
}
