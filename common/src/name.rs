//! Names that users choose. They become DNS labels, so they have to be valid labels.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};

use crate::Invalid;

/// A name that can stand as one DNS label (RFC 1123 §2.1), plus `_` inside, which Compose stacks put between
/// stack and service. Lower case only, because DNS compares without case and two names must never collide.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Name(String);

impl Name {
    /// The longest DNS label (RFC 1035 §2.3.4).
    pub const MAX_BYTES: usize = 63;

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
        let fits = s.len() <= Self::MAX_BYTES
            && edge(s.chars().next())
            && edge(s.chars().last())
            && s.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_');
        if fits { Ok(Self(s.to_owned())) } else { Err(Invalid::new("name", s, EXPECTED)) }
    }
}

const EXPECTED: &str = "a DNS label: 1 to 63 of a-z, 0-9, '-' and '_', beginning and ending with a letter or digit";

impl TryFrom<String> for Name {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<Name> for String {
    fn from(n: Name) -> Self {
        n.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// An additional name of a service in a network: one [`Name`], or several separated by dots.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Alias(String);

impl Alias {
    /// The longest DNS name (RFC 1035 §2.3.4), minus the prefix `tasks.`.
    const MAX_BYTES: usize = 247;

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Alias {
    type Err = Invalid;

    /// Accepts upper case too, because DNS ignores case.
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let lower = s.to_ascii_lowercase();
        let fits = lower.len() <= Self::MAX_BYTES && lower.split('.').all(|label| label.parse::<Name>().is_ok());
        let expected = "DNS labels with dots between them, such as db or db.shop.internal: 247 bytes at most";
        if fits { Ok(Self(lower)) } else { Err(Invalid::new("alias", s, expected)) }
    }
}

impl TryFrom<String> for Alias {
    type Error = Invalid;

    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<Alias> for String {
    fn from(alias: Alias) -> Self {
        alias.0
    }
}

impl fmt::Display for Alias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The key of a label (`--label KEY=VALUE`). Values are free text.
pub type Label = String;
/// Labels, ordered so that two runs print the same.
pub type Labels = BTreeMap<Label, String>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_a_dns_label() {
        for good in ["web", "a", "web-1", "stack_web", "9lives", &"x".repeat(63)] {
            assert!(good.parse::<Name>().is_ok(), "{good}");
        }
        for bad in ["", "-web", "web-", "_web", "Web", "we b", "web.a", "wéb", "web\n", &"x".repeat(64)] {
            assert!(bad.parse::<Name>().is_err(), "{bad}");
        }
    }
}
