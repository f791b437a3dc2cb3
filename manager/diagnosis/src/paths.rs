//! What the probes of a host say about its paths to others.

use shoal_common::{NodeId, finding::Code, policy::PolicyMode};
use shoal_proto::pb;
use shoal_state::{Network, Object, Rights};
use std::collections::{BTreeMap, BTreeSet};

use crate::ClusterSnapshot;

/// The hosts that are up, and to which a path of this host has this fault; each with its worst path.
pub(crate) fn faulty<'a>(it: &'a ClusterSnapshot, node: NodeId, code: &str) -> BTreeMap<NodeId, &'a pb::ProbedPath> {
    let paths = it.health_report(node).into_iter().flat_map(|report| &report.paths);
    let mut paths = Vec::from_iter(paths.filter(|path| path.code == code && it.is_up(NodeId(path.peer))));
    paths.sort_by_key(|path| path.loss_permille);
    paths.into_iter().map(|path| (NodeId(path.peer), path)).collect()
}

pub(crate) fn lossy(it: &ClusterSnapshot, node: NodeId) -> Option<pb::Finding> {
    let peers = Some(faulty(it, node, Code::PathLossy.as_str())).filter(|peers| !peers.is_empty())?;
    let shown = |(peer, path): (NodeId, &pb::ProbedPath)| {
        format!("{} % of those to {}", path.loss_permille.saturating_add(5) / 10, it.state.hostname(peer))
    };
    let message = format!("overlay packets are lost: {}", Vec::from_iter(peers.into_iter().map(shown)).join(", "));
    Some(pb::Finding::new(Code::PathLossy.as_str(), &it.state.hostname(node), "", message))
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
