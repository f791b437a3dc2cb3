//! The answer to AppendEntries as members send it. openraft leaves the encoding to its user, and a manager of any release
//! must be able to read it.

use openraft::raft::{AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use crate::types::{LogId, TypeConfig, Vote};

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
    fn answers_keep_the_bytes_that_earlier_releases_read() {
        assert_eq!(codec::encode(&Appended::Success).unwrap(), b"\x01\xa7Success");
        assert_eq!(codec::encode(&Appended::Conflict).unwrap(), b"\x01\xa8Conflict");
        assert_eq!(codec::encode(&Appended::PartialSuccess(None)).unwrap(), b"\x01\x81\xaePartialSuccess\xc0");
        let higher = codec::encode(&Appended::HigherVote(Vote::new(2, 1))).unwrap();
        assert!(higher.starts_with(b"\x01\x81\xaaHigherVote"));
    }
}
