//! The hop from a host that was asked at a published port (the *entry*) to a host with a task.

use serde::{Deserialize, Serialize};

use crate::{Invalid, Mtu, Vtep};

/// A small number that a host keeps for as long as it is in the cluster. The seats of two hosts fit into one IPv4 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct Seat(u16);

impl Seat {
    pub const BITS: u32 = 13;
    /// Without the numbers of a subnet itself, its gateway and its broadcast.
    pub const MAX: u32 = (1 << Self::BITS) - 3;

    /// All seats, beginning with one that follows from this number.
    pub fn all_from(number: u64) -> impl Iterator<Item = Self> {
        let most = u64::from(Self::MAX);
        (0..most).map(move |nth| Self(((number % most + most - 1 + nth) % most + 1) as u16))
    }
}

impl TryFrom<u32> for Seat {
    type Error = Invalid;

    fn try_from(n: u32) -> Result<Self, Invalid> {
        let seat = u16::try_from(n).ok().filter(|_| (1..=Self::MAX).contains(&n));
        seat.map(Self).ok_or_else(|| Invalid::new("seat", n, format!("a number from 1 to {}", Self::MAX)))
    }
}

impl From<Seat> for u32 {
    fn from(seat: Seat) -> u32 {
        seat.0.into()
    }
}

/// A host's own part in the hop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Relaying {
    pub seat: Seat,
    /// The smallest underlay MTU of all hosts with a seat.
    pub underlay: Mtu,
}

/// The other end of the hop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seated {
    pub seat: Seat,
    pub vtep: Vtep,
}

/// A host with tasks of a service, as the entries see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Relayed {
    pub to: Seated,
    /// The address families at which its published ports reach the tasks that serve.
    pub has_v4: bool,
    pub has_v6: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_search_meets_every_seat_once() {
        for number in [0, 1, 7, u64::from(Seat::MAX), u64::MAX] {
            let all: BTreeSet<Seat> = Seat::all_from(number).collect();
            assert_eq!(all.len(), Seat::MAX as usize);
            assert!(all.into_iter().all(|seat| Seat::try_from(u32::from(seat)) == Ok(seat)));
        }
        assert_eq!(Seat::all_from(7).next(), Some(Seat(7)));
    }
}
