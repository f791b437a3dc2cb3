//! The namespace where the host's tunnel ends. Nothing leads out of it but WireGuard, and the VXLAN links of all that is
//! encrypted send from here.

mod turns;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use shoal_common::{
    Mtu, NetworkId, Vni, Vtep,
    assignment::NetworkKind,
    tunnel::{TunnelDuty, TunnelPeer},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use super::{Context, members::Members, sysctls};
use crate::{
    names, nft,
    world::{Link, LinkKind, Namespace, Peer, Route},
};
use turns::Turns;

#[derive(Debug, PartialEq)]
pub(super) struct Inputs {
    own: Vtep,
    mtu: Mtu,
    data_path_port: u16,
    /// The other hosts of each encrypted network on this host, and of the routing mesh as far as it is encrypted.
    hosts: BTreeSet<(Vtep, Vni)>,
    /// Empty unless the cluster is encrypted. Without peers, there is no link.
    peers: BTreeMap<Vtep, TunnelPeer>,
    is_behind_nat: bool,
    turns: Option<Turns>,
}

impl Inputs {
    /// Returns `None` if the host sends nothing encrypted.
    pub(super) fn of(cx: &Context<'_>, members: &BTreeMap<NetworkId, Members>) -> Option<Self> {
        let is_used = cx.node.tunnel.encrypts() && (!members.is_empty() || cx.mesh.is_some());
        if !is_used && cx.node.key_turn.is_none() {
            return None;
        }
        let mut hosts = BTreeSet::new();
        for (id, network) in &cx.assignment.networks {
            // Only networks in use have members.
            if let (NetworkKind::Overlay { vni, encrypted: true }, Some(members)) = (&network.kind, members.get(id)) {
                hosts.extend(members.hosts().map(|vtep| (vtep, *vni)));
            }
        }
        hosts.extend(cx.mesh.iter().flat_map(|mesh| mesh.hosts(true)));
        let (peers, is_behind_nat) = match cx.node.tunnel {
            // A machine at another address may be a copy. Its handshakes would end the sessions of the original.
            TunnelDuty::Carry { vtep, is_behind_nat } if vtep == cx.host.vtep => (peers(cx, members), is_behind_nat),
            TunnelDuty::Carry { .. } | TunnelDuty::None | TunnelDuty::Trial(_) | TunnelDuty::Withdrawn => {
                Default::default()
            }
        };
        let turns = |turn| Turns { turn, tunnels: cx.assignment.tunnels.clone(), answering: cx.host.answering.clone() };
        Some(Self {
            own: cx.host.vtep,
            mtu: mtu(cx, members),
            data_path_port: cx.node.data_path_port,
            hosts,
            peers,
            is_behind_nat,
            turns: cx.node.key_turn.map(turns),
        })
    }

    pub(super) fn namespace(&self) -> Namespace {
        let mut ns = Namespace { loopback_up: true, ..Namespace::default() };
        ns.sysctls = sysctls([
            ("net/ipv4/ip_forward", "0"),
            // The answers of a host may come through the link of the other turn.
            ("net/ipv4/conf/all/rp_filter", "0"),
            ("net/ipv4/conf/default/rp_filter", "0"),
            // A new namespace may inherit these settings from a host on which IPv6 is off.
            ("net/ipv6/conf/all/disable_ipv6", "0"),
            ("net/ipv6/conf/default/disable_ipv6", "0"),
        ]);
        let port = self.data_path_port;
        let link_at = |port| Link {
            addresses: [IpNet::from(self.own)].into(),
            ..Link::new(LinkKind::Wireguard { port }, self.mtu)
        };
        if let Some(turns) = &self.turns {
            turns.add(&mut ns, &self.hosts.iter().map(|(vtep, _)| *vtep).collect(), port, link_at);
        }
        if !self.peers.is_empty() {
            // Only keepalives hold the way open through a router.
            let peer = |(ip, it): (&Vtep, &TunnelPeer)| Peer {
                key: it.key,
                ip: *ip,
                at: SocketAddr::new(*ip, port),
                is_quiet: !self.is_behind_nat,
            };
            let roaming = self.peers.values().filter(|it| it.is_behind_nat).map(|it| it.key).collect();
            let link = Link { peers: self.peers.iter().map(peer).collect(), roaming, ..link_at(port) };
            ns.links.insert(names::tunnel(), link.into());
            // WireGuard drops a packet to an address that no peer has.
            let to = if self.own.is_ipv4() { Ipv4Net::default().into() } else { Ipv6Net::default().into() };
            ns.routes = [Route { to, via: None, link: names::tunnel() }].into();
        }
        ns.tables.insert(nft::Family::Inet, nft::tunnel(port, &self.hosts).into());
        ns
    }
}

/// VXLAN over IPv4 fragments what does not fit the link. Over IPv6 it does not, so the link takes the largest overlay's packets
/// whole, and WireGuard fragments its own.
fn mtu(cx: &Context<'_>, members: &BTreeMap<NetworkId, Members>) -> Mtu {
    let (own, usual) = (cx.host.vtep, cx.host.underlay_mtu.inside_wireguard(cx.host.vtep));
    let overhead = Mtu::ETHERNET.get() - Mtu::ETHERNET.inside_vxlan(own).get();
    let overlays =
        members.keys().filter_map(|id| cx.network(*id)).filter(|_| own.is_ipv6() && cx.node.tunnel.encrypts());
    overlays.filter_map(|network| Mtu::try_from(cx.mtu(network).get() + overhead).ok()).fold(usual, Mtu::max)
}

/// The other hosts of this host's overlays and of its part of the routing mesh. A host that has rejoined may have two node
/// records; only the newer one counts.
fn peers(cx: &Context<'_>, members: &BTreeMap<NetworkId, Members>) -> BTreeMap<Vtep, TunnelPeer> {
    let mut all = Vec::from_iter(members.values().flat_map(Members::tunnels));
    if cx.mesh.is_some() {
        let servers = cx.assignment.ingress.values().flat_map(|row| &row.hosts);
        let servers = servers.filter_map(|(node, host)| Some((*node, host.mesh?.to)));
        let of_mesh = cx.assignment.ingress_nodes.iter().map(|(node, peer)| (*node, *peer)).chain(servers);
        all.extend(of_mesh.filter_map(|(node, peer)| Some((node, peer.vtep, peer.tunnel?))));
    }
    all.sort_by_key(|(node, ..)| *node);
    let mut peers = BTreeMap::new();
    peers.extend(all.into_iter().map(|(_, vtep, peer)| (vtep, peer)));
    peers.remove(&cx.host.vtep);
    peers
}
