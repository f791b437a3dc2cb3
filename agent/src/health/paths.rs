//! Chooses the network paths that a host probes, and decides when one counts as broken. It does no I/O.
//!
//! The paths form a ring, so the cost does not grow with the network. Only a lasting fault reaches the log, as a
//! condition.

use shoal_common::{
    NetworkId, NodeId, Vtep, WorkloadId,
    assignment::{Assignment, EndpointAssignment, backends::Observed},
    condition::Condition,
    finding::Code,
    node::{NodeDescription, Transport},
    policy::PolicyMode,
    port::Protocol,
};
use shoal_proto::pb::{self, probe_result::Outcome};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::quality::{BURST, Quality};

/// How many other hosts are probed on one network.
const PEERS: usize = 3;
/// How many paths are probed on all networks together. A host with more networks probes only the oldest ones.
const PATHS: usize = NodeDescription::MAX_UNREACHED;
/// Peers are chosen among this many endpoints of a network, so that the cost does not grow with the network.
const WINDOW: usize = 256;
/// A path counts as broken after this many failed rounds in a row. A single probe may meet a task that is just ending,
/// or a host that does not know the source yet.
const FAILURES: u32 = 3;
/// For this many rounds, a host that reached none of its peers remembers that without probing. The managers have then
/// taken its tasks away, and would otherwise send the next ones at once.
const REMEMBERED_ROUNDS: u32 = 150;

type Key = (NetworkId, NodeId);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Path {
    key: Key,
    pub(crate) from: WorkloadId,
    endpoint: WorkloadId,
    pub(crate) to: IpAddr,
    pub(crate) opening: Opening,
    vtep: Vtep,
    transport: Transport,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Watched {
    path: Path,
    failures: u32,
    has_passed: bool,
    /// Whether the last handshake got an answer.
    has_tcp: bool,
    quality: Quality,
    /// The code, the largest size that passed, and the MTU. The sizes are those of the first failure, so that the
    /// condition does not change with each round.
    fault: Option<(Code, u32, u32)>,
}

impl Watched {
    fn is_broken(&self) -> bool {
        matches!(self.fault, Some((Code::PathBroken | Code::PathDropsTcp | Code::PathNarrow, ..)))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Paths {
    watched: BTreeMap<Key, Watched>,
    /// How many rounds in a row had nothing to probe.
    idle_rounds: u32,
    /// For how many more probing rounds a failure may stem from a loss of the session.
    doubtful_rounds: u32,
}

pub(super) fn answers(row: &EndpointAssignment) -> bool {
    row.serving && !row.may_filter
}

/// What the policy of a network lets through from one endpoint to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Opening {
    All,
    Tcp(u16),
}

/// The first of `sources` from which a probe can reach `to`, and how. `None` if the policy lets none through.
pub(super) fn way(
    assignment: &Assignment,
    sources: &[WorkloadId],
    to: &EndpointAssignment,
) -> Option<(WorkloadId, Opening)> {
    let network = to.endpoint.network;
    if assignment.networks.get(&network)?.policy != PolicyMode::Enforce {
        return sources.first().map(|from| (*from, Opening::All));
    }
    let server = assignment.services.get(&(network, to.service?))?;
    sources.iter().find_map(|from| {
        let client = &assignment.tasks.get(from)?.service_name;
        let openings =
            server.allowed.from.iter().filter(|rule| rule.service == *client).filter_map(|rule| match rule.port {
                None => Some(Opening::All),
                Some(port) => (port.protocol == Protocol::Tcp).then_some(Opening::Tcp(port.number)),
            });
        Some((*from, openings.min()?))
    })
}

/// For each overlay, the workloads of this host from which probes can leave: the oldest of each service. `is_wired` says
/// whether a workload's network is set up.
pub(super) fn sources(
    assignment: &Assignment,
    is_wired: impl Fn(WorkloadId) -> bool,
) -> BTreeMap<NetworkId, Vec<WorkloadId>> {
    sources_among(assignment, &|id, row| is_wired(id) && answers(row))
}

/// Like [`sources`], among the endpoints that `fits` accepts.
pub(super) fn sources_among(
    assignment: &Assignment,
    fits: &dyn Fn(WorkloadId, &EndpointAssignment) -> bool,
) -> BTreeMap<NetworkId, Vec<WorkloadId>> {
    let (mut sources, mut services) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for id in BTreeSet::from_iter(assignment.tasks.keys().chain(assignment.containers.keys()).copied()) {
        for network in assignment.local_endpoints(id).iter().map(|endpoint| endpoint.network) {
            let is_overlay = transport(assignment, network).is_some();
            let row = assignment.endpoints.get(&network).and_then(|rows| rows.get(&id));
            if row.is_some_and(|row| is_overlay && fits(id, row) && services.insert((network, row.service))) {
                sources.entry(network).or_default().push(id);
            }
        }
    }
    sources
}

pub(super) fn transport(assignment: &Assignment, network: NetworkId) -> Option<Transport> {
    assignment.networks.get(&network)?.kind.transport()
}

impl Paths {
    /// Chooses the paths of the next round. On each overlay, they lead from this host's oldest endpoint to the hosts of
    /// the next younger endpoints, so the paths of all hosts form a ring.
    pub(crate) fn choose(&self, assignment: &Assignment, is_wired: impl Fn(WorkloadId) -> bool) -> Vec<Path> {
        let sources = sources(assignment, is_wired);
        let peers = (PATHS / sources.len().max(1)).clamp(1, PEERS);
        sources
            .into_iter()
            .flat_map(|(network, sources)| self.on(assignment, network, &sources, peers))
            .take(PATHS)
            .collect()
    }

    fn on(&self, assignment: &Assignment, network: NetworkId, sources: &[WorkloadId], peers: usize) -> Vec<Path> {
        let Some((rows, &from)) = assignment.endpoints.get(&network).zip(sources.first()) else { return Vec::new() };
        let Some(transport) = transport(assignment, network) else { return Vec::new() };
        let own = rows.get(&from).map(|row| row.node);
        let failing =
            self.watched.range((network, NodeId(0))..=(network, NodeId(u64::MAX))).filter(|(_, it)| it.failures > 0);
        let failing: Vec<WorkloadId> = failing.map(|(_, it)| it.path.endpoint).collect();
        let ring = rows.range(from..).chain(rows.range(..from)).take(WINDOW);
        // A failing path is probed until it passes. Another endpoint on the same remote host is used if there is one.
        let candidates = failing.iter().filter_map(|id| rows.get_key_value(id)).chain(ring);
        let mut chosen: Vec<Path> = Vec::new();
        for (id, row) in candidates.filter(|(_, row)| answers(row) && Some(row.node) != own) {
            let Some(to) = row.endpoint.addresses().next() else { continue };
            let Some((from, opening)) = way(assignment, sources, row) else { continue };
            let path = Path { key: (network, row.node), from, endpoint: *id, to, opening, vtep: row.vtep, transport };
            match chosen.iter().position(|earlier| earlier.key == path.key) {
                Some(at) if failing.contains(&chosen[at].endpoint) => chosen[at] = path,
                None if chosen.len() < peers => chosen.push(path),
                Some(_) | None => {}
            }
        }
        chosen
    }

    /// Records the results of one round, and forgets the paths that the round did not probe. The number says how many pings
    /// of a burst were answered.
    pub(crate) fn note(&mut self, round: impl IntoIterator<Item = (Path, pb::ProbeResult, u16)>) {
        let mut round = round.into_iter().peekable();
        self.idle_rounds = if round.peek().is_some() { 0 } else { self.idle_rounds.saturating_add(1) };
        self.doubtful_rounds = self.doubtful_rounds.saturating_sub(u32::from(self.idle_rounds == 0));
        let is_isolated =
            self.doubtful_rounds == 0 && self.unreached().len() >= 2 && self.watched.values().all(Watched::is_broken);
        if is_isolated && (1..=REMEMBERED_ROUNDS).contains(&self.idle_rounds) {
            return;
        }
        let mut before = std::mem::take(&mut self.watched);
        for (path, result, answered) in round {
            let mut it = before.remove(&path.key).unwrap_or(Watched {
                path,
                failures: 0,
                has_passed: false,
                has_tcp: false,
                quality: Quality::default(),
                fault: None,
            });
            it.path = path;
            let has_tcp = matches!(result.outcome(), Outcome::Answered | Outcome::Refused);
            it.has_tcp = has_tcp;
            it.quality.note(answered, u32::try_from(result.micros).ok().filter(|_| has_tcp));
            let code = match (has_tcp, result.largest_bytes) {
                // Chance decides which probes pass a lossy path.
                _ if (1..BURST).contains(&answered) && it.quality.is_lossy() => None,
                (false, 0) => Some(Code::PathBroken),
                (false, _) => Some(Code::PathDropsTcp),
                (true, largest) => (1..result.mtu_bytes).contains(&largest).then_some(Code::PathNarrow),
            };
            it.failures = if code.is_some() { it.failures.saturating_add(1) } else { 0 };
            it.has_passed |= code.is_none();
            let fault =
                code.filter(|_| it.failures >= FAILURES).map(|code| (code, result.largest_bytes, result.mtu_bytes));
            if fault.map(|(code, ..)| code) != it.fault.map(|(code, ..)| code) {
                it.fault = fault;
            }
            self.watched.insert(path.key, it);
        }
    }

    /// Other hosts drop the endpoints of a host without a manager, so what it has measured is not worth remembering.
    pub(crate) fn note_lost_session(&mut self) {
        self.doubtful_rounds = FAILURES;
    }

    /// The hosts to which a path is broken.
    pub(crate) fn unreached(&self) -> BTreeSet<NodeId> {
        self.watched.iter().filter(|(_, it)| it.is_broken()).map(|((_, peer), _)| *peer).collect()
    }

    /// Those of `unreached` to which only one transport fails, on these paths and at the backends that were `observed`.
    pub(crate) fn unreached_only(
        &self,
        unreached: &BTreeSet<NodeId>,
        assignment: &Assignment,
        observed: &Observed,
    ) -> BTreeMap<NodeId, Transport> {
        let broken =
            self.watched.iter().filter(|(_, it)| it.failures > 0).map(|((_, peer), it)| (*peer, it.path.transport));
        let silent = observed.silent.iter().filter_map(|(network, id)| {
            let row = assignment.endpoints.get(network)?.get(id).filter(|row| row.serving)?;
            Some((row.node, transport(assignment, *network)?))
        });
        let dark = observed.dark.iter();
        let dark = dark.filter_map(|(service, node)| {
            Some((*node, Transport::of(assignment.encrypts_mesh(assignment.ingress.get(service)?))))
        });
        let failing = BTreeSet::from_iter(broken.chain(silent).chain(dark));
        let only = |node: &NodeId| {
            let mut all = failing.iter().filter(|(peer, _)| peer == node);
            all.next().copied().filter(|_| all.next().is_none())
        };
        unreached.iter().filter_map(only).collect()
    }

    /// The hosts to which the last handshake got no answer.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = NodeId> {
        self.watched.iter().filter(|(_, it)| !it.has_tcp).map(|((_, peer), _)| *peer)
    }

    /// Whether the last round has tried sizes on this path.
    pub(super) fn tries_sizes(&self, network: NetworkId, node: NodeId) -> bool {
        self.watched.get(&(network, node)).is_some_and(|it| it.path.opening == Opening::All)
    }

    pub(super) fn watches(&self, network: NetworkId, node: NodeId) -> bool {
        self.watched.contains_key(&(network, node))
    }

    pub(super) fn has_narrow(&self) -> bool {
        self.watched.values().any(|it| matches!(it.fault, Some((Code::PathNarrow, ..))))
    }

    /// Whether the last probe of a path to this host has failed.
    pub(crate) fn fails_to(&self, node: NodeId) -> bool {
        self.watched.iter().any(|((_, peer), it)| *peer == node && it.failures > 0)
    }

    /// Lists the paths whose result is known: they have passed, or count as broken.
    pub(crate) fn probed(&self) -> Vec<pb::ProbedPath> {
        let known = self.watched.iter().filter(|(_, it)| it.has_passed || it.fault.is_some());
        let row = |((network, peer), it): (&Key, &Watched)| {
            let code = it.fault.map(|(code, ..)| code).or(it.quality.is_lossy().then_some(Code::PathLossy));
            pb::ProbedPath {
                network: network.0,
                peer: peer.0,
                code: code.map(|code| code.to_string()).unwrap_or_default(),
                loss_permille: it.quality.loss_permille(),
                delay_micros: it.quality.delay_micros(),
            }
        };
        known.map(row).collect()
    }

    /// One condition for each kind of fault, on one network or on all. A host knows its peers only by id; managers replace
    /// the ids with names.
    pub(crate) fn conditions(&self, on: Option<NetworkId>) -> Vec<Condition> {
        let mut kinds: BTreeMap<Code, (BTreeMap<NodeId, Vtep>, u32, u32)> = BTreeMap::new();
        for ((_, peer), it) in self.watched.iter().filter(|((network, _), _)| on.is_none_or(|on| on == *network)) {
            if let Some((code, largest, mtu)) = it.fault {
                kinds.entry(code).or_insert((BTreeMap::new(), largest, mtu)).0.insert(*peer, it.path.vtep);
            }
        }
        let condition = |(code, (peers, largest, mtu)): (Code, (BTreeMap<NodeId, Vtep>, u32, u32))| {
            let peers = peers.iter().map(|(peer, vtep)| format!("{peer} ({vtep})")).collect::<Vec<_>>().join(", ");
            let sentence = match code {
                Code::PathNarrow => {
                    format!("overlay packets of {mtu} bytes to {peers} are lost; those of {largest} pass")
                }
                Code::PathDropsTcp => format!("pings to containers on {peers} pass, and TCP does not"),
                _ => format!("no overlay packet comes back from {peers}"),
            };
            Condition::warning(code, &sentence)
        };
        kinds.into_iter().map(condition).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::{assignment::ServiceAssignment, policy::Allowed, service::EndpointMode};
    use std::sync::Arc;

    /// Task 1 runs on this host, and each further endpoint is on a host of its own.
    pub(in crate::health) fn with_peers(peers: u64) -> Assignment {
        let mut assignment = fixture::assignment(1, &[1]);
        let rows = assignment.endpoints.get_mut(&fixture::NETWORK).unwrap();
        let own = EndpointAssignment { serving: true, ..(*rows[&WorkloadId(1)]).clone() };
        let other = |n| (WorkloadId(100 + n), Arc::new(EndpointAssignment { node: NodeId(100 + n), ..own.clone() }));
        *rows = (0..peers).map(other).chain([(WorkloadId(1), Arc::new(own.clone()))]).collect();
        assignment
    }

    fn round(paths: &mut Paths, assignment: &Assignment, outcome: Outcome, largest_bytes: u32) -> Vec<Code> {
        let result = pb::ProbeResult { outcome: outcome.into(), mtu_bytes: 1450, largest_bytes, ..Default::default() };
        let answered = if largest_bytes > 0 { BURST } else { 0 };
        paths.note(paths.choose(assignment, |_| true).into_iter().map(|path| (path, result.clone(), answered)));
        paths.conditions(None).iter().map(|it| it.code().parse().unwrap()).collect()
    }

    #[test]
    fn a_host_probes_three_peers_of_thousands_and_none_that_may_have_a_firewall() {
        let mut assignment = with_peers(5000);
        let rows = assignment.endpoints.get_mut(&fixture::NETWORK).unwrap();
        Arc::make_mut(&mut rows[&WorkloadId(101)]).may_filter = true;
        let peers: Vec<u64> = Paths::default().choose(&assignment, |_| true).iter().map(|path| path.key.1.0).collect();
        assert_eq!(peers, [100, 102, 103]);
        assert_eq!(Paths::default().choose(&assignment, |_| false), []);
    }

    #[test]
    fn a_network_that_enforces_its_policy_is_probed_where_its_rules_allow() {
        for (rule, opening) in
            [("web", Some(Opening::All)), ("web:80", Some(Opening::Tcp(80))), ("web:53/udp", None), ("db", None)]
        {
            let mut assignment = with_peers(1);
            assignment.networks.get_mut(&fixture::NETWORK).unwrap().policy = PolicyMode::Enforce;
            let allowed = Allowed { from: [rule.parse().unwrap()].into(), ..Allowed::default() };
            let service = ServiceAssignment {
                name: "web".parse().unwrap(),
                aliases: vec![],
                mode: EndpointMode::Vip,
                vip4: None,
                vip6: None,
                ports: vec![],
                allowed,
                is_removed: false,
                resolves_to_self: false,
                owner: None,
            };
            assignment.services.insert((fixture::NETWORK, fixture::SERVICE), service);
            assert_eq!(
                Paths::default().choose(&assignment, |_| true).first().map(|path| path.opening),
                opening,
                "{rule}"
            );
        }
    }

    #[test]
    fn a_host_that_reached_nobody_remembers_that_for_a_while_without_tasks() {
        let paths = &mut Paths::default();
        (0..FAILURES).for_each(|_| drop(round(paths, &with_peers(2), Outcome::Silent, 0)));
        (0..REMEMBERED_ROUNDS).for_each(|_| paths.note([]));
        assert_eq!(paths.unreached(), [100, 101].map(NodeId).into());
        paths.note([]);
        assert_eq!(paths.unreached(), [].into());
    }

    #[test]
    fn a_host_forgets_that_it_reached_nobody_while_it_had_no_manager() {
        let paths = &mut Paths::default();
        (0..FAILURES).for_each(|_| drop(round(paths, &with_peers(2), Outcome::Silent, 0)));
        paths.note_lost_session();
        round(paths, &with_peers(2), Outcome::Silent, 0);
        paths.note([]);
        assert_eq!(paths.unreached(), [].into());
    }

    #[test]
    fn a_host_names_the_transport_if_all_failing_probes_have_the_same() {
        let (paths, mut assignment, peer) = (&mut Paths::default(), with_peers(1), NodeId(100));
        (0..FAILURES).for_each(|_| drop(round(paths, &assignment, Outcome::Silent, 0)));
        let dark = Observed { dark: [(fixture::SERVICE, peer)].into(), ..Observed::default() };
        for (encrypted, only) in [(false, Some(Transport::Vxlan)), (true, None)] {
            let row = shoal_common::assignment::IngressAssignment { encrypted, ..Default::default() };
            assignment.ingress.insert(fixture::SERVICE, row.into());
            assert_eq!(paths.unreached_only(&paths.unreached(), &assignment, &dark).get(&peer).copied(), only);
        }
    }

    #[test]
    fn a_path_that_passes_only_pings_leads_nowhere() {
        let paths = &mut Paths::default();
        (0..FAILURES).for_each(|_| drop(round(paths, &with_peers(1), Outcome::Silent, 1450)));
        assert_eq!(paths.unreached(), [NodeId(100)].into());
    }

    #[test]
    fn a_path_is_broken_after_three_failures_in_a_row_and_until_it_passes() {
        let assignment = with_peers(1);
        for (outcome, largest, code) in [
            (Outcome::Silent, 0, Code::PathBroken),
            (Outcome::Silent, 1450, Code::PathDropsTcp),
            (Outcome::Refused, 1300, Code::PathNarrow),
        ] {
            let paths = &mut Paths::default();
            let mut next = |fails| {
                round(
                    paths,
                    &assignment,
                    if fails { outcome } else { Outcome::Refused },
                    if fails { largest } else { 1450 },
                )
            };
            let said = [true, true, false, true, true, true, true, false].map(|fails| next(fails) == [code]);
            assert_eq!(said, [false, false, false, false, false, true, true, false], "{code}");
        }
    }
}
