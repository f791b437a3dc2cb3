//! The errors with which a member refuses its own files.

use shoal_common::finding::Code;
use std::io;

/// Why a member does not start with the files that it finds. If it started, it could lose acknowledged entries or vote
/// twice.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {why}")]
pub struct Refusal {
    pub code: Code,
    pub why: String,
}

pub(crate) fn refuse(code: Code, why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, Refusal { code, why })
}

pub(crate) fn behind(why: String) -> io::Error {
    refuse(Code::LogBehind, why)
}

/// The error for acknowledged data that cannot be read.
pub(crate) fn damaged(why: String) -> io::Error {
    refuse(Code::LogDamaged, why)
}

/// Returns the refusal that an error carries, if any.
pub(crate) fn refusal(error: &io::Error) -> Option<&Refusal> {
    error.get_ref()?.downcast_ref()
}
