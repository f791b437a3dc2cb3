//! Finds the rule of another program that cuts containers off, by trying its rules on typical packets. Nothing is sent.

use ipnet::IpNet;
use shoal_common::{
    LinkName, Vni,
    condition::{Condition, Effect},
    finding::Code,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{Hook, Ruleset, rules::Packet};
use crate::{
    mesh, names,
    nft::{Family, Ip, Protocol},
    ns::Ns,
    world::{LinkKind, Namespace, World},
};

/// These stand for any external machine (RFC 5737, RFC 3849) and any of its ports.
const OUTSIDE_V4: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 77);
const OUTSIDE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0x7368, 0, 0, 0, 0, 0x77);
const OUTSIDE_PORT: u16 = 443;

pub(super) fn outside_address(family: Ip) -> IpAddr {
    match family {
        Ip::V4 => OUTSIDE_V4.into(),
        Ip::V6 => OUTSIDE_V6.into(),
    }
}

/// The links of a host that lead to other machines.
#[derive(Debug, Clone, Copy)]
pub struct Outside<'a> {
    /// The link of the default route.
    pub way_out: &'a LinkName,
    /// The link to the other hosts.
    pub underlay: &'a LinkName,
}

/// The first place in these tables that refuses a packet that the containers of `desired` need. The host is avoided only if the
/// routing mesh can reach none of its tasks: an operator may refuse any other packet on purpose.
pub fn cutting_off(tables: &[Ruleset], desired: &World, outside: Outside<'_>) -> Option<Condition> {
    let host = desired.namespaces.get(&Ns::Host)?;
    let packets = forwarded(host, outside.way_out).chain(encapsulated(desired, outside.underlay));
    let is_refused = |packet: &Packet| tables.iter().any(|table| table.refuses(packet).is_some());
    let of_mesh = Some(from_mesh()).filter(|all| host.links.contains_key(&mesh::link()) && all.iter().all(is_refused));
    let effect = if of_mesh.is_some() { Effect::Avoid } else { Effect::Warning };
    packets.chain(of_mesh.into_iter().flatten()).find_map(|packet| {
        let place = tables.iter().find_map(|table| Some(table.refuses(&packet)?.within(table)))?;
        let message = format!("{place} refuses {}", packet.remedy());
        Some(Condition::of(Code::FirewallBlocks, &message, effect))
    })
}

/// A connection that another host passes on to a task on the default bridge, and to one on an overlay. They do not depend on
/// this host's tasks, so the condition stays when those have left.
fn from_mesh() -> [Packet; 2] {
    [names::default_bridge(), names::host_uplink(Vni::FIRST)].map(|link| Packet {
        hook: Hook::Forward,
        input: mesh::link().to_string(),
        output: link.to_string(),
        family: Ip::V4,
        transport: Protocol::Tcp,
        from: None,
        to: None,
        port: None,
        source_port: None,
        asked_port: None,
        is_answer: false,
        is_translated: true,
    })
}

/// The packets that each routed network needs: a connection to the outside, its answer, and one to a published port.
fn forwarded<'a>(host: &'a Namespace, way_out: &'a LinkName) -> impl Iterator<Item = Packet> + 'a {
    let has_ports = |bridge| host.links.values().any(|port| port.master.as_ref() == Some(bridge));
    let is_routed = |name: &LinkName| host.sysctls.contains_key(&names::forwarding_v4(name.as_str()));
    let links = host
        .links
        .iter()
        .filter(move |(name, link)| is_routed(name) && (link.kind != LinkKind::Bridge || has_ports(name)));
    let subnets = links.flat_map(|(name, link)| link.addresses.iter().map(move |gateway| (name, gateway)));
    let is_forwarded = |gateway: &IpNet| match gateway {
        IpNet::V4(_) => host.forwards.v4,
        IpNet::V6(_) => host.forwards.v6 && *gateway != names::link_local_gateway(),
    };
    subnets.filter(move |(_, gateway)| is_forwarded(gateway)).flat_map(move |(link, gateway)| {
        let family = Ip::of(gateway.addr());
        let container = gateway.hosts().take(3).filter(|ip| *ip != gateway.addr()).last();
        let out = Packet {
            hook: Hook::Forward,
            input: link.to_string(),
            output: way_out.to_string(),
            family,
            transport: Protocol::Tcp,
            from: container,
            to: Some(outside_address(family)),
            port: Some(OUTSIDE_PORT),
            source_port: None,
            asked_port: None,
            is_answer: false,
            is_translated: false,
        };
        let (input, output) = (out.output.clone(), out.input.clone());
        let back = Packet { input, output, from: out.to, to: out.from, port: None, is_answer: true, ..out.clone() };
        // Leave the addresses open: a firewall that admits only some clients does so on purpose.
        let published = Packet { from: None, to: None, is_answer: false, is_translated: true, ..back.clone() };
        let leads = host.tables.get(&Family::Inet).and_then(|table| table.leads.as_ref());
        let is_published = leads.is_some_and(|leads| leads.iter().any(|lead| gateway.contains(&lead.ip)));
        [out, back].into_iter().chain(is_published.then_some(published))
    })
}

/// The packet that each overlay needs: VXLAN or WireGuard from another host.
fn encapsulated<'a>(desired: &'a World, underlay: &'a LinkName) -> impl Iterator<Item = Packet> + 'a {
    let links = desired.namespaces.values().filter_map(|sandbox| sandbox.links.get(&names::vxlan()));
    let plain = links.filter_map(|link| {
        let LinkKind::Vxlan { local, port, through: Ns::Host, .. } = link.kind else { return None };
        Some((link.fdb.get_min()?.dst, Some(local), port))
    });
    // A host behind NAT begins each flow itself, and the packets of its peers come from addresses that only the kernel knows.
    let tunnel = desired.namespaces.get(&Ns::Tunnel).and_then(|tunnel| tunnel.links.get(&names::tunnel()));
    let peer =
        tunnel.and_then(|link| link.peers.iter().find(|peer| peer.is_quiet && !link.roaming.contains(&peer.key)));
    plain.chain(peer.map(|peer| (peer.ip, None, peer.at.port()))).map(|(from, to, port)| Packet {
        hook: Hook::Input,
        input: underlay.to_string(),
        output: String::new(),
        family: Ip::of(from),
        transport: Protocol::Udp,
        from: Some(from),
        to,
        port: Some(port),
        source_port: None,
        asked_port: None,
        is_answer: false,
        is_translated: false,
    })
}

impl Packet {
    /// What kind of packet this is, and how to let it pass. It names no link and no address, because those come and go.
    fn remedy(&self) -> String {
        let links = "the links shoal0, shb* and shx*, and bridges that you have named";
        match (self.hook, self.port) {
            (Hook::Input, Some(port)) => format!("what other hosts send on overlay networks: open {port}/udp for them"),
            _ if self.is_translated => {
                format!("connections to published ports: accept forwarded packets with `ct status dnat` to {links}")
            }
            _ => format!("connections of containers to other machines: accept forwarded packets from and to {links}"),
        }
    }
}
