//! CPU, memory and processes.

use serde::{Deserialize, Serialize};

use crate::Invalid;

/// CPU in billionths of a core, memory in bytes. 0 means no limit or no reservation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Amount {
    pub nano_cpus: u64,
    pub memory_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resources {
    /// The most CPU and memory that a container may use. The host's kernel enforces this.
    pub limits: Amount,
    /// The CPU and memory that the scheduler counts against the host's capacity.
    pub reservations: Amount,
    /// Limit of processes and threads. 0: not set, so the host's default applies. See also [`Self::PIDS_UNLIMITED`].
    pub pids_limit: u64,
}

impl Resources {
    /// The `pids_limit` that means no limit.
    pub const PIDS_UNLIMITED: u64 = crate::parse::PIDS_UNLIMITED;

    /// With less memory, no process starts. Docker has the same minimum.
    pub const MIN_MEMORY_BYTES: u64 = 6 << 20;

    /// Refuses a memory limit in which nothing can run. `field` is the name of the memory limit in the error.
    pub fn check(&self, field: &str) -> Result<(), Invalid> {
        match self.limits.memory_bytes {
            0 | Self::MIN_MEMORY_BYTES.. => Ok(()),
            few => Err(Invalid::new(field, few, "at least 6m (6291456 bytes), or 0 for no limit")),
        }
    }
}
