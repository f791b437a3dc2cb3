//! Finds the published ports that the rules of another program close to every client, although its input rules admit
//! them. It follows a client's first packet through the rules. Nothing is sent.

use shoal_common::{LinkName, condition::Condition, finding::Code};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use super::{Hook, Outside, Ruleset, rules::Packet};
use crate::{
    mesh,
    nft::{Action, Entry, Family, Hook as OwnHook, Ip, Match, Protocol},
    ns::Ns,
    world::{Namespace, World},
};

/// How many ports are tried. Each takes up to eight passes through all rules.
const PORTS_MAX: usize = 512;

/// A published port: its address family, protocol and number, and the address that it is bound to.
pub type Port = (Ip, Protocol, Option<IpAddr>, u16);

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
            let place = |packet| tables.iter().find_map(|it| Some(it.refuses(packet)?.within(it)));
            packets.iter().find_map(|packet| Some((place(packet)?, packet.hook)))
        };
        Some((refusal(outside.underlay).and(refusal(outside.way_out))?, port.3, port.1))
    });
    let ((place, hook), port, transport) = dark.next()?;
    let others =
        if dark.any(|(_, other, its)| (other, its) != (port, transport)) { "; other ports are closed too" } else { "" };
    let remedy = if hook == Hook::Output { ": let it accept all that leaves on the link lo" } else { "" };
    let message = format!(
        "{place} refuses all connections from outside to the published port {port}/{transport}{remedy}{others}"
    );
    Some(Condition::warning(Code::PortDark, &message))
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
) -> Vec<Packet> {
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
        source_port: None,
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
    let copy = host.readmits.contains(&transport).then(|| arriving.copy());
    [arriving, translated, forwarded].into_iter().chain(copy).collect()
}
