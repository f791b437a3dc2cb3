//! Finds the published ports that the rules of another program close to every client, and those that they seem to close and do
//! not. It follows a client's first packet through the rules. Nothing is sent.

use shoal_common::{LinkName, condition::Condition, finding::Code};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use super::{Hook, Outside, Ruleset, probe::outside_address, rules::Packet};
use crate::{
    mesh,
    nft::{Action, Entry, Family, Hook as OwnHook, Ip, Match, Protocol},
    ns::Ns,
    world::{Namespace, World},
};

/// How many ports are tried. Each takes up to six passes through all rules.
const PORTS_MAX: usize = 512;
/// How many ports or ranges of ports a message names, so that it fits into a condition.
const NAMED_MAX: usize = 16;

/// A published port: its address family, protocol and number, and the address that it is bound to.
type Port = (Ip, Protocol, Option<IpAddr>, u16);

/// The first rule that closes published ports of this host on all links to the outside.
pub fn dark_ports(tables: &[Ruleset], desired: &World, outside: Outside<'_>) -> Option<Condition> {
    let host = desired.namespaces.get(&Ns::Host)?;
    let all = published(host);
    // The first and the last port of a range stand for all of it.
    let is_inner = |&(ip, transport, at, port): &Port| {
        [port.wrapping_sub(1), port.wrapping_add(1)].iter().all(|next| all.contains_key(&(ip, transport, at, *next)))
    };
    let mut dark = all.iter().filter(|(port, _)| !is_inner(port)).take(PORTS_MAX).filter_map(|(port, to)| {
        let refusal = |link| {
            let packets = way(host, *port, *to, link, outside.underlay);
            packets.iter().find_map(|packet| tables.iter().find_map(|it| Some(it.refuses(packet)?.within(it))))
        };
        Some((refusal(outside.underlay).and(refusal(outside.way_out))?, port.3, port.1))
    });
    let (place, port, transport) = dark.next()?;
    let others =
        if dark.any(|(_, other, its)| (other, its) != (port, transport)) { "; other ports are closed too" } else { "" };
    let message =
        format!("{place} refuses all connections from outside to the published port {port}/{transport}{others}");
    Some(Condition::warning(Code::PortDark, &message))
}

/// The published ports that answer a machine outside although the host's input rules refuse it there. Those rules do not apply
/// to forwarded packets. The message names the rule for the first port.
pub fn unfiltered_ports(tables: &[Ruleset], desired: &World, outside: Outside<'_>) -> Option<Condition> {
    let host = desired.namespaces.get(&Ns::Host)?;
    let refusal = |packet: &Packet| tables.iter().find_map(|it| Some(it.refuses(packet)?.within(it)));
    let open = published(host).into_iter().take(PORTS_MAX).filter_map(|(port, to)| {
        // A definite client also finds the rules that admit only some networks.
        let from = Some(outside_address(port.0));
        let packets = way(host, port, to, outside.way_out, outside.underlay).map(|it| Packet { from, ..it });
        let place = refusal(&Packet { hook: Hook::Input, ..packets[0].clone() })?;
        packets.iter().all(|packet| refusal(packet).is_none()).then_some(((port.1, port.3), place))
    });
    let open = BTreeMap::from_iter(open);
    let ((transport, port), place) = open.first_key_value()?;
    let message = format!(
        "published ports are open although the host's input rules deny them: {}; {place} denies {port}/{transport}",
        listed(&open.keys().copied().collect())
    );
    Some(Condition::warning(Code::PortUnfiltered, &message))
}

fn listed(ports: &BTreeSet<(Protocol, u16)>) -> String {
    let ranges = super::ranges(ports);
    let named = ranges.iter().take(NAMED_MAX).map(|(transport, first, last)| match first == last {
        true => format!("{first}/{transport}"),
        false => format!("{first}-{last}/{transport}"),
    });
    let more = (ranges.len() > NAMED_MAX).then(|| format!("and {} more", ranges.len() - NAMED_MAX));
    Vec::from_iter(named.chain(more)).join(", ")
}

/// The ports that the host translates for other machines, each with one of its targets.
fn published(host: &Namespace) -> BTreeMap<Port, SocketAddr> {
    let chains = host.tables.get(&Family::Inet).into_iter().flat_map(|table| &table.chains);
    let rules =
        chains.filter(|chain| chain.entry == Entry::Hook(OwnHook::NatPrerouting)).flat_map(|chain| &chain.rules);
    let mut all = BTreeMap::new();
    // A rule for one link is that of the routing mesh, which the ingress nodes probe.
    for rule in rules.filter(|rule| !rule.matches.iter().any(|it| matches!(it, Match::In(_)))) {
        let at = rule.matches.iter().find_map(|it| if let Match::To(at) = it { at.first().copied() } else { None });
        let mut note = |transport, port, to: SocketAddr| _ = all.insert((Ip::of(to.ip()), transport, at, port), to);
        if let Action::TranslateByPort(ports) = &rule.action {
            ports.iter().for_each(|((transport, port), to)| note(*transport, *port, *to));
        }
        for matched in &rule.matches {
            if let (Match::Port(transport, port), Action::TranslateToEither(to)) = (matched, &rule.action) {
                note(*transport, *port, to[0]);
            }
        }
    }
    all
}

/// A client's first packet, at each hook that it passes.
fn way(
    host: &Namespace,
    (family, transport, at, port): Port,
    to: SocketAddr,
    input: &LinkName,
    underlay: &LinkName,
) -> [Packet; 3] {
    let near = host.links.iter().find(|(_, link)| link.addresses.iter().any(|net| net.contains(&to.ip())));
    let output = near.map(|(name, _)| name.clone()).or_else(|| mesh::contains(to.ip()).then(mesh::link));
    let arriving = Packet {
        hook: Hook::Arriving,
        input: input.to_string(),
        output: String::new(),
        family,
        transport,
        from: None,
        to: at,
        port: Some(port),
        asked_port: Some(port),
        is_answer: false,
        is_translated: false,
    };
    let translated = Packet {
        hook: Hook::Translated,
        to: Some(to.ip()),
        port: Some(to.port()),
        is_translated: true,
        ..arriving.clone()
    };
    let forwarded =
        Packet { hook: Hook::Forward, output: output.as_ref().unwrap_or(underlay).to_string(), ..translated.clone() };
    [arriving, translated, forwarded]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nft::{self, HostRules, Publication};

    #[test]
    fn a_port_is_named_if_input_denies_it_and_forwarding_does_not() {
        let to = "172.17.0.2:80".parse().unwrap();
        let port = |(host_ip, port)| Publication { host_ip, transport: Protocol::Tcp, port, to };
        let ports =
            [(None, 80), (None, 5432), (None, 8080), (None, 8081), (Some([127, 0, 0, 1].into()), 9000)].map(port);
        let table = nft::host(&HostRules { ports: ports.to_vec().into(), ..HostRules::default() });
        let host = Namespace { tables: [(Family::Inet, table.into())].into(), ..Namespace::default() };
        let (world, link) = (World { namespaces: [(Ns::Host, host.into())].into() }, "eth0".parse().unwrap());
        for (policy, rules, expected) in [
            ("ACCEPT", "", None),
            ("ACCEPT", "-A INPUT -p tcp -m tcp --dport 8080 -j DROP", Some("8080/tcp")),
            ("DROP", "-A INPUT -p tcp -m tcp --dport 80 -j ACCEPT", Some("5432/tcp, 8080-8081/tcp")),
            ("DROP", "-A INPUT -s 10.0.0.0/8 -j ACCEPT", Some("80/tcp, 5432/tcp, 8080-8081/tcp")),
            ("DROP", "-A INPUT -i eth0 -j ACCEPT", None),
            ("DROP", "-A FORWARD -i eth0 -j DROP", None),
        ] {
            let saved = format!("*filter\n:INPUT {policy} [0:0]\n:FORWARD ACCEPT [0:0]\n{rules}\nCOMMIT\n");
            let tables = [Ruleset::of_saved("filter".to_owned(), Ip::V4, &saved)];
            let found = unfiltered_ports(&tables, &world, Outside { way_out: &link, underlay: &link });
            assert_eq!(
                found.as_ref().and_then(|it| it.message().split([':', ';']).nth(1)).map(str::trim),
                expected,
                "{rules}"
            );
        }
    }
}
