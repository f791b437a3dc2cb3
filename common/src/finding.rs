//! What can be wrong: the faults that `doctor` and `trace` find, the conditions of hosts, and the reasons why a manager
//! does not start.

mod codes;
mod command;

use std::{fmt, str::FromStr};

use crate::Invalid;

pub use codes::Code;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something does not work.
    Error,
    /// Everything works, but this may become an error.
    Warning,
    /// The user may want it so. A note is no finding: it changes no status, and reaches no webhook or metric.
    Note,
}

impl Severity {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

impl Code {
    /// The remedy for a fault of this host, and of the service or container with this name. An empty argument leaves its
    /// placeholder.
    pub fn remedy_for(self, host: &str, name: &str) -> String {
        let host = if host.is_empty() { "HOST" } else { host };
        let name = if name.is_empty() { "NAME" } else { name };
        self.remedy().split("HOST").map(|part| part.replace("NAME", name)).collect::<Vec<_>>().join(host)
    }

    /// Whether the fault concerns the network path between two hosts.
    pub const fn is_of_a_path(self) -> bool {
        matches!(self, Self::PathBroken | Self::PathNarrow | Self::PathDropsTcp)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Code {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let found = Self::ALL.iter().find(|code| code.as_str().eq_ignore_ascii_case(text));
        found.copied().ok_or_else(|| Invalid::new("code", text, "one of the codes that 'shoal explain' lists"))
    }
}

#[cfg(test)]
mod tests;
