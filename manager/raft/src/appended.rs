//! AppendEntries and its answer as members send them. openraft leaves the encoding to its user, and a manager of any release
//! must be able to read it.

use openraft::{
    raft::{AppendEntriesRequest, AppendError, AppendResult},
    vote::RaftLeaderId as _,
};
use serde::{Deserialize, Serialize};
use shoal_common::{LogIndex, timeline::Timelines};
use shoal_state::State;

use crate::types::{Entry, LogId, TypeConfig, Vote};

/// openraft's request, and further fields that earlier releases ignore.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Append {
    pub(crate) vote: Vote,
    pub(crate) prev_log_id: Option<LogId>,
    pub(crate) entries: Vec<Entry>,
    leader_commit: Option<LogId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<Committed>,
    /// See [`crate::Consensus::is_stalled`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_stalled: bool,
}

/// Which history a member has applied, and how far.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Committed {
    pub(crate) applied: LogIndex,
    pub(crate) timelines: Timelines,
}

impl Committed {
    pub(crate) fn of(state: &State) -> Self {
        Self {
            applied: state.applied,
            timelines: state.cluster.as_ref().map(|it| it.timelines.clone()).unwrap_or_default(),
        }
    }
}

impl Append {
    pub(crate) fn new(request: AppendEntriesRequest<TypeConfig>, history: Option<Committed>, is_stalled: bool) -> Self {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        Self { vote, prev_log_id, entries, leader_commit, history, is_stalled }
    }

    pub(crate) fn term(&self) -> u64 {
        self.vote.leader_id().term()
    }

    /// The last entry of the request, or the preceding one if it has none.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries.last().map(|entry| entry.log_id).or(self.prev_log_id)
    }

    pub(crate) fn into_request(self) -> AppendEntriesRequest<TypeConfig> {
        let Self { vote, prev_log_id, entries, leader_commit, history: _, is_stalled: _ } = self;
        AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Appended {
    /// The member has all entries of the request.
    Success,
    /// The member has the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The member lacks the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

impl Appended {
    /// `last` is the last entry of the request, or the preceding one if it has none.
    pub(crate) fn of(result: AppendResult<TypeConfig>, last: Option<LogId>) -> Self {
        match result {
            Ok(upto) if upto == last => Self::Success,
            Ok(upto) => Self::PartialSuccess(upto),
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// `None`: the answer does not fit the request, because every log can continue after no entry.
    pub(crate) fn into_result(self, prev: Option<LogId>, last: Option<LogId>) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(upto) => Ok(upto),
            Self::Conflict => Err(AppendError::Conflict { log_id: prev?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn earlier_releases_read_a_request_with_a_history_and_send_one_without() {
        let plain =
            AppendEntriesRequest { vote: Vote::new(2, 1), prev_log_id: None, entries: vec![], leader_commit: None };
        let sent = codec::encode(&Append::new(plain.clone(), Some(Committed::of(&State::default())), true)).unwrap();
        assert_eq!(codec::decode::<AppendEntriesRequest<TypeConfig>>(&sent).unwrap().vote, plain.vote);
        assert_eq!(codec::encode(&plain).unwrap(), codec::encode(&Append::new(plain, None, false)).unwrap());
    }

    #[test]
    fn answers_keep_the_bytes_that_earlier_releases_read() {
        assert_eq!(codec::encode(&Appended::Success).unwrap(), b"\x01\xa7Success");
        assert_eq!(codec::encode(&Appended::Conflict).unwrap(), b"\x01\xa8Conflict");
        assert_eq!(codec::encode(&Appended::PartialSuccess(None)).unwrap(), b"\x01\x81\xaePartialSuccess\xc0");
        let higher = codec::encode(&Appended::HigherVote(Vote::new(2, 1))).unwrap();
        assert!(higher.starts_with(b"\x01\x81\xaaHigherVote"));
    }
}
