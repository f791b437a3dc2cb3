//! Why a proposal or a read was not answered.

use openraft::errors::Fatal;
use shoal_common::Level;
use std::time::Duration;
use tonic::Code;

use crate::{transport::SendError, types::TypeConfig};

/// Size limit of one log entry. Later entries wait while it is sent, and each manager keeps it in memory.
pub const MAX_ENTRY_BYTES: usize = shoal_common::limits::CHANGE_MAX_BYTES;

/// Why there is no answer. `NotInitialised`, `Unread`, `TooLarge` and `AboveLevel` mean that nothing was changed. After
/// any other error the change may still have been made: retry with the same request id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this manager has no cluster yet")]
    NotInitialised,
    #[error("the managers have no leader; electing one needs a majority of them ({reachable})")]
    NoLeader { reachable: String },
    #[error(
        "the managers have not confirmed this: {why}; a change may still have been made, so check before you repeat it"
    )]
    Unconfirmed { why: String },
    #[error("cannot read the state of the cluster: {why}")]
    Unread { why: String },
    #[error(
        "the change needs {bytes} bytes in the managers' log, and the limit is {MAX_ENTRY_BYTES}: make it smaller or \
         split it"
    )]
    TooLarge { bytes: usize },
    #[error("this manager has stopped: {0}")]
    Stopped(String),
    #[error(
        "this needs feature level {needs} of the managers' log, and the cluster is at level {level}: upgrade every \
         host to a version of Shoal that knows level {needs} ('shoal cluster upgrade --check' names the next one), then try again"
    )]
    AboveLevel { needs: Level, level: Level },
}

/// Why this member could not answer as the leader.
#[derive(Debug)]
pub enum LeaderError {
    /// It does not lead, and has logged nothing.
    NotLeader,
    /// The proposal may still take effect.
    Unsure(String),
}

impl ProposeError {
    pub(crate) fn of_a_read(self) -> Self {
        if let Self::Unconfirmed { why } = self { Self::Unread { why } } else { self }
    }

    pub(crate) fn late(limit: Duration) -> Self {
        Self::Unconfirmed { why: format!("no majority of the managers has answered within {limit:?}") }
    }
}

impl LeaderError {
    pub(crate) fn because(self) -> Option<String> {
        match self {
            LeaderError::NotLeader => None,
            LeaderError::Unsure(why) => Some(why),
        }
    }
}

/// Whether an encoded proposal may be logged.
pub(crate) fn fits(encoded: &[u8]) -> Result<(), ProposeError> {
    match encoded.len() {
        bytes if bytes <= MAX_ENTRY_BYTES => Ok(()),
        bytes => Err(ProposeError::TooLarge { bytes }),
    }
}

pub(crate) fn reason(error: SendError) -> Option<String> {
    match &error {
        SendError::Status { status, .. } if status.code() == Code::FailedPrecondition => None,
        _ => Some(error.to_string()),
    }
}

pub(crate) fn stopped(fatal: &Fatal<TypeConfig>) -> ProposeError {
    ProposeError::Stopped(fatal.to_string())
}
