//! What the kernel says about this host's WireGuard links.

use shoal_common::{
    NetworkId, Vtep, WorkloadId,
    assignment::{Assignment, NetworkKind},
    tunnel::{PublicKey, Turn},
};
use shoal_plan::{Link, Namespace, names};
use std::collections::{BTreeMap, BTreeSet};

/// The public keys of this host's WireGuard links.
pub(crate) fn keys(tunnel: Option<&Namespace>) -> BTreeMap<Turn, PublicKey> {
    let links = tunnel.into_iter().flat_map(|tunnel| &tunnel.links);
    links.filter_map(|(name, link)| Some((names::turn_of(name)?, link.key?))).collect()
}

/// The public keys of the WireGuard peers that answer.
pub(crate) fn answering(tunnel: Option<&Namespace>) -> BTreeSet<PublicKey> {
    links(tunnel).flat_map(|link| link.answering.iter().copied()).collect()
}

/// The other hosts of a network that answer on none of this host's WireGuard links.
pub(crate) fn silent(assignment: &Assignment, network: NetworkId, tunnel: &Namespace) -> BTreeSet<Vtep> {
    let own = assignment.node.as_ref().map(|node| node.id);
    let rows = assignment.endpoints.get(&network).into_iter().flatten().map(|(_, row)| row);
    let mut hosts: BTreeSet<Vtep> = rows.filter(|row| Some(row.node) != own).map(|row| row.vtep).collect();
    for link in links(Some(tunnel)) {
        link.peers.iter().filter(|peer| link.answering.contains(&peer.key)).for_each(|peer| {
            hosts.remove(&peer.ip);
        });
    }
    hosts
}

fn links(tunnel: Option<&Namespace>) -> impl Iterator<Item = &Link> {
    tunnel.into_iter().flat_map(|tunnel| tunnel.links.values()).map(|link| &**link)
}

/// Whether the managers know a WireGuard key of this host. Until they do, other hosts cannot answer its containers.
pub(crate) fn is_known(assignment: &Assignment, keys: &BTreeMap<Turn, PublicKey>) -> bool {
    let own = assignment.node.as_ref().and_then(|node| assignment.tunnels.get(&node.id));
    own.is_some_and(|own| own.keys.iter().any(|(turn, key)| keys.get(turn) == Some(key)))
}

/// Whether a task is on an encrypted network.
pub(crate) fn are_needed_by(task: WorkloadId, assignment: &Assignment) -> bool {
    let kind = |id: &NetworkId| assignment.networks.get(id).map(|network| &network.kind);
    let networks = assignment.local_endpoints(task).iter().map(|endpoint| &endpoint.network);
    networks.filter_map(kind).any(|kind| matches!(kind, NetworkKind::Overlay { encrypted: true, .. }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::{Mtu, assignment::TunnelAssignment};
    use shoal_plan::{LinkKind, Peer};
    use std::sync::Arc;

    #[test]
    fn a_host_is_silent_if_it_answers_through_no_link() {
        let assignment = fixture::assignment(1, &[1, 2, 3]);
        let rows = &assignment.endpoints[&fixture::NETWORK];
        let elsewhere = rows.values().find(|row| row.node != fixture::HERE).expect("an endpoint of another host").vtep;
        let key = PublicKey([7; 32]);
        let link = |answering: &[PublicKey]| {
            let mut link = Link::new(LinkKind::Wireguard { port: 14_789 }, Mtu::ETHERNET);
            link.peers = [Peer { key, ip: elsewhere, at: (elsewhere, 14_789).into() }].into_iter().collect();
            link.answering = answering.iter().copied().collect();
            link.into()
        };
        let tunnel = |links: [(Turn, shoal_plan::Shared<Link>); 2]| Namespace {
            links: links.into_iter().map(|(turn, link)| (names::tunnel(turn), link)).collect(),
            ..Namespace::default()
        };
        let silent = |tunnel| silent(&assignment, fixture::NETWORK, &tunnel);
        assert_eq!(silent(tunnel([(Turn(1), link(&[])), (Turn(2), link(&[]))])), [elsewhere].into());
        assert_eq!(silent(tunnel([(Turn(1), link(&[key])), (Turn(2), link(&[]))])), [].into());
    }

    #[test]
    fn a_key_is_known_if_it_is_that_of_a_link_now() {
        let mut assignment = fixture::assignment(1, &[1]);
        let keys = [(Turn(1), PublicKey([1; 32])), (Turn(2), PublicKey([2; 32]))].into();
        assert!(!is_known(&assignment, &keys));
        for (planned, known) in [([(Turn(2), PublicKey([2; 32]))], true), ([(Turn(2), PublicKey([9; 32]))], false)] {
            let own = TunnelAssignment { vtep: [192, 0, 2, 1].into(), keys: planned.into() };
            assignment.tunnels.insert(fixture::HERE, Arc::new(own));
            assert_eq!(is_known(&assignment, &keys), known);
        }
    }
}
