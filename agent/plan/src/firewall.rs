//! Opens the firewalls of other programs for Shoal's packets. Any table can drop a packet, so every table has to accept
//! it. What Shoal's own tables drop stays dropped.
//!
//! - If the chain `FORWARD` of `iptables` refuses packets by its policy or by a final rule, Shoal adds rules right before
//!   that. So all other rules come first. The comment of each rule repeats what the rule matches. So every version of
//!   Shoal finds and removes the rules of every other version.
//! - firewalld gets Shoal's links in its zone `trusted`, unless they are in a zone already.
//! - Other rules are left alone, and named if they cut containers off ([`cutting_off`]) or close a published port
//!   ([`dark_ports`], [`closed_ports`]).

mod closed;
mod ports;
mod probe;
mod rules;
mod saved;

use shoal_common::LinkName;
use std::{collections::BTreeSet, ops::Bound};

use crate::{
    nft::Protocol,
    ns::Ns,
    op::Op,
    world::{Firewall, FirewallAccess, LinkKind, Namespace},
};
pub use closed::{ClosedPorts, Closure, INPUT_TABLES, Inlets, closed_ports, judges_clients, restricted_ports};
pub use ports::{Port, dark_ports};
pub use probe::{Outside, cutting_off};
pub use rules::{Chain, Field, Hook, Rule, Ruleset, Span, Test, Verdict};

/// The beginning of our rules' comments.
const MARK: &str = "managed by shoal: ";

impl FirewallAccess {
    /// Reads a `filter` table of `iptables`. Returns `None` if it needs no rules of ours and has none.
    pub fn of_iptables(table: &Ruleset) -> Option<Self> {
        let chain = table.chains.get(Firewall::CHAIN)?;
        let end = table.final_rule(chain).map(|rule| rule.number);
        let (open, beyond): (Vec<&Rule>, Vec<&Rule>) =
            chain.rules.iter().partition(|rule| end.is_none_or(|end| rule.number < end));
        let ours = |rules: Vec<&Rule>| rules.iter().filter_map(|rule| rule.ours.clone()).collect();
        Some(Self { open: ours(open), beyond: ours(beyond), end })
            .filter(|found| chain.drops || *found != Self::default())
    }

    /// Reads firewalld's table. Its rules send what comes from a link to the chain `filter_FWD_ZONE` (before version
    /// 1.0: `filter_FWDI_ZONE`).
    pub fn of_firewalld(table: &Ruleset) -> Self {
        let mut found = Self::default();
        for rule in table.chains.values().flat_map(|chain| &chain.rules) {
            let (Verdict::Goto(to) | Verdict::Jump(to)) = &rule.verdict else { continue };
            let Some(zone) = to.strip_prefix("filter_FWD_").or_else(|| to.strip_prefix("filter_FWDI_")) else {
                continue;
            };
            let links = if zone == Firewall::ZONE { &mut found.open } else { &mut found.beyond };
            links.extend(rule.tests.iter().filter_map(input_pattern));
        }
        found
    }
}

/// The pattern of input links that a test matches, as `iptables` and firewalld write it.
fn input_pattern(test: &Test) -> Option<String> {
    let Test::Among { field: Field::In, spans, negated: false, .. } = test else { return None };
    let [(Bound::Included(name), _)] = &spans[..] else { return None };
    let name = str::from_utf8(name).ok()?;
    Some(name.split_once('\0').map_or_else(|| format!("{name}+"), |(whole, _)| whole.to_owned()))
}

/// The input for `iptables-restore` that does an [`Op::SetFirewall`].
pub fn script(gone: &[String], come: &[String], at: Option<usize>) -> String {
    let chain = Firewall::CHAIN;
    let add = at.map_or_else(|| format!("-A {chain}"), |number| format!("-I {chain} {number}"));
    let line = |verb: &str, matches| format!("{verb} {matches} -m comment --comment \"{MARK}{matches}\" -j ACCEPT\n");
    let gone = gone.iter().map(|old| line(&format!("-D {chain}"), old));
    format!("*filter\n{}COMMIT\n", gone.chain(come.iter().map(|new| line(&add, new))).collect::<String>())
}

/// What a rule matches, if it is ours. `rule` is what `iptables-save` prints, or what the kernel sends.
pub fn matches(rule: &[u8]) -> Option<String> {
    let at = rule.windows(MARK.len()).position(|bytes| bytes == MARK.as_bytes())?;
    let is_text = |byte: &&u8| **byte != b'"' && (**byte == b' ' || byte.is_ascii_graphic());
    Some(rule[at + MARK.len()..].iter().take_while(is_text).map(|byte| char::from(*byte)).collect())
}

/// The matches that our rules need, so that the firewall passes the traffic of all links in this namespace.
pub(crate) fn wanted(of: &Namespace) -> BTreeSet<String> {
    let links = patterns(of);
    // New connections to a container are accepted only through a published port, so only after DNAT.
    let there = "-m conntrack --ctstate RELATED,ESTABLISHED,DNAT";
    let of_links = links.iter().flat_map(|link| [format!("-i {link}"), format!("-o {link} {there}")]);
    // A range of ports takes one rule.
    let mesh_ports = ranges(&of.mesh_ports).into_iter().map(|(transport, first, last)| {
        let ports = if first == last { first.to_string() } else { format!("{first}:{last}") };
        format!("-p {transport} -m conntrack --ctstate DNAT --ctorigdstport {ports}")
    });
    of_links.chain(mesh_ports).collect()
}

/// The first and the last of each run of consecutive ports.
fn ranges(ports: &BTreeSet<(Protocol, u16)>) -> Vec<(Protocol, u16, u16)> {
    let mut ranges: Vec<(Protocol, u16, u16)> = Vec::new();
    for &(transport, port) in ports {
        match ranges.last_mut() {
            Some((same, _, last)) if *same == transport && *last + 1 == port => *last = port,
            _ => ranges.push((transport, port, port)),
        }
    }
    ranges
}

fn patterns(of: &Namespace) -> BTreeSet<String> {
    of.links.iter().filter_map(|(name, link)| pattern(name, &link.kind)).collect()
}

/// The `iptables` pattern for a link that routed packets pass. Links with one of Shoal's prefixes share a pattern, so a
/// new network seldom changes a rule.
fn pattern(name: &LinkName, kind: &LinkKind) -> Option<String> {
    let shared = [LinkName::OWN_UPLINK, LinkName::OWN_BRIDGE].iter().find(|of| name.as_str().starts_with(**of));
    // Skip other names, in which `iptables` may see a pattern or a quote.
    let is_plain = name.as_str().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let is_bridge = *kind == LinkKind::Bridge && is_plain;
    shared.map(|prefix| format!("{prefix}+")).or_else(|| is_bridge.then(|| name.to_string()))
}

/// The operations that open each observed firewall.
pub(crate) fn changes(ns: Ns, want: &Namespace, have: &Namespace) -> Vec<Op> {
    let mut ops = Vec::new();
    for (firewall, there) in &have.firewalls {
        let mut change = |gone: Vec<String>, come: Vec<String>, at| {
            let is_needed = !gone.is_empty() || !come.is_empty();
            ops.extend(is_needed.then_some(Op::SetFirewall { ns, firewall: *firewall, gone, come, at }));
        };
        if *firewall == Firewall::Firewalld {
            // `firewall-cmd` takes half a second, so the shared patterns stay for as long as the host has any table.
            let shared = || [LinkName::OWN_UPLINK, LinkName::OWN_BRIDGE].map(|prefix| format!("{prefix}+"));
            let mut wanted = patterns(want);
            wanted.extend(shared().into_iter().filter(|_| !want.tables.is_empty()));
            let ours: BTreeSet<String> = patterns(have).into_iter().chain(shared()).collect();
            change((&(&there.open & &ours) - &wanted).into_iter().collect(), Vec::new(), None);
            change(Vec::new(), (&(&wanted - &there.open) - &there.beyond).into_iter().collect(), None);
        } else {
            let wanted = wanted(want);
            let gone = &(&there.open - &wanted) | &there.beyond;
            // Of two equal rules, `iptables` deletes the first.
            let staying = &there.open - &gone;
            let at = there.end.map(|end| end - (there.open.len() - staying.len()));
            change(gone.into_iter().collect(), (&wanted - &staying).into_iter().collect(), at);
        }
    }
    ops
}

/// The protocol's number (`IPPROTO_*`).
fn number_of(transport: Protocol) -> u8 {
    match transport {
        Protocol::Tcp => 6,
        Protocol::Udp => 17,
        Protocol::Sctp => 132,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::Link;
    use shoal_common::Mtu;

    fn host(links: &[(&str, LinkKind)]) -> Namespace {
        let links =
            links.iter().map(|(name, kind)| (name.parse().unwrap(), Link::new(kind.clone(), Mtu::ETHERNET).into()));
        Namespace { links: links.collect(), ..Namespace::default() }
    }

    #[test]
    fn rules_match_only_links_that_are_ours() {
        let veth = || LinkKind::Veth { peer: None };
        let vlan = LinkKind::Vlan { parent: "eth0".parse().unwrap(), id: 5 };
        let of = host(&[
            ("shoal0", LinkKind::Bridge),
            ("shb7", LinkKind::Bridge),
            ("shb8", LinkKind::Bridge),
            ("shp1-0", veth()),
            ("shx1005", veth()),
            ("br-lan.5", LinkKind::Bridge),
            ("eth0.5", vlan),
            // `-i e+` would match eth0.
            ("e+", LinkKind::Bridge),
        ]);
        let links: Vec<String> = wanted(&of).iter().filter_map(|m| m.strip_prefix("-i ").map(str::to_owned)).collect();
        assert_eq!(links, ["br-lan.5", "shb+", "shoal0", "shx+"]);
    }

    #[test]
    fn a_rule_is_found_by_its_comment() {
        let mut of = host(&[("shoal0", LinkKind::Bridge)]);
        of.mesh_ports.insert((Protocol::Udp, 53));
        for expected in wanted(&of) {
            let rule = script(&[], std::slice::from_ref(&expected), None);
            assert_eq!(matches(rule.as_bytes()), Some(expected.clone()));
            // The kernel ends a comment with a zero.
            assert_eq!(matches(rule.replace('"', "\0").as_bytes()), Some(expected));
            assert!(rule.len() < 256, "the longest comment");
        }
        assert_eq!(matches(b"-A FORWARD -i shoal0 -m comment --comment \"shoal: mine\" -j ACCEPT"), None);
    }

    #[test]
    fn only_a_firewall_that_exists_is_changed() {
        let want = host(&[("shoal0", LinkKind::Bridge)]);
        let mut have = want.clone();
        assert_eq!(changes(Ns::Host, &want, &have), []);
        let access = |open| FirewallAccess { open, ..FirewallAccess::default() };
        have.firewalls.insert(Firewall::V4, access(["-i shx+".to_owned()].into()));
        have.firewalls.insert(Firewall::LegacyV6, access(wanted(&want)));
        let [Op::SetFirewall { firewall: Firewall::V4, gone, come, .. }] = &changes(Ns::Host, &want, &have)[..] else {
            panic!("{:?}", changes(Ns::Host, &want, &have));
        };
        assert_eq!((&gone[..], come.len()), (&["-i shx+".to_owned()][..], 2));
        let op = Op::SetFirewall {
            ns: Ns::Host,
            firewall: Firewall::V4,
            gone: gone.clone(),
            come: come[..1].into(),
            at: None,
        };
        let command = "ip netns exec host iptables-nft-restore --noflush # FORWARD; -D -i shx+; -A -i shoal0";
        assert_eq!(op.to_string(), command);
        // A host that leaves its cluster wants nothing.
        assert!(matches!(&changes(Ns::Host, &Namespace::empty_host(), &have)[..], [_, Op::SetFirewall { come, .. }]
            if come.is_empty()));
    }
}
