//! What the kernel says about this host's WireGuard links.

use shoal_common::{
    NetworkId, WorkloadId,
    assignment::{Assignment, NetworkKind},
    tunnel::{PublicKey, Turn},
};
use shoal_plan::{Namespace, names};
use std::collections::{BTreeMap, BTreeSet};

/// The public keys of this host's links of turns.
pub(crate) fn keys(tunnel: Option<&Namespace>) -> BTreeMap<Turn, PublicKey> {
    let links = tunnel.into_iter().flat_map(|tunnel| &tunnel.links);
    links.filter_map(|(name, link)| Some((names::turn_of(name)?, link.key?))).collect()
}

/// The public keys of the peers that answer through the links of turns.
pub(crate) fn answering(tunnel: Option<&Namespace>) -> BTreeSet<PublicKey> {
    let links = tunnel.into_iter().flat_map(|tunnel| &tunnel.links).filter(|(name, _)| names::turn_of(name).is_some());
    links.flat_map(|(_, link)| link.answering.iter().copied()).collect()
}

/// Whether the managers know a key of this host. Until they do, other hosts cannot answer its containers. They log the stored
/// key before they send an assignment.
pub(crate) fn is_known(assignment: &Assignment, keys: &BTreeMap<Turn, PublicKey>) -> bool {
    let Some(node) = &assignment.node else { return false };
    let own = assignment.tunnels.get(&node.id);
    node.tunnel.encrypts() || own.is_some_and(|own| own.keys.iter().any(|(turn, key)| keys.get(turn) == Some(key)))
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
    use shoal_common::assignment::TunnelAssignment;
    use std::sync::Arc;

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
