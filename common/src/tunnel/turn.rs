//! The links of networks that ask for encryption in a cluster that has no transport yet. Hosts of release 0.4 know no others.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of a key rotation by a leader of release 0.4, called a turn. Each turn has its own links, so the previous turn's
/// links carry packets until the new ones work. 0 means that no network has had such links.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Turn(pub u64);

impl Turn {
    /// This turn and the previous one. A host has links for both.
    pub fn and_last(self) -> impl Iterator<Item = Turn> {
        (self.0.saturating_sub(1).max(1)..=self.0).map(Turn)
    }

    /// This turn and the next one, which together use all tunnel ports. Empty if no network was ever encrypted.
    pub fn and_next(self) -> impl Iterator<Item = Turn> {
        let turns = if self.0 == 0 { 0..0 } else { self.0..self.0 + 2 };
        turns.map(Turn)
    }

    /// The UDP port of this turn's links. Turns alternate between two ports above the VXLAN port.
    pub fn port(self, data_path_port: u16) -> u16 {
        let own = if self.0.is_multiple_of(2) { 10_000 } else { 10_001 };
        data_path_port.checked_add(own).unwrap_or_else(|| data_path_port.wrapping_sub(own))
    }
}

impl fmt::Display for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_has_the_links_of_two_turns_on_two_ports() {
        let turns = |n| Turn(n).and_last().map(|turn| turn.0).collect::<Vec<_>>();
        assert_eq!((turns(0), turns(1), turns(2), turns(9)), (vec![], vec![1], vec![1, 2], vec![8, 9]));
        assert_eq!((Turn(8).port(4789), Turn(9).port(4789)), (14_789, 14_790));
        for port in [1024, 49_151, 60_000, u16::MAX] {
            assert_ne!(Turn(8).port(port), Turn(9).port(port), "{port}");
        }
    }
}
