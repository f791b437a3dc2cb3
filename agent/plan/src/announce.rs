//! The addresses to announce after a plan. A neighbour that remembers an earlier holder's MAC address would otherwise send
//! there for most of a minute.

use shoal_common::{LinkName, MacAddr};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{names, ns::Ns, op::Op};

/// For each link, the addresses to announce on it. One of another host comes with its MAC address.
pub type Announcements = BTreeMap<(Ns, LinkName), Vec<(IpAddr, Option<MacAddr>)>>;

/// `done` are the operations that have succeeded.
pub fn announcements<'a>(done: impl Iterator<Item = &'a Op>) -> Announcements {
    let (mut all, mut new) = (Announcements::new(), BTreeSet::new());
    for op in done {
        let (link, address) = match op {
            // Nobody on a new overlay remembers anything.
            Op::AddBridge { ns, .. } => {
                new.insert(*ns);
                continue;
            }
            Op::AddAddress { ns: Ns::Task(_) | Ns::Guest(_), link, address }
            | Op::AddLanAddress { link, address, .. } => (link.clone(), (address.addr(), None)),
            Op::AddAddress { ns: Ns::Sandbox(_), link, address } if *link == names::bridge() => {
                (link.clone(), (address.addr(), None))
            }
            // An overlay floods nothing, so each host repeats the announcements of the others.
            Op::SetNeighbour { ns: Ns::Sandbox(_), link, entry } if *link == names::vxlan() => {
                (names::bridge(), (entry.ip, Some(entry.mac)))
            }
            _ => continue,
        };
        if !new.contains(&op.ns()) {
            all.entry((op.ns(), link)).or_default().push(address);
        }
    }
    all
}
