//! What the probes of a host say about its paths to others.

use shoal_common::{
    NodeId,
    finding::{Code, Severity},
    policy::PolicyMode,
};
use shoal_proto::pb;
use shoal_state::{Network, Object, Rights, Service, State};
use std::collections::{BTreeMap, BTreeSet};

use crate::ClusterSnapshot;

/// The hosts that are up, and to which a path of this host has this fault; each with its worst path.
pub(crate) fn faulty<'a>(it: &'a ClusterSnapshot, node: NodeId, code: &str) -> BTreeMap<NodeId, &'a pb::ProbedPath> {
    let paths = it.health_report(node).into_iter().flat_map(|report| &report.paths);
    let mut paths = Vec::from_iter(paths.filter(|path| path.code == code && it.is_up(NodeId(path.peer))));
    paths.sort_by_key(|path| path.loss_permille);
    paths.into_iter().map(|path| (NodeId(path.peer), path)).collect()
}

/// A cluster that waits for its transport, and the hosts of an encrypted one that have no tunnel.
pub(crate) fn of_transport(state: &State) -> Vec<pb::Finding> {
    let awaits = state.transport_awaits().map(|why| pb::Finding::new(Code::NotEncrypted.as_str(), "", "", why));
    let lacking =
        state.nodes.values().filter(|it| state.is_encrypted() && !it.is_gone() && it.description.tunnel.is_none());
    let why = || "it has neither the kernel's WireGuard nor /dev/net/tun".to_owned();
    let lacking =
        lacking.map(|node| pb::Finding::new(Code::TunnelMissing.as_str(), &state.hostname(node.id), "", why()));
    awaits.into_iter().chain(lacking).collect()
}

/// The remedy for the broken paths of a host, if it and all their other ends are behind NAT. No firewall is the cause then.
pub(crate) fn between_routers(state: &State, node: NodeId, peers: &BTreeSet<NodeId>) -> Option<String> {
    let is_hidden = |node: &NodeId| state.nodes.get(node).is_some_and(|it| it.description.is_behind_nat());
    (!peers.is_empty() && is_hidden(&node) && peers.iter().all(is_hidden)).then(|| {
        format!(
            "{} and {} are behind NAT, so neither reaches the other: keep tasks that talk off such a pair, or have one router \
             forward the data path port and set that host's advertise-addr to the router's address",
            state.hostname(node),
            Vec::from_iter(peers.iter().map(|peer| state.hostname(*peer))).join(", ")
        )
    })
}

pub(crate) fn lossy(it: &ClusterSnapshot, node: NodeId) -> Option<pb::Finding> {
    let peers = Some(faulty(it, node, Code::PathLossy.as_str())).filter(|peers| !peers.is_empty())?;
    let shown = |(peer, path): (NodeId, &pb::ProbedPath)| {
        format!("{} % of those to {}", path.loss_permille.saturating_add(5) / 10, it.state.hostname(peer))
    };
    let message = format!("overlay packets are lost: {}", Vec::from_iter(peers.into_iter().map(shown)).join(", "));
    Some(pb::Finding::new(Code::PathLossy.as_str(), &it.state.hostname(node), "", message))
}

/// What a host has noted of its published ports. A narrow path of the routing mesh is an error, unless the user has chosen the MTU
/// of each service that the mesh carries: TCP then sends no larger packets.
pub(crate) fn of_note(state: &State, node: NodeId, note: &pb::Symptom) -> Option<pb::Finding> {
    let code: Code = note.code.parse().ok()?;
    let has_chosen_mtu = |service: &Service| {
        state.port_way(service.spec.networks.iter().map(|it| it.network)).is_some_and(|way| way.link.spec.mtu.is_some())
    };
    let mut finding = pb::Finding::new(code.as_str(), &state.hostname(node), "", note.message.clone());
    if code != Code::PathNarrow || state.services.values().filter(|it| it.is_published()).all(has_chosen_mtu) {
        Severity::Note.as_str().clone_into(&mut finding.severity);
    }
    Some(finding)
}

/// The networks that enforce a policy, have tasks on several hosts, and on which no host has probed a path.
pub fn unprobed_networks(it: &ClusterSnapshot, rights: Rights<'_>) -> Vec<String> {
    let is_unprobed = |network: &&Network| {
        let tasks = it.state.tasks.values().filter(|task| task.is_serving());
        let on_it = tasks.filter(|task| task.endpoints.iter().any(|endpoint| endpoint.network == network.id));
        let hosts = BTreeSet::from_iter(on_it.filter_map(|task| task.node));
        let mut paths = hosts.iter().filter_map(|node| it.health_report(*node)).flat_map(|report| &report.paths);
        hosts.len() > 1 && !paths.any(|path| path.network == network.id.0)
    };
    let enforcing = it.state.networks.values().filter(|network| it.state.policy_of(network.id) == PolicyMode::Enforce);
    enforcing
        .filter(|network| rights.sees(Object::Network(network)))
        .filter(is_unprobed)
        .map(|network| network.name().to_string())
        .collect()
}
