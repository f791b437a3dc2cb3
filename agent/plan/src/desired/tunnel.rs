//! The namespace where the host's encrypted tunnels end. Nothing leads out of it but WireGuard links, and the VXLAN
//! links of encrypted networks send from here.

use ipnet::IpNet;
use shoal_common::{
    Mtu, NetworkId, Vni, Vtep,
    assignment::{NetworkKind, TunnelAssignment, Tunnels},
    tunnel::{PublicKey, Turn},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use super::{Context, members::Members, sysctls};
use crate::{
    names, nft,
    world::{Link, LinkKind, Namespace, Peer, Route},
};

#[derive(Debug, PartialEq)]
pub(super) struct Inputs {
    own: Vtep,
    mtu: Mtu,
    data_path_port: u16,
    turn: Turn,
    /// The other hosts of each encrypted network on this host, and of the encrypted half of the routing mesh.
    hosts: BTreeSet<(Vtep, Vni)>,
    tunnels: Tunnels,
    answering: BTreeSet<PublicKey>,
}

impl Inputs {
    /// Returns `None` if the host needs no tunnels.
    pub(super) fn of(cx: &Context<'_>, members: &BTreeMap<NetworkId, Members>) -> Option<Self> {
        let turn = cx.node.key_turn?;
        let mut hosts = BTreeSet::new();
        for (id, network) in &cx.assignment.networks {
            // Only networks in use have members.
            if let (NetworkKind::Overlay { vni, encrypted: true }, Some(members)) = (&network.kind, members.get(id)) {
                hosts.extend(members.hosts().map(|vtep| (vtep, *vni)));
            }
        }
        hosts.extend(cx.mesh.iter().flat_map(|mesh| mesh.hosts(true)));
        Some(Self {
            own: cx.host.vtep,
            mtu: cx.host.underlay_mtu.inside_wireguard(cx.host.vtep),
            data_path_port: cx.node.data_path_port,
            turn,
            hosts,
            tunnels: cx.assignment.tunnels.clone(),
            answering: cx.host.answering.clone(),
        })
    }

    /// The hosts that share an encrypted network with this one, and have keys. A host that has rejoined may have two
    /// node records; only the newer one counts.
    fn peers(&self) -> impl Iterator<Item = &TunnelAssignment> {
        let hosts: BTreeSet<Vtep> = self.hosts.iter().map(|(vtep, _)| *vtep).collect();
        let tunnels = self.tunnels.values().map(Arc::as_ref).filter(|tunnel| hosts.contains(&tunnel.vtep));
        tunnels.map(|tunnel| (tunnel.vtep, tunnel)).collect::<BTreeMap<_, _>>().into_values()
    }

    /// The key rotation (turn) whose WireGuard link carries packets to a peer: the latest on which the peer answers. So
    /// packets take the old link until the new one works.
    fn turn_to(&self, peer: &TunnelAssignment) -> Option<Turn> {
        let common = || self.turn.and_last().filter(|turn| peer.keys.contains_key(turn));
        let answers = |turn: &Turn| peer.keys.get(turn).is_some_and(|key| self.answering.contains(key));
        common().filter(answers).max().or_else(|| common().max())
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
        for turn in self.turn.and_last() {
            let port = turn.port(self.data_path_port);
            let mut link = Link::new(LinkKind::Wireguard { port }, self.mtu);
            link.addresses = [IpNet::from(self.own)].into();
            let peer = |of: &TunnelAssignment| {
                let key = *of.keys.get(&turn)?;
                Some(Peer { key, ip: of.vtep, at: SocketAddr::new(of.vtep, port) })
            };
            link.peers = self.peers().filter_map(peer).collect();
            ns.links.insert(names::tunnel(turn), link.into());
        }
        let route = |peer: &TunnelAssignment| {
            let link = names::tunnel(self.turn_to(peer)?);
            Some(Route { to: IpNet::from(peer.vtep), via: None, link })
        };
        ns.routes = self.peers().filter_map(route).collect();
        let table = nft::tunnel(self.data_path_port, &self.hosts);
        ns.tables.insert(nft::Family::Inet, table.into());
        ns
    }
}
