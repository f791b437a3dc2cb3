//! One record of the audit log: who changed what, from where, and whether it was refused.

use serde::{Deserialize, Serialize};
use shoal_common::{LogIndex, Timestamp};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// Counts the records, so that a reader notices a gap.
    pub number: u64,
    pub entry: LogIndex,
    pub at: Timestamp,
    pub user: String,
    /// The host that took the call, and where it came from.
    pub from: String,
    /// The name of the command or the call: `CreateService`.
    pub action: String,
    pub target: String,
    pub refusal: Option<String>,
}

impl Record {
    /// How many records the state keeps. A manager that misses more than these has a gap in its file.
    pub const KEPT: usize = 2048;
    /// Longer texts are cut.
    pub const TEXT_CHARS: usize = 200;
}
