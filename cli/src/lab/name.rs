//! Names of a lab's hosts.

use serde::{Deserialize, Serialize};
use shoal_common::node::Role;
use std::{
    cmp::Ordering,
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use crate::args::lab::{MAX_MANAGERS, MAX_WORKERS};

const FIRST_MANAGER: u8 = 11;
const FIRST_WORKER: u8 = 101;

/// The name of a host: `m2` is the second host that starts as a manager. The host's addresses follow from its name.
/// Every lab uses the same ones, because each lab's switch is a separate network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct HostName {
    role: Role,
    /// Hosts are numbered from 1.
    number: u8,
}

impl HostName {
    /// The hosts of a lab, managers first.
    pub(super) fn all(managers: u8, workers: u8) -> impl Iterator<Item = Self> {
        let of = |role, count| (1..=count).map(move |number| Self { role, number });
        of(Role::Manager, managers).chain(of(Role::Worker, workers))
    }

    pub(super) fn role(self) -> Role {
        self.role
    }

    fn last_byte(self) -> u8 {
        let first = match self.role {
            Role::Manager => FIRST_MANAGER,
            Role::Worker => FIRST_WORKER,
        };
        first + (self.number - 1)
    }

    pub(super) fn v4(self) -> Ipv4Addr {
        Ipv4Addr::new(172, 31, 0, self.last_byte())
    }

    pub(super) fn v6(self) -> Ipv6Addr {
        Ipv6Addr::new(0xfd5a, 0x10ab, 0, 0, 0, 0, 0, self.last_byte().into())
    }

    /// The MAC address survives a power-off, like that of a real network card, because other hosts may have cached it.
    pub(super) fn mac(self) -> String {
        format!("02:5a:ac:1f:00:{:02x}", self.last_byte())
    }
}

/// Sorts managers before workers.
impl Ord for HostName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.last_byte().cmp(&other.last_byte())
    }
}

impl PartialOrd for HostName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = match self.role {
            Role::Manager => 'm',
            Role::Worker => 'w',
        };
        write!(f, "{letter}{}", self.number)
    }
}

impl FromStr for HostName {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, String> {
        let bad = || format!("{s} is not a host's name: expected m1, m2, … or w1, w2, …");
        let (role, number, max) = match s.split_at_checked(1) {
            Some(("m", number)) => (Role::Manager, number, MAX_MANAGERS),
            Some(("w", number)) => (Role::Worker, number, MAX_WORKERS),
            Some(_) | None => return Err(bad()),
        };
        let host = Self { role, number: number.parse().map_err(|_| bad())? };
        if i64::from(host.number) > max || host.to_string() != s || host.number == 0 { Err(bad()) } else { Ok(host) }
    }
}

impl From<HostName> for String {
    fn from(host: HostName) -> Self {
        host.to_string()
    }
}

impl TryFrom<String> for HostName {
    type Error = String;

    fn try_from(s: String) -> Result<Self, String> {
        s.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::lab::LabName;
    use std::collections::BTreeSet;

    #[test]
    fn every_host_of_the_largest_lab_has_its_own_addresses_and_is_read_back() {
        let all: Vec<HostName> = HostName::all(50, 150).collect();
        assert_eq!(all.iter().map(|h| h.v4()).collect::<BTreeSet<_>>().len(), 200);
        assert_eq!(all.iter().map(|h| h.mac()).collect::<BTreeSet<_>>().len(), 200);
        for host in all {
            assert_eq!(host.to_string().parse(), Ok(host));
        }
        let m1: HostName = "m1".parse().unwrap();
        assert_eq!((m1.v4().to_string(), m1.v6().to_string()), ("172.31.0.11".into(), "fd5a:10ab::b".into()));
        assert_eq!("w2".parse::<HostName>().unwrap().v4().to_string(), "172.31.0.102");
    }

    #[test]
    fn bad_host_names_are_refused() {
        for name in ["", "m", "m0", "m01", "m51", "w151", "w256", "x1", "1", "m+1", "ü1", "../m1"] {
            assert!(name.parse::<HostName>().is_err(), "{name}");
        }
    }

    #[test]
    fn a_labs_name_cannot_leave_its_directory() {
        for name in ["", ".", "..", "a/b", "-x", "Lab", "a b", &"a".repeat(33)] {
            assert!(name.parse::<LabName>().is_err(), "{name}");
        }
        assert!("test-3".parse::<LabName>().is_ok());
    }
}
