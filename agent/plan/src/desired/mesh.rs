//! The links of the routing mesh ([`crate::mesh`]). A bridge in a namespace of its own joins the host's link with a
//! VXLAN link of the cluster's transport. A cluster without a transport has one in clear, and one through the links of turns.

use shoal_common::{
    Mtu, NodeId, Vni, Vtep,
    assignment::IngressNodes,
    mesh::{MeshPeer, NodeIndex},
};
use std::collections::BTreeSet;

use super::{Context, on_host::HostBuilder, sysctls};
use crate::{
    mesh::{self, Side},
    names,
    nft::{self, Ip},
    ns::Ns,
    routing::{Lookups, Routing},
    transit::Transit,
    world::{Fdb, Link, LinkKind, Namespace, Neighbour, PortFlags},
};

/// The inputs from which the routing mesh's links are computed.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Inputs {
    node: NodeId,
    index: NodeIndex,
    mtu: Mtu,
    /// The largest packet that crosses the mesh whole. On a narrow underlay, it is less than any link's MTU can be.
    room: u32,
    /// The other hosts with tasks, each with whether the path to it is encrypted. A host with an encrypted path is also
    /// listed with an unencrypted one, for connections that began before their service got an encrypted network.
    servers: BTreeSet<(MeshPeer, bool)>,
    /// All hosts of the mesh. It is empty unless this host has tasks with published ports.
    ingress_nodes: IngressNodes,
    /// Whether this host has tasks of a service whose connections the mesh encrypts.
    serves_encrypted: bool,
    /// Set if one link carries both halves of the mesh: whether that link is encrypted.
    only_link: Option<bool>,
}

impl Inputs {
    /// Returns `None` if no connection can pass between this host and another one.
    pub(super) fn of(cx: &Context<'_>) -> Option<Self> {
        let (own, node) = (cx.node.mesh?, cx.node.id);
        let rows = || cx.assignment.ingress.values();
        let has_tunnels = cx.node.key_turn.is_some();
        let mut servers = BTreeSet::new();
        for row in rows() {
            for other in row.hosts.iter().filter(|(id, _)| **id != node).filter_map(|(_, host)| host.mesh) {
                servers.extend([(other.to, false), (other.to, own.joins_halves || (row.encrypted && has_tunnels))]);
            }
        }
        let is_encrypted = |service| cx.assignment.ingress.get(service).is_some_and(|row| row.encrypted);
        let underlay = own.underlay.min(cx.host.underlay_mtu);
        let encrypts = rows().any(|row| cx.assignment.encrypts_mesh(row));
        let is_tunnelled = cx.node.tunnel.encrypts();
        let inputs = Self {
            node,
            index: own.index,
            mtu: underlay.inside_overlay(cx.host.vtep, encrypts),
            room: underlay.room_in_overlay(cx.host.vtep, encrypts),
            servers,
            ingress_nodes: cx.assignment.ingress_nodes.clone(),
            serves_encrypted: own.joins_halves
                || (has_tunnels && cx.assignment.tasks.values().any(|task| is_encrypted(&task.service))),
            only_link: (is_tunnelled || own.joins_halves).then_some(is_tunnelled),
        };
        Some(inputs).filter(|it| it.serves() || !it.servers.is_empty())
    }

    pub(super) fn serves(&self) -> bool {
        self.ingress_nodes.keys().any(|id| *id != self.node)
    }

    fn side(&self, encrypted: bool) -> Side {
        Side { index: self.index, encrypted }
    }

    fn others(&self, encrypted: bool) -> impl Iterator<Item = MeshPeer> {
        let ingress_nodes =
            self.ingress_nodes.iter().filter(move |(id, _)| **id != self.node && (self.serves_encrypted || !encrypted));
        let servers = self.servers.iter().filter(move |(_, is)| *is == encrypted);
        ingress_nodes.map(|(_, peer)| *peer).chain(servers.map(|(server, _)| *server))
    }

    /// The ends of other hosts that the link in clear, or the encrypted one, leads to.
    fn behind_link(&self, encrypted: bool) -> impl Iterator<Item = (Side, Vtep)> {
        let halves = [false, true].into_iter().filter(move |half| self.only_link.unwrap_or(*half) == encrypted);
        halves
            .flat_map(move |half| self.others(half).map(move |it| (Side { index: it.index, encrypted: half }, it.vtep)))
    }

    /// The hosts that send VXLAN packets of the mesh to this one, in clear or through the tunnels.
    pub(super) fn hosts(&self, encrypted: bool) -> impl Iterator<Item = (Vtep, Vni)> {
        self.behind_link(encrypted).map(|(_, vtep)| (vtep, Vni::MESH))
    }

    pub(super) fn namespace(&self, cx: &Context<'_>) -> Namespace {
        let mut ns = Namespace { loopback_up: true, ..Namespace::default() };
        ns.sysctls = sysctls([(names::BRIDGE_FILTERS_V4, "0"), (names::BRIDGE_FILTERS_V6, "0")]);
        ns.links.insert(names::bridge(), Link::new(LinkKind::Bridge, self.mtu).into());
        let port = |kind| {
            let port = PortFlags { learning: false, flood: false, mcast_flood: false, ..PortFlags::default() };
            Link { master: Some(names::bridge()), port, ..Link::new(kind, self.mtu) }
        };
        let host = self.side(false).mac();
        let uplink = port(LinkKind::Veth { peer: Some((Ns::Host, mesh::link())) });
        ns.links.insert(names::uplink(), Link { bridge_fdb: [host].into_iter().collect(), ..uplink }.into());
        for (encrypted, through, local) in [(false, Ns::Host, cx.local_address()), (true, Ns::Tunnel, cx.host.vtep)] {
            let mut vxlan = port(LinkKind::Vxlan { vni: Vni::MESH, local, port: cx.node.data_path_port, through });
            for (side, vtep) in self.behind_link(encrypted) {
                let mac = side.mac();
                vxlan.fdb.insert(Fdb { mac, dst: vtep });
                vxlan.bridge_fdb.insert(mac);
            }
            if !vxlan.fdb.is_empty() {
                ns.links.insert(names::mesh_vxlan(encrypted), vxlan.into());
            }
        }
        ns.tables.insert(nft::Family::Bridge, nft::mesh(host, self.only_link.is_none()).into());
        ns
    }

    /// Adds the host's link, its routing, and its part of the host's table.
    pub(super) fn on_host(&self, cx: &Context<'_>, host: &mut HostBuilder<'_>) {
        let name = mesh::link();
        let mut link = Link::new(LinkKind::Veth { peer: Some((Ns::Mesh, names::uplink())) }, self.mtu);
        link.mac = Some(self.side(false).mac());
        for ip in Ip::BOTH {
            link.addresses.extend([false, true].map(|encrypted| self.side(encrypted).own(ip)));
            link.neighbours.extend(self.servers.iter().map(|&(MeshPeer { index, .. }, encrypted)| Neighbour {
                ip: self.side(encrypted).to(ip, index),
                mac: Side { index, encrypted }.mac(),
            }));
            host.namespace.routing.insert(Routing::Confining(
                mesh::block(ip, false),
                Lookups::All,
                cx.host.routing.priority,
            ));
            if self.serves() {
                let gateway = self.side(false).gateway(ip);
                link.neighbours.insert(Neighbour { ip: gateway, mac: mesh::gateway_mac() });
                host.namespace.routing.extend([
                    Routing::Gateway(gateway),
                    Routing::Arriving(ip, cx.host.routing.priority),
                    Routing::Returning(ip, cx.host.routing.priority + 1),
                ]);
            }
        }
        for (setting, value) in [("forwarding", "1"), ("rp_filter", "2"), ("src_valid_mark", "1")] {
            host.set(format!("net/ipv4/conf/{name}/{setting}"), value);
        }
        for setting in ["disable_ipv6", "accept_ra", "accept_dad"] {
            host.set(format!("net/ipv6/conf/{name}/{setting}"), "0");
        }
        host.add(name, link);
        host.has_overlays = true;
        host.peers.extend(self.hosts(false));
        host.table.transits.extend(Transit::pools());
        let theirs = cx.assignment.ingress.values().flat_map(|row| &row.own).copied().collect();
        host.table.mesh = Some(nft::Mesh { vtep: cx.host.vtep, room: self.room, theirs, serves: self.serves() });
    }
}
