//! The rules that send the first packet of a connection through the host's input rules ([`crate::admission`]).

use shoal_common::LinkName;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, Ipv6Addr},
};

use super::{
    Access, Action, Chain, Entry, Hook, HostRules, Interface, Ip, Match, Rule, Table, at, guard, rule, ways_in,
};
use crate::{
    admission::{ADMITTED, ASKS, Admission, COPY, MAY_FRAGMENT, mark},
    names,
};

/// The rules that keep connections from other machines from being translated yet, or at all.
pub(super) fn gate(of: &HostRules) -> Vec<Rule> {
    let (only, action) = match &of.admission {
        Admission::Everybody => return Vec::new(),
        Admission::ByInputRules => (None, Action::Classify(ASKS)),
        Admission::Except(closed) => (Some(closed), Action::Drop),
    };
    let of_containers =
        of.ports.iter().map(|it| (it.host_ip.map_or(Access::Open, Access::At), it.to, it.transport, it.port));
    let of_services = of.ingress.iter().filter(|it| !matches!(it.access, Access::Mesh(_)));
    let of_services = of_services.map(|it| (it.access.clone(), it.to[0], it.transport, it.port));
    let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (access, to, transport, port) in of_containers.chain(of_services) {
        if only.is_none_or(|closed| closed.contains(&(Ip::of(to.ip()), transport, port))) {
            all.entry((access, to.is_ipv4())).or_default().insert((transport, port));
        }
    }
    let mut from_outside =
        vec![Match::NotClass(ADMITTED), Match::NotIn(Interface::Prefixed(names::HOST_LINK_PREFIX.to_owned()))];
    from_outside
        .extend((!of.bridges.is_empty()).then(|| Match::NotIn(Interface::OneOf(of.bridges.keys().cloned().collect()))));
    let mut rules = Vec::new();
    for ((access, is_v4), ports) in all {
        for way in ways_in(&access, is_v4, false, false) {
            rules.push(rule([&from_outside[..], &way, &[Match::Ports(ports.clone())]].concat(), action.clone()));
        }
    }
    if only.is_none() && !rules.is_empty() {
        rules.push(rule([Match::Class(ASKS)], Action::Accept));
    }
    rules
}

/// The table that copies an admitted packet, and recognises the copy. Only a table of one family can copy a packet.
pub fn readmit(ip: Ip, links: &BTreeMap<LinkName, u32>, has_datagrams: bool) -> Table {
    let to = if ip == Ip::V4 { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
    // Another program may have redirected the packet to a port of its own.
    let mut admitted = Vec::from([Match::NotClass(ASKS), Match::Translated].map(|it| rule([it], Action::Accept)));
    let from = |link: &LinkName| Match::In(Interface::Named(link.to_string()));
    admitted.extend(links.iter().map(|(link, index)| rule([from(link)], Action::SetMark(mark(*index)))));
    if ip == Ip::V4 && has_datagrams {
        admitted.push(rule([Match::AllowsFragments], Action::Mark(MAY_FRAGMENT)));
    }
    admitted.extend([rule([Match::Marked(COPY)], Action::Copy(to)), rule([], Action::Drop)]);
    let back = vec![
        rule([Match::Marked(COPY), Match::In(Interface::Named("lo".to_owned()))], Action::Drop),
        rule([Match::Marked(COPY)], Action::Classify(ADMITTED)),
        rule([Match::Marked(COPY)], Action::SetMark(0)),
    ];
    guard(vec![at(Hook::LastInput, "admitted", admitted).into(), at(Hook::FirstPrerouting, "back", back).into()])
}

/// The table that gives a copy back its right to be fragmented, and sends it to the filters again. The kernel sets "don't fragment"
/// in each copy, and recent kernels let only the chain of a link clear it.
pub fn allow_fragments() -> Table {
    let first = rule([Match::Marked(COPY | MAY_FRAGMENT)], Action::Goto("again".to_owned()));
    let again = [Action::AllowFragments, Action::Unmark(MAY_FRAGMENT), Action::ToLoopback].map(|it| rule([], it));
    guard(vec![
        Chain::new("again", Entry::Named, again.into()).into(),
        at(Hook::LoopbackIngress, "copies", vec![first]).into(),
    ])
}
