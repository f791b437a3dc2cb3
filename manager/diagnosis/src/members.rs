//! Findings about membership: copies, lost histories, hosts without a session, and managers that do not connect.

use shoal_common::{NodeId, finding::Code, node::Liveness};
use shoal_proto::pb;
use shoal_state::{Node, State};
use std::time::Duration;

use crate::ClusterSnapshot;

pub(crate) fn findings(it: &ClusterSnapshot) -> Vec<pb::Finding> {
    let mut all = Vec::from_iter(it.state.nodes.values().filter(|node| !node.left).flat_map(|node| of_node(it, node)));
    all.extend(it.state.nodes.values().filter_map(|node| after_leave(it, node)));
    let is_named = |address| it.state.witnesses_of_loss().any(|node| node.description.control_addr.ip() == address);
    all.extend(it.lost_hosts.iter().filter(|address| !is_named(**address)).map(|address| {
        let message = "it has joined or acted in a history that the managers do not have".to_owned();
        pb::Finding::new(Code::HistoryLost.as_str(), &address.to_string(), "", message)
    }));
    let takes_part = |node: &NodeId| it.voters.contains(node) && !it.missing.contains_key(node);
    for ((from, to), why) in it.apart.iter().filter(|((from, to), _)| takes_part(from) && takes_part(to)) {
        let (from, to) = (it.state.hostname(*from), it.state.hostname(*to));
        all.push(pb::Finding::new(Code::ManagersApart.as_str(), &to, &from, format!("{from} cannot call {to}: {why}")));
    }
    all
}

/// A machine that still reports as a node that has left: it was reverted, or its copy has left in its place.
fn after_leave(it: &ClusterSnapshot, node: &Node) -> Option<pb::Finding> {
    /// A host's last report may arrive just after its leave.
    const LAST_REPORT: Duration = Duration::from_secs(10);
    let age = Duration::from_millis(it.health_reports.get(&node.id).filter(|_| node.left)?.age_ms);
    let (host, id) = (&node.description.hostname, node.id.to_string());
    let message = format!("a machine still acts as {id}, which has left the cluster, so it gets no tasks");
    (it.now.since(node.liveness_since) > age + LAST_REPORT).then(|| pb::Finding {
        remedy: format!("run 'shoal leave --force' on {host}, and join it again; its volumes stay"),
        command: String::new(),
        ..pb::Finding::new(Code::HostSilent.as_str(), host, &id, message)
    })
}

fn of_node(it: &ClusterSnapshot, node: &Node) -> Vec<pb::Finding> {
    let (name, own) = (&node.description.hostname, node.description.control_addr.ip());
    let finding = |code: Code, message| pb::Finding::new(code.as_str(), name, "", message);
    let copies = Vec::from_iter(node.machines.open_copies().map(|copy| copy.address.ip().to_string())).join(", ");
    let copied = (!copies.is_empty()).then(|| {
        finding(Code::HostCopied, format!("the machine at {own} is the node, and the copy at {copies} is refused"))
    });
    let lost = node.machines.lost_generation.map(|index| {
        finding(Code::HistoryLost, format!("it has acted on entry {index} of a history that the managers do not have"))
    });
    let replaced = node.machines.replaced_by.map(|by| {
        let message = format!("{by} answers at {own}, which was the address of {}", node.id);
        pb::Finding::new(Code::HostReplaced.as_str(), name, &node.id.to_string(), message)
    });
    let reported = it.health_report(node.id).map(|report| &report.no_session).filter(|why| !why.is_empty());
    let is_explained = lost.is_some() || node.liveness == Liveness::Down || it.state.admits(&node.description).is_err();
    let why = reported.or(it.without_session.get(&node.id)).filter(|_| !is_explained);
    let silent = why.map(|why| finding(Code::HostSilent, format!("it gets no assignments: {why}")));
    [copied, lost, replaced, silent].into_iter().flatten().collect()
}

/// Warns a deploy that it may get ids and addresses which are in use.
pub fn loss_warning(state: &State) -> Option<String> {
    let witness = &state.witnesses_of_loss().next()?.description.hostname;
    Some(format!(
        "{witness} runs changes that the managers have lost, and may use the same ids and addresses; see 'shoal doctor'"
    ))
}
