//! Checks the connections (flows) that a host has observed, and selects those that the log lacks. It does no I/O.

use shoal_common::{
    Name, NetworkId, NodeId,
    policy::{ObservedFlow, Rule},
};
use shoal_proto::pb;
use shoal_state::{Command, State};
use std::collections::BTreeSet;
use tonic::Status;

/// Returns `None` if there is nothing to log. A host may report only flows of services that have or had a task on it.
pub(crate) fn news(state: &State, node: NodeId, report: pb::ReportTalksRequest) -> Result<Option<Command>, Status> {
    let network = NetworkId(report.network);
    if report.talks.len() > ObservedFlow::MAX_PER_REPORT {
        return Err(Status::invalid_argument(format!(
            "expected at most {} connections in a report",
            ObservedFlow::MAX_PER_REPORT
        )));
    }
    let flows = report.talks.into_iter().map(ObservedFlow::try_from).collect::<Result<BTreeSet<ObservedFlow>, _>>();
    let mut flows = flows.map_err(|invalid| Status::invalid_argument(invalid.to_string()))?;
    if let Some(wide) = flows.iter().find(|flow| !is_one_connection(flow)) {
        return Err(Status::invalid_argument(format!("expected one peer and one port, not {wide}")));
    }
    let on_it = state.tasks_of_node(node).filter(|task| task.networks.iter().any(|it| it.network == network));
    let own: BTreeSet<&Name> = on_it.map(|task| &task.service_name).collect();
    if own.is_empty() {
        return Err(Status::failed_precondition(format!("{node} has no task on {network}")));
    }
    let Some(policy) = state.policies.get(&network) else { return Ok(None) };
    let members: BTreeSet<&Name> = state.services_of_network(network).map(|service| &service.spec.name).collect();
    flows.retain(|flow| {
        let ends = match &flow.rule {
            Rule::From(rule) => [&flow.service, &rule.service],
            Rule::To(_) => [&flow.service; 2],
        };
        ends.iter().all(|end| members.contains(end)) && ends.iter().any(|end| own.contains(end)) && policy.lacks(flow)
    });
    Ok((!flows.is_empty()).then(|| Command::LearnFlows { network, flows: flows.into_iter().collect() }))
}

fn is_one_connection(flow: &ObservedFlow) -> bool {
    match &flow.rule {
        Rule::From(rule) => rule.port.is_some(),
        Rule::To(rule) => rule.port.is_some() && rule.net.prefix_len() == rule.net.max_prefix_len(),
    }
}
