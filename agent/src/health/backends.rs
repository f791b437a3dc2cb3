//! Chooses the backends on other hosts that this host probes, and decides which of them get no clients. It does no I/O.
//!
//! While the managers take dead hosts out of use, the checks of [paths](super::Paths), [ports](super::Ports) and
//! [sizes](super::Sizes) visit the peers in turn. Backends are probed only on a host where a check has got no answer, so they
//! cost nothing at rest. Without managers, each endpoint is in doubt, and so is each host to which the routing mesh leads.
//!
//! The results stay on the host, because choosing a backend needs no verdict on who is at fault.

use shoal_common::{
    NetworkId, NodeId, ServiceId, WorkloadId,
    assignment::{Assignment, backends::Observed},
};
use shoal_plan::{
    mesh::{PROBE_PORT, Side},
    nft::Ip,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use super::{CLOSED_PORT, Opening, paths::sources_among, sizes::mesh_targets, way};

/// The most backends that one round probes. All hosts do this when the quorum is lost.
const PROBES: usize = 64;
/// A backend gets no clients after this many probes in a row without an answer.
const FAILURES: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Backend {
    Endpoint(NetworkId, WorkloadId),
    /// The tasks that the routing mesh reaches on the host.
    Ingress(ServiceId),
    /// The host's own end of the routing mesh. It answers whatever its services publish.
    Host,
}

type Key = (NodeId, Backend);

/// One TCP handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Knock {
    key: Key,
    /// `None` for the host itself.
    pub(crate) from: Option<WorkloadId>,
    pub(crate) to: SocketAddr,
}

#[derive(Debug, Clone, Copy, Default)]
struct Probed {
    round: u64,
    failures: u32,
    is_answered: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Backends {
    round: u64,
    probed: BTreeMap<Key, Probed>,
}

/// Includes the tasks that do not serve yet, so that a release sends no clients down a path that is known to be broken.
fn of_overlays(
    assignment: &Assignment,
    is_wired: &dyn Fn(WorkloadId) -> bool,
    is_doubted: &dyn Fn(NodeId) -> bool,
) -> Vec<Knock> {
    let mut all = Vec::new();
    for (network, sources) in sources_among(assignment, &|id, row| is_wired(id) && !row.may_filter) {
        let rows = assignment.endpoints.get(&network).into_iter().flatten();
        let rows = rows.filter(|(id, row)| is_doubted(row.node) && !assignment.tasks.contains_key(*id));
        all.extend(rows.filter(|(_, row)| row.service.is_some() && !row.may_filter).filter_map(|(id, row)| {
            let ((from, opening), ip) = way(assignment, &sources, row).zip(row.endpoint.addresses().next())?;
            let port = if let Opening::Tcp(port) = opening { port } else { CLOSED_PORT };
            Some(Knock { key: (row.node, Backend::Endpoint(network, *id)), from: Some(from), to: (ip, port).into() })
        }));
    }
    all
}

/// One probe for each other host that has tasks behind the routing mesh.
fn of_hosts(assignment: &Assignment) -> impl Iterator<Item = Knock> {
    let own = assignment.node.as_ref().and_then(|node| Some((node.id, node.mesh?.index)));
    let mut all = BTreeMap::new();
    for ((own, index), row) in own.into_iter().flat_map(|own| assignment.ingress.values().map(move |row| (own, row))) {
        for (node, peer) in
            row.hosts.iter().filter_map(|(node, it)| Some((*node, it.mesh?.to))).filter(|it| it.0 != own)
        {
            all.entry(node)
                .or_insert_with(|| Side { index, encrypted: row.encrypted }.to(Ip::of(peer.vtep), peer.index));
        }
    }
    all.into_iter().map(|(node, ip)| Knock { key: (node, Backend::Host), from: None, to: (ip, PROBE_PORT).into() })
}

impl Backends {
    /// Chooses the probes of the next round: first those that have just failed, and then those that have waited longest.
    /// `unanswered` has the hosts where another check has got no answer.
    pub(crate) fn choose(
        &mut self,
        assignment: &Assignment,
        is_wired: &dyn Fn(WorkloadId) -> bool,
        unanswered: &BTreeSet<NodeId>,
        is_alone: bool,
    ) -> Vec<Knock> {
        self.round += 1;
        let failing = self.probed.iter().filter(|(_, it)| it.failures > 0).map(|((node, _), _)| *node);
        let doubted = BTreeSet::from_iter(failing.chain(unanswered.iter().copied()));
        let mut all = Vec::new();
        if is_alone || !doubted.is_empty() {
            all = of_overlays(assignment, is_wired, &|node| is_alone || doubted.contains(&node));
            // Every host of the cluster forwards to these, so their probes would flood the hosts with tasks.
            let ingress = mesh_targets(assignment).filter(|it| doubted.contains(&it.node));
            all.extend(ingress.map(|it| Knock { key: (it.node, Backend::Ingress(it.service)), from: None, to: it.to }));
            let has_failed = |knock: &Knock| self.probed.get(&knock.key).is_some_and(|it| it.failures > 0);
            all.extend(of_hosts(assignment).filter(|knock| is_alone || has_failed(knock)));
        }
        self.probed = all.iter().filter_map(|it| Some((it.key, *self.probed.get(&it.key)?))).collect();
        all.sort_by_cached_key(|it| {
            let last = self.probed.get(&it.key).copied().unwrap_or_default();
            (!(1..FAILURES).contains(&last.failures), last.round)
        });
        all.truncate(PROBES);
        all
    }

    /// `is_answered` is `None` if this host could not send the probe.
    pub(crate) fn note(&mut self, knock: Knock, is_answered: Option<bool>) {
        let last = self.probed.entry(knock.key).or_default();
        let failures = if is_answered == Some(false) { last.failures.saturating_add(1) } else { 0 };
        *last = Probed { round: self.round, failures, is_answered: is_answered == Some(true) };
    }

    /// The backends that get no clients, and the hosts that may get theirs back.
    pub(crate) fn observed(&self, is_alone: bool) -> Observed {
        let (mut found, mut answered) = (Observed::default(), BTreeMap::new());
        for (&(node, _), probed) in self.probed.iter().filter(|(_, it)| it.is_answered) {
            answered.entry(node).and_modify(|round| *round = probed.round.max(*round)).or_insert(probed.round);
        }
        for (&(node, backend), probed) in self.probed.iter().filter(|(_, it)| it.failures >= FAILURES) {
            match backend {
                Backend::Endpoint(network, id) => found.silent.insert((network, id)),
                Backend::Ingress(service) => found.dark.insert((service, node)),
                // Only the mesh may be broken.
                Backend::Host
                    if answered.get(&node).is_some_and(|round| round + u64::from(FAILURES) > probed.round) =>
                {
                    false
                }
                Backend::Host => found.dead.insert(node),
            };
        }
        found.reached.extend(answered.into_keys().filter(|_| is_alone));
        found
    }
}

#[cfg(test)]
mod tests {
    use super::{super::paths::tests::with_peers, *};

    /// One round, in which the hosts in `dead` do not answer. Returns the hosts that were probed.
    fn round(backends: &mut Backends, unanswered: &[u64], is_alone: bool, dead: &[u64]) -> Vec<u64> {
        let unanswered = unanswered.iter().copied().map(NodeId).collect();
        let knocks = backends.choose(&with_peers(200), &|_| true, &unanswered, is_alone);
        knocks.iter().for_each(|knock| backends.note(*knock, Some(!dead.contains(&knock.key.0.0))));
        knocks.iter().map(|knock| knock.key.0.0).collect()
    }

    #[test]
    fn with_managers_a_backend_is_probed_from_the_first_doubt_until_it_answers() {
        let backends = &mut Backends::default();
        assert_eq!(round(backends, &[], false, &[150]), [0; 0]);
        for (unanswered, dead, is_silent) in [(&[150][..], &[150][..], false), (&[], &[150], true), (&[], &[], false)] {
            assert_eq!(round(backends, unanswered, false, dead), [150]);
            assert_eq!(backends.observed(false).silent.len(), usize::from(is_silent));
        }
        assert_eq!(round(backends, &[], false, &[]), [0; 0]);
    }

    #[test]
    fn without_managers_every_backend_gets_its_turn_and_a_verdict_outlasts_their_return() {
        let backends = &mut Backends::default();
        let probed = Vec::from_iter((0..4).map(|_| round(backends, &[], true, &[100])));
        assert!(probed.iter().all(|round| round.len() == PROBES));
        assert_eq!(BTreeSet::from_iter(probed.concat()).len(), 200);
        assert_eq!(round(backends, &[], false, &[100]), [100]);
        assert_eq!(backends.observed(false).silent, [(crate::fixture::NETWORK, WorkloadId(100))].into());
    }
}
