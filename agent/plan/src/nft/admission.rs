//! The rules that send the first packet of a connection through the host's input rules (`crate::admission`).

use shoal_common::LinkName;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, Ipv6Addr},
};

use super::{
    Access, Action, Balanced, Chain, Entry, Hook, Interface, Ip, Match, Protocol, Publication, Rule, Table, at, guard,
    rule, ways_in,
};
use crate::names;

/// The traffic classes of a first packet before and after the input rules. A veth link resets the class and the mark, so no
/// container can claim them.
const ASKS: u16 = 0x736a;
const ADMITTED: u16 = 0x736b;
/// The classes from this one on say which mark a copy has, two for each link. Output rules often replace a mark.
const OF_COPIES: u16 = 0x7400;
/// The bits that the mark of each copy has. The lowest 23 are the index of its link.
const COPY: u32 = 0x1f00_0000;
/// The bit for a copy whose original could be fragmented. Without that right, a datagram may not fit into an overlay.
const MAY_FRAGMENT: u32 = 0x0080_0000;
/// The priority of our filters on the loopback link. The digits are "sh" in ASCII, hex.
pub const REENTRY_PRIORITY: u16 = 7368;

/// Which clients from other machines a host's published ports admit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Admission {
    /// The host has no input rules.
    #[default]
    Everybody,
    ByInputRules,
    /// The kernel cannot send a packet round. On each link these ports are closed, because the input rules may refuse a client there.
    Except(BTreeMap<LinkName, BTreeSet<(Ip, Protocol, u16)>>),
}

/// The mark of a copy that must arrive on the link with this index.
pub fn reentry_mark(index: u32) -> u32 {
    COPY | index
}

/// The rules that keep connections from other machines from being translated yet, or at all.
pub(super) fn gate(
    admission: &Admission,
    ports: &[Publication],
    ingress: &[Balanced],
    bridges: BTreeSet<String>,
) -> Vec<Rule> {
    let of_containers =
        ports.iter().map(|it| (it.host_ip.map_or(Access::Open, Access::At), it.to, it.transport, it.port));
    let of_services = ingress.iter().filter(|it| !matches!(it.access, Access::Mesh(_)));
    let published = of_containers.chain(of_services.map(|it| (it.access.clone(), it.to[0], it.transport, it.port)));
    let rules = |from: &[Match], only: Option<&BTreeSet<_>>, action: Action| {
        let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (access, to, transport, port) in published.clone() {
            if only.is_none_or(|closed| closed.contains(&(Ip::of(to.ip()), transport, port))) {
                all.entry((access, to.is_ipv4())).or_default().insert((transport, port));
            }
        }
        let mut rules = Vec::new();
        for ((access, is_v4), ports) in all {
            for way in ways_in(&access, is_v4, false, false) {
                rules.push(rule([from, &way, &[Match::Ports(ports.clone())]].concat(), action.clone()));
            }
        }
        rules
    };
    match admission {
        Admission::Everybody => Vec::new(),
        Admission::ByInputRules => {
            let mut from_outside =
                vec![Match::NotClass(ADMITTED), Match::NotIn(Interface::Prefixed(names::HOST_LINK_PREFIX.to_owned()))];
            from_outside.extend((!bridges.is_empty()).then_some(Match::NotIn(Interface::OneOf(bridges))));
            let mut rules = rules(&from_outside, None, Action::Classify(ASKS));
            rules.extend((!rules.is_empty()).then(|| rule([Match::Class(ASKS)], Action::Accept)));
            rules
        }
        Admission::Except(closed) => {
            let on = |link: &LinkName| [Match::In(Interface::Named(link.to_string()))];
            closed.iter().flat_map(|(link, closed)| rules(&on(link), Some(closed), Action::Drop)).collect()
        }
    }
}

/// The table that copies an admitted packet, and recognises the copy. Only a table of one family can copy a packet.
pub fn readmit(ip: Ip, links: &BTreeMap<LinkName, u32>, has_datagrams: bool) -> Table {
    let to = if ip == Ip::V4 { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
    // Another program may have redirected the packet to a port of its own.
    let mut admitted = Vec::from([Match::NotClass(ASKS), Match::Translated].map(|it| rule([it], Action::Accept)));
    // Each round costs a hop. So a copy stops going round even if a rule of another program replaces its class.
    admitted.push(rule([Match::LastHop(ip)], Action::Drop));
    let mut restored = vec![rule([Match::NotOut(Interface::Named("lo".to_owned()))], Action::Accept)];
    let kinds = [(None, 0), (Some(Match::AllowsFragments), MAY_FRAGMENT)];
    let kinds = &kinds[..if ip == Ip::V4 && has_datagrams { 2 } else { 1 }];
    let each = links.iter().flat_map(|link| kinds.iter().map(move |kind| (link, kind)));
    for (class, ((link, index), (kind, bit))) in (OF_COPIES..=u16::MAX).zip(each) {
        let matches = Vec::from_iter([Match::In(Interface::Named(link.to_string()))].into_iter().chain(kind.clone()));
        let mark = Action::SetMark(reentry_mark(*index) | bit);
        admitted.extend([mark.clone(), Action::Classify(class)].map(|action| rule(matches.clone(), action)));
        restored.push(rule([Match::Class(class)], mark));
    }
    admitted.extend([rule([Match::NotClass(ASKS)], Action::Copy(to)), rule([], Action::Drop)]);
    let back = vec![
        rule([Match::Marked(COPY), Match::In(Interface::Named("lo".to_owned()))], Action::Drop),
        rule([Match::Marked(COPY)], Action::Classify(ADMITTED)),
        rule([Match::Marked(COPY)], Action::SetMark(0)),
    ];
    guard(vec![
        at(Hook::LastInput, "admitted", admitted).into(),
        at(Hook::AfterNatPostrouting, "restored", restored).into(),
        at(Hook::FirstPrerouting, "back", back).into(),
    ])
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
