//! Firewalls made with `iptables` that drop forwarded packets by default. Docker sets up such a firewall.
//!
//! The kernel asks each table about each packet, and every table can drop it. So Shoal adds rules to the firewall that
//! accept its packets. They are at the end of the chain: all other rules of the firewall come first, and what Shoal's
//! own tables drop stays dropped. The comment of each rule repeats what the rule matches. So every version of Shoal
//! finds and removes the rules of every other version.

use shoal_common::LinkName;
use std::collections::BTreeSet;

use crate::{
    ns::Ns,
    op::Op,
    world::{Firewall, LinkKind, Namespace},
};

/// The beginning of our rules' comments.
const MARK: &str = "managed by shoal: ";

/// The arguments of `iptables`, or a line for `iptables-restore`, that append (`-A`) or delete (`-D`) a rule.
pub fn rule(verb: &str, matches: &str) -> String {
    format!("{verb} {} {matches} -m comment --comment \"{MARK}{matches}\" -j ACCEPT", Firewall::CHAIN)
}

/// What a rule matches, if it is ours. `rule` is what `iptables-save` prints, or what the kernel sends.
pub fn matches(rule: &[u8]) -> Option<String> {
    let at = rule.windows(MARK.len()).position(|bytes| bytes == MARK.as_bytes())?;
    let is_text = |byte: &&u8| **byte != b'"' && (**byte == b' ' || byte.is_ascii_graphic());
    Some(rule[at + MARK.len()..].iter().take_while(is_text).map(|byte| char::from(*byte)).collect())
}

/// What our rules must match, so that everything in this namespace gets its packets.
pub(crate) fn wanted(of: &Namespace) -> BTreeSet<String> {
    let links: BTreeSet<String> = of.links.iter().filter_map(|(name, link)| pattern(name, &link.kind)).collect();
    // Whoever may connect to a container does so through a published port.
    let there = "-m conntrack --ctstate RELATED,ESTABLISHED,DNAT";
    let of_links = links.iter().flat_map(|link| [format!("-i {link}"), format!("-o {link} {there}")]);
    let relayed = of
        .relayed
        .iter()
        .map(|(transport, port)| format!("-p {transport} -m conntrack --ctstate DNAT --ctorigdstport {port}"));
    of_links.chain(relayed).collect()
}

/// How `iptables` matches a link that routed packets pass. Links that only Shoal can name share a pattern. So a new
/// network seldom changes a rule.
fn pattern(name: &LinkName, kind: &LinkKind) -> Option<String> {
    let shared = [LinkName::OWN_UPLINK, LinkName::OWN_BRIDGE].iter().find(|of| name.as_str().starts_with(**of));
    // In other names, `iptables` may see a pattern or a quote.
    let is_plain = name.as_str().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let is_bridge = *kind == LinkKind::Bridge && is_plain;
    shared.map(|prefix| format!("{prefix}+")).or_else(|| is_bridge.then(|| name.to_string()))
}

/// The operations that give each observed firewall our rules.
pub(crate) fn changes(ns: Ns, want: &Namespace, have: &Namespace) -> Vec<Op> {
    if have.firewalls.is_empty() {
        return Vec::new();
    }
    let wanted = wanted(want);
    let change = |(firewall, there): (&Firewall, &BTreeSet<String>)| {
        let gone: Vec<String> = there.difference(&wanted).cloned().collect();
        let come: Vec<String> = wanted.difference(there).cloned().collect();
        (!gone.is_empty() || !come.is_empty()).then_some(Op::SetFirewall { ns, firewall: *firewall, gone, come })
    };
    have.firewalls.iter().filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{nft::Protocol, world::Link};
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
        of.relayed.insert((Protocol::Udp, 53));
        for expected in wanted(&of) {
            let rule = rule("-A", &expected);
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
        have.firewalls.insert(Firewall::V4, ["-i shx+".to_owned()].into());
        have.firewalls.insert(Firewall::LegacyV6, wanted(&want));
        let [Op::SetFirewall { firewall: Firewall::V4, gone, come, .. }] = &changes(Ns::Host, &want, &have)[..] else {
            panic!("{:?}", changes(Ns::Host, &want, &have));
        };
        assert_eq!((&gone[..], come.len()), (&["-i shx+".to_owned()][..], 2));
        let op = Op::SetFirewall { ns: Ns::Host, firewall: Firewall::V4, gone: gone.clone(), come: come[..1].into() };
        let command = "ip netns exec host iptables-nft-restore --noflush # FORWARD; -D -i shx+; -A -i shoal0";
        assert_eq!(op.to_string(), command);
        // A host that leaves its cluster.
        assert!(matches!(&changes(Ns::Host, &Namespace::untold(), &have)[..], [_, Op::SetFirewall { come, .. }]
            if come.is_empty()));
    }
}
