//! Quotas: how much of the cluster a stack may have.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, str::FromStr};

use crate::Invalid;

/// What a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Resource {
    /// The replicas of services, and the standalone containers.
    Tasks,
    /// Counted in bytes.
    Memory,
    /// Counted in billionths of a core.
    Cpus,
    Networks,
}

/// The most of each resource. A resource that is missing has no limit.
pub type Quota = BTreeMap<Resource, u64>;

impl Resource {
    pub const ALL: [Self; 4] = [Self::Tasks, Self::Memory, Self::Cpus, Self::Networks];

    /// An amount without the name of the resource: `3`, `512 MiB`, `1.5`.
    pub fn figure(self, amount: u64) -> String {
        let scaled = |unit: u64| (amount as f64 / unit as f64 * 1000.0).round() / 1000.0;
        match self {
            Self::Tasks | Self::Networks => amount.to_string(),
            Self::Memory if amount >= 1 << 30 => format!("{} GiB", scaled(1 << 30)),
            Self::Memory if (1..1 << 20).contains(&amount) => format!("{amount} bytes"),
            Self::Memory => format!("{} MiB", scaled(1 << 20)),
            Self::Cpus => scaled(1_000_000_000).to_string(),
        }
    }
}

impl FromStr for Resource {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let found = Self::ALL.into_iter().find(|resource| resource.to_string() == s);
        found.ok_or_else(|| Invalid::new("resource", s, "tasks, memory, cpus or networks"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_in_the_units_of_the_flags() {
        let figures = [(Resource::Memory, 3 << 29), (Resource::Memory, 6 << 20), (Resource::Cpus, 250_000_000)];
        assert_eq!(figures.map(|(resource, amount)| resource.figure(amount)), ["1.5 GiB", "6 MiB", "0.25"]);
    }
}
