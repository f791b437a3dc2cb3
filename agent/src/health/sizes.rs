//! Chooses the paths on which a host tries packets of full size now and then: those of the routing mesh, and those of overlays
//! that [`Paths`] leaves out. It does no I/O.
//!
//! Narrow paths reach only `doctor`. The managers judge hosts by the reports of [`Paths`], which all hosts make alike. Reports in
//! turn would blame whichever host is probed first, and move its tasks although every path is narrow. A path that passes
//! nothing has its host's [backends](super::Backends) probed.

use shoal_common::{
    Mtu, NetworkId, NodeId, ServiceId, Vtep, WorkloadId,
    assignment::{Assignment, NetworkKind},
    condition::Condition,
    finding::Code,
    port::Protocol,
};
use shoal_plan::{mesh::Side, mesh_port, nft::Ip};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use super::{
    Opening, Paths, WorkloadCondition,
    paths::answers,
    ports::{EVERY, FAILURES, PROBES},
    sources, way,
};

/// The packets from this host to another one: on an overlay, or in the routing mesh for `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Path {
    node: NodeId,
    network: Option<NetworkId>,
    is_encrypted: bool,
    vtep: Vtep,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// An endpoint that answers the pings of a workload of this host.
    Endpoint { from: WorkloadId, to: IpAddr },
    /// The one port that a policy leaves open. It shows only whether a handshake passes.
    Opening { from: WorkloadId, to: SocketAddr },
    /// A TCP port inside the mesh, and the largest packet that should get there whole.
    Port { to: SocketAddr, room_bytes: u32 },
}

#[derive(Debug, Clone, Copy)]
struct Failing {
    rounds: u32,
    /// The sizes of the first failure, so that the condition does not change with each round.
    mtu_bytes: u32,
    largest_bytes: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Sizes {
    round: usize,
    /// The path after which the rotation goes on.
    last: Option<Path>,
    failing: BTreeMap<Path, Failing>,
    /// The hosts to which a path of the last round has passed nothing.
    pub(crate) unanswered: Vec<NodeId>,
}

/// A port inside the routing mesh at which a service's tasks on another host answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct MeshTarget {
    pub(super) service: ServiceId,
    pub(super) node: NodeId,
    pub(super) to: SocketAddr,
    is_encrypted: bool,
    vtep: Vtep,
}

/// One target for each service and each other host to which this one forwards, for a published port or for a route.
pub(super) fn mesh_targets(assignment: &Assignment) -> impl Iterator<Item = MeshTarget> {
    let own = assignment.node.as_ref().and_then(|node| Some((node, node.mesh?)));
    let rows = own.into_iter().flat_map(|own| assignment.ingress.iter().map(move |row| (own, row)));
    rows.flat_map(move |((own, mesh), (service, row))| {
        // During an update, the tasks of a host may have other ports.
        let port = row.ports.iter().find(|port| port.protocol == Protocol::Tcp).filter(|_| row.former.is_empty());
        let serving = row.hosts.iter().filter(|(_, host)| host.tasks > 0);
        let published = serving.filter_map(|(node, _)| Some((*node, mesh_port(port?))));
        let routes = row.routes.iter().filter(|_| own.proxy.is_some()).flat_map(|it| &it.routes);
        let routed = routes.flat_map(|(_, backends)| backends).filter(|it| it.serves).map(|it| (it.node, it.port));
        let ports = BTreeMap::from_iter(routed.chain(published).filter(|(node, _)| *node != own.id));
        ports.into_iter().filter_map(move |(node, port)| {
            let peer = row.hosts.get(&node)?.mesh.filter(|it| it.has_v4 || it.has_v6)?;
            let side = Side { index: mesh.index, encrypted: row.encrypted };
            let to = (side.to(if peer.has_v4 { Ip::V4 } else { Ip::V6 }, peer.to.index), port).into();
            Some(MeshTarget {
                service: *service,
                node,
                to,
                is_encrypted: assignment.encrypts_mesh(row),
                vtep: peer.to.vtep,
            })
        })
    })
}

/// One serving port for each other host that this one reaches through the mesh.
fn of_mesh(assignment: &Assignment) -> BTreeMap<Path, Target> {
    let mut all = BTreeMap::new();
    let Some(mesh) = assignment.node.as_ref().and_then(|node| node.mesh) else { return all };
    let encrypts = assignment.ingress.values().any(|row| assignment.encrypts_mesh(row));
    for MeshTarget { node, to, is_encrypted, vtep, .. } in mesh_targets(assignment).filter(|it| it.to.is_ipv4()) {
        let target = Target::Port { to, room_bytes: mesh.underlay.room_in_overlay(vtep, encrypts) };
        all.entry(Path { node, network: None, is_encrypted, vtep }).or_insert(target);
    }
    all
}

/// One endpoint for each other host of this host's overlays, unless `paths` tries sizes there.
fn of_overlays(
    assignment: &Assignment,
    is_wired: impl Fn(WorkloadId) -> bool,
    paths: &Paths,
) -> BTreeMap<Path, Target> {
    let (mut all, own) = (BTreeMap::new(), assignment.node.as_ref().map(|node| node.id));
    for (network, sources) in sources(assignment, is_wired) {
        let kind = assignment.networks.get(&network).map(|it| &it.kind);
        let is_encrypted = matches!(kind, Some(NetworkKind::Overlay { encrypted: true, .. }));
        for row in assignment.endpoints.get(&network).into_iter().flat_map(|rows| rows.values()) {
            let path = Path { node: row.node, network: Some(network), is_encrypted, vtep: row.vtep };
            if Some(row.node) == own
                || !answers(row)
                || matches!(all.get(&path), Some(Target::Endpoint { .. }))
                || paths.tries_sizes(network, row.node)
            {
                continue;
            }
            let Some(((from, opening), to)) = way(assignment, &sources, row).zip(row.endpoint.addresses().next())
            else {
                continue;
            };
            let target = match opening {
                Opening::All => Target::Endpoint { from, to },
                Opening::Tcp(port) => Target::Opening { from, to: (to, port).into() },
            };
            if opening == Opening::All || !paths.watches(network, row.node) {
                all.insert(path, target);
            }
        }
    }
    all
}

impl Sizes {
    /// Chooses the probes of the next round: those that have failed, and now and then the next of all others. `spent` is the
    /// number of this round's probes that go to ports.
    pub(crate) fn choose(
        &mut self,
        assignment: &Assignment,
        is_wired: impl Fn(WorkloadId) -> bool,
        paths: &Paths,
        spent: usize,
    ) -> Vec<(Path, Target)> {
        self.round += 1;
        let is_due = self.round.is_multiple_of(EVERY);
        if self.failing.is_empty() && !is_due {
            return Vec::new();
        }
        let mut all = of_mesh(assignment);
        all.append(&mut of_overlays(assignment, is_wired, paths));
        let (mut chosen, mut others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(path, _)| self.failing.contains_key(path));
        let budget = PROBES.saturating_sub(spent);
        chosen.truncate(budget);
        if is_due {
            let done = others.partition_point(|(path, _)| Some(*path) <= self.last);
            others.rotate_left(done);
            others.truncate(budget - chosen.len());
            self.last = others.last().map(|(path, _)| *path).or(self.last);
            chosen.extend(others);
        }
        chosen
    }

    /// Records the paths of one round, each with its MTU and the largest size that passed, and forgets all others. A path
    /// that passes nothing is not narrow.
    pub(crate) fn note(&mut self, round: impl IntoIterator<Item = (Path, (u16, u16))>) {
        let round = Vec::from_iter(round);
        self.unanswered = round.iter().filter(|(_, (_, largest))| *largest == 0).map(|(path, _)| path.node).collect();
        let narrow = round.into_iter().filter(|(_, (mtu, largest))| (1..*mtu).contains(largest));
        let count = |(path, (mtu, largest)): (Path, (u16, u16))| {
            let first = Failing { rounds: 0, mtu_bytes: mtu.into(), largest_bytes: largest.into() };
            let before = self.failing.get(&path).copied().unwrap_or(first);
            (path, Failing { rounds: before.rounds.saturating_add(1), ..before })
        };
        self.failing = narrow.map(count).collect();
    }

    /// The narrowest path of an overlay, unless `paths` has reported one already.
    pub(crate) fn condition(&self, paths: &Paths) -> Option<WorkloadCondition> {
        self.narrowest(paths, |path| path.network.is_some())
    }

    /// The narrowest path of the mesh, unless another is reported. Only the managers know whether a service fills such packets.
    pub(crate) fn of_mesh(&self, paths: &Paths) -> Option<WorkloadCondition> {
        self.narrowest(paths, |path| path.network.is_none()).filter(|_| self.condition(paths).is_none())
    }

    fn narrowest(&self, paths: &Paths, counts: fn(&Path) -> bool) -> Option<WorkloadCondition> {
        let carried = |(path, it): &(&Path, &Failing)| {
            it.largest_bytes + Mtu::ETHERNET.get() - Mtu::ETHERNET.room_in_overlay(path.vtep, path.is_encrypted)
        };
        let narrow =
            self.failing.iter().filter(|(path, it)| counts(path) && it.rounds >= FAILURES && !paths.has_narrow());
        let worst = narrow.min_by_key(carried)?;
        let (Path { network, vtep, .. }, Failing { mtu_bytes, largest_bytes, .. }) = worst;
        let kind = if network.is_some() { "overlay packets" } else { "packets of the routing mesh" };
        let fitting = Mtu::try_from(carried(&worst)).ok();
        let advice =
            fitting.map(|mtu| format!(", so an MTU of {} fits the hosts' links", mtu.get())).unwrap_or_default();
        let message = format!("{kind} of {mtu_bytes} bytes to {vtep} are lost; those of {largest_bytes} pass{advice}");
        Some(WorkloadCondition::of_host(Condition::warning(Code::PathNarrow, &message)))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::paths::tests::with_peers, *};
    use std::collections::BTreeSet;

    #[test]
    fn every_peer_gets_its_turn_within_the_budget() {
        let (assignment, mut sizes, mut seen) = (with_peers(20), Sizes::default(), BTreeSet::new());
        for round in 1..=4 * EVERY {
            let chosen = sizes.choose(&assignment, |_| true, &Paths::default(), 3);
            assert_eq!(chosen.len(), if round.is_multiple_of(EVERY) { PROBES - 3 } else { 0 });
            seen.extend(chosen.iter().map(|(path, _)| path.node));
        }
        assert_eq!(seen.len(), 20);
    }

    #[test]
    fn a_path_is_narrow_after_three_failures_in_a_row_and_until_it_passes_all_or_nothing() {
        let (assignment, paths) = (with_peers(1), Paths::default());
        for end in [1450, 0] {
            let mut sizes = Sizes { round: EVERY - 1, ..Sizes::default() };
            let said = [1350, 1340, 1350, end].map(|largest| {
                let chosen = sizes.choose(&assignment, |_| true, &paths, 0);
                sizes.note(chosen.into_iter().map(|(path, _)| (path, (1450, largest))));
                sizes.condition(&paths).map(|it| it.condition.message().contains("an MTU of 1400 fits"))
            });
            assert_eq!(said, [None, None, Some(true), None]);
        }
    }
}
