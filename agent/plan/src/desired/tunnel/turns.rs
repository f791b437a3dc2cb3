//! The WireGuard links of a cluster that has no transport yet: one for each of two [`Turn`]s.

use ipnet::IpNet;
use shoal_common::{
    Vtep,
    assignment::{TunnelAssignment, Tunnels},
    tunnel::{PublicKey, Turn},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use crate::{
    names,
    world::{Link, Namespace, Peer, Route},
};

#[derive(Debug, PartialEq)]
pub(super) struct Turns {
    pub(super) turn: Turn,
    pub(super) tunnels: Tunnels,
    pub(super) answering: BTreeSet<PublicKey>,
}

impl Turns {
    /// Adds the links and the routes to those of `hosts` that have keys. `link_at` makes a link that listens at a port.
    pub(super) fn add(
        &self,
        ns: &mut Namespace,
        hosts: &BTreeSet<Vtep>,
        data_path_port: u16,
        link_at: impl Fn(u16) -> Link,
    ) {
        // A host that has rejoined may have two node records; only the newer one counts.
        let tunnels = self.tunnels.values().map(Arc::as_ref).filter(|tunnel| hosts.contains(&tunnel.vtep));
        let peers = BTreeMap::from_iter(tunnels.map(|tunnel| (tunnel.vtep, tunnel)));
        for turn in self.turn.and_last() {
            let port = turn.port(data_path_port);
            let peer = |of: &TunnelAssignment| {
                Some(Peer {
                    key: *of.keys.get(&turn)?,
                    ip: of.vtep,
                    at: SocketAddr::new(of.vtep, port),
                    is_quiet: false,
                })
            };
            let link = Link { peers: peers.values().copied().filter_map(peer).collect(), ..link_at(port) };
            ns.links.insert(names::tunnel_of(turn), link.into());
        }
        let route = |peer: &TunnelAssignment| {
            Some(Route { to: IpNet::from(peer.vtep), via: None, link: names::tunnel_of(self.turn_to(peer)?) })
        };
        ns.routes = peers.into_values().filter_map(route).collect();
    }

    /// The turn whose link carries packets to a peer: the latest on which the peer answers. So packets take the old link until
    /// the new one works.
    fn turn_to(&self, peer: &TunnelAssignment) -> Option<Turn> {
        let common = || self.turn.and_last().filter(|turn| peer.keys.contains_key(turn));
        let answers = |turn: &Turn| peer.keys.get(turn).is_some_and(|key| self.answering.contains(key));
        common().filter(answers).max().or_else(|| common().max())
    }
}
