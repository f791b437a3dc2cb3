//! Which nodes may run the tasks of a service.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr, time::Duration};

use crate::{Invalid, Platform};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Placement {
    pub constraints: Vec<Constraint>,
    /// How many tasks one node may run. 0 means no limit.
    pub max_replicas_per_node: u32,
    /// The spread preferences, with the most important first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preferences: Vec<Preference>,
    /// Whether tasks move to hosts that become available, so that the spread stays even.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebalances: bool,
    /// The platforms that the image exists for. Empty: unknown, so any node may try.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<Platform>,
    /// How long a host may be silent before its tasks are replaced. `None`: as soon as it counts as down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_after: Option<ReplaceAfter>,
}

/// The value of `--replace-after`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ReplaceAfter {
    Silence(Duration),
    /// The tasks wait for their host, until a user removes it.
    Never,
}

impl ReplaceAfter {
    /// The longest time. `never` is there for more.
    pub const MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);
}

impl FromStr for ReplaceAfter {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        if s == "never" {
            return Ok(Self::Never);
        }
        let time = crate::parse::duration(s).ok().filter(|time| *time <= Self::MAX);
        time.map(Self::Silence)
            .ok_or_else(|| Invalid::new("replace-after", s, "never, or a time up to 168h, such as 2m"))
    }
}

impl fmt::Display for ReplaceAfter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silence(time) if time.subsec_millis() == 0 => write!(f, "{}s", time.as_secs()),
            Self::Silence(time) => write!(f, "{}ms", time.as_millis()),
            Self::Never => f.write_str("never"),
        }
    }
}

impl Placement {
    /// The limit for `platforms`. Even the most portable public images have only about a dozen.
    pub const MAX_PLATFORMS: usize = 64;

    /// Whether a constraint names the one host on which tasks may run.
    pub fn names_one_host(&self) -> bool {
        self.constraints.iter().any(|c| c.equal && matches!(c.key, ConstraintKey::NodeId | ConstraintKey::Hostname))
    }
}

/// `spread=node.labels.zone`: each value of the key gets an equal share of the tasks. Nodes without the label only get
/// tasks that fit nowhere else.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Preference {
    pub spread: ConstraintKey,
}

/// A condition that a node must meet, such as `node.labels.disk==ssd`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Constraint {
    pub key: ConstraintKey,
    pub equal: bool,
    pub value: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConstraintKey {
    NodeId,
    Hostname,
    Role,
    PlatformOs,
    PlatformArch,
    Label(String),
}

impl FromStr for Constraint {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bad = || Invalid::new("constraint", s, format!("KEY==VALUE or KEY!=VALUE, where KEY is {KEYS}"));
        let (key, equal, value) = match (s.split_once("=="), s.split_once("!=")) {
            (Some((k, v)), None) => (k, true, v),
            (None, Some((k, v))) => (k, false, v),
            (Some(_), Some(_)) | (None, None) => return Err(bad()),
        };
        let key = ConstraintKey::of(key.trim()).ok_or_else(bad)?;
        let value = value.trim();
        if value.is_empty() { Err(bad()) } else { Ok(Self { key, equal, value: value.to_owned() }) }
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let op = if self.equal { "==" } else { "!=" };
        write!(f, "{}{op}{}", self.key, self.value)
    }
}

const KEYS: &str =
    "node.id, node.hostname, node.role, node.platform.os, node.platform.arch, node.labels.NAME or engine.labels.NAME";

impl ConstraintKey {
    fn of(text: &str) -> Option<Self> {
        Some(match text {
            "node.id" => Self::NodeId,
            "node.hostname" => Self::Hostname,
            "node.role" => Self::Role,
            "node.platform.os" => Self::PlatformOs,
            "node.platform.arch" => Self::PlatformArch,
            other => {
                // Shoal has no engine labels, so Docker's `engine.labels.` means the labels of the node.
                let label = other.strip_prefix("node.labels.").or_else(|| other.strip_prefix("engine.labels."));
                let label = label.filter(|label| !label.is_empty())?;
                Self::Label(label.to_owned())
            }
        })
    }
}

impl fmt::Display for ConstraintKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeId => f.write_str("node.id"),
            Self::Hostname => f.write_str("node.hostname"),
            Self::Role => f.write_str("node.role"),
            Self::PlatformOs => f.write_str("node.platform.os"),
            Self::PlatformArch => f.write_str("node.platform.arch"),
            Self::Label(label) => write!(f, "node.labels.{label}"),
        }
    }
}

impl FromStr for Preference {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let spread = s.strip_prefix("spread=").and_then(|key| ConstraintKey::of(key.trim()));
        let bad = || Invalid::new("placement-pref", s, format!("spread=KEY, where KEY is {KEYS}"));
        spread.map(|spread| Self { spread }).ok_or_else(bad)
    }
}

impl fmt::Display for Preference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "spread={}", self.spread)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_constraint_reads_back_what_it_prints() {
        for s in ["node.labels.disk==ssd", "node.role!=manager", "node.hostname==w1", "node.id==node-3"] {
            assert_eq!(s.parse::<Constraint>().map(|c| c.to_string()), Ok(s.to_owned()));
        }
        for s in ["", "node.role", "node.role==", "nope==x", "node.labels.==x", "a==b!=c"] {
            assert!(s.parse::<Constraint>().is_err(), "{s}");
        }
    }

    #[test]
    fn a_time_to_replace_after_reads_back_what_it_prints() {
        for s in ["never", "0s", "90s", "1500ms"] {
            assert_eq!(s.parse::<ReplaceAfter>().map(|after| after.to_string()), Ok(s.to_owned()));
        }
        for s in ["", "soon", "-1s", "169h"] {
            assert!(s.parse::<ReplaceAfter>().is_err(), "{s}");
        }
    }

    #[test]
    fn a_preference_names_a_key_that_nodes_have() {
        for s in ["spread=node.labels.zone", "spread=node.hostname"] {
            assert_eq!(s.parse::<Preference>().map(|p| p.to_string()), Ok(s.to_owned()));
        }
        for s in ["", "node.labels.zone", "spread=", "spread=zone", "spread=engine.labels.", "binpack=node.id"] {
            assert!(s.parse::<Preference>().is_err(), "{s}");
        }
    }
}
