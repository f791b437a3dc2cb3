//! The table of the namespace where tunnels end. A tunnel proves which host sends; this table checks that the host is on
//! the network that it writes into.

use shoal_common::{Vni, Vtep};
use std::collections::BTreeSet;

use super::{Action, Hook, Match, Protocol, Table, at, guard, rule};

pub fn tunnel(vxlan: u16, hosts: &BTreeSet<(Vtep, Vni)>) -> Table {
    let vxlan = || Match::Port(Protocol::Udp, vxlan);
    let (v4, v6): (BTreeSet<_>, BTreeSet<_>) = hosts.iter().copied().partition(|(ip, _)| ip.is_ipv4());
    let known = [v4, v6].into_iter().filter(|these| !these.is_empty());
    let mut received: Vec<_> = known.map(|these| rule([vxlan(), Match::VxlanFrom(these)], Action::Accept)).collect();
    received.push(rule([], Action::Drop));
    let sent = vec![rule([vxlan()], Action::Accept), rule([], Action::Drop)];
    guard(vec![at(Hook::FilterInput, "in", received).into(), at(Hook::FilterOutput, "send", sent).into()])
}
