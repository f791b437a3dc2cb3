//! The connections that policies have dropped in the last minute, as far as the caller sees both of their ends.

use shoal_common::{
    NetworkId,
    finding::Code,
    policy::{ObservedFlow, PolicyMode, Rule},
};
use shoal_proto::pb;
use shoal_state::{Object, Rights, State};
use std::collections::BTreeMap;

use crate::ClusterSnapshot;

/// A client that scans ports would otherwise fill the list.
const MAX_FINDINGS_OF_NETWORK: usize = 10;

/// Connections of one client to one port, over all hosts.
#[derive(Debug)]
pub(crate) struct Dropped {
    pub(crate) connections: pb::DroppedConnections,
    /// The first host that has reported them.
    host: String,
    /// The rule that would allow them. A standalone container can have none.
    rule: Option<ObservedFlow>,
}

fn rule(state: &State, it: &pb::DroppedConnections) -> Option<ObservedFlow> {
    let client = state.services.named(&it.from)?;
    let (service, rule) = match it.is_outside {
        true => (client, Rule::To(format!("{}:{}", bracketed(&it.to), it.port).parse().ok()?)),
        false => (state.services.named(&it.to)?, Rule::From(format!("{}:{}", it.from, it.port).parse().ok()?)),
    };
    Some(ObservedFlow { service: service.spec.name.clone(), rule })
}

fn bracketed(address: &str) -> String {
    if address.contains(':') { format!("[{address}]") } else { address.to_owned() }
}

/// For each network, the most frequent come first. What a rule allows by now is left out.
pub(crate) fn by_network(it: &ClusterSnapshot, rights: Rights<'_>) -> BTreeMap<NetworkId, Vec<Dropped>> {
    let state = &*it.state;
    let sees =
        |name: &str| state.services.named(name).map_or_else(|| rights.sees(Object::Named(name)), |it| rights.sees(it));
    let mut sums: BTreeMap<_, Dropped> = BTreeMap::new();
    for (node, heard) in &it.health_reports {
        for row in heard.checkup.iter().flat_map(|report| &report.drops).filter(|_| it.is_up(*node)) {
            let network = NetworkId(row.network);
            let Some(one) = row.connections.as_ref().filter(|_| state.policy_of(network) == PolicyMode::Enforce) else {
                continue;
            };
            let new = || Dropped {
                connections: pb::DroppedConnections { count: 0, ..one.clone() },
                host: state.hostname(*node),
                rule: rule(state, one),
            };
            if sees(&one.from) && (one.is_outside || sees(&one.to)) {
                let sum =
                    &mut sums.entry((network, &one.from, &one.to, &one.port)).or_insert_with(new).connections.count;
                *sum = sum.saturating_add(one.count);
            }
        }
    }
    let is_allowed = |it: &ObservedFlow| {
        state.services.named(it.service.as_str()).is_some_and(|service| it.rule.is_covered_by(&service.spec.allowed))
    };
    let mut all: BTreeMap<NetworkId, Vec<Dropped>> = BTreeMap::new();
    for ((network, ..), dropped) in sums.into_iter().filter(|(_, it)| !it.rule.as_ref().is_some_and(is_allowed)) {
        all.entry(network).or_default().push(dropped);
    }
    all.values_mut().for_each(|rows| rows.sort_by_key(|it| std::cmp::Reverse(it.connections.count)));
    all
}

pub(crate) fn findings(it: &ClusterSnapshot, rights: Rights<'_>) -> Vec<pb::Finding> {
    let mut found = Vec::new();
    for (network, rows) in by_network(it, rights) {
        let Some(network) = it.state.networks.get(&network) else { continue };
        for Dropped { connections, host, rule } in rows.into_iter().take(MAX_FINDINGS_OF_NETWORK) {
            let pb::DroppedConnections { from, to, port, count, .. } = connections;
            let (name, plural) = (network.name(), if count == 1 { "" } else { "s" });
            let message = format!(
                "{name} has dropped {count} connection{plural} of {from} to {}:{port} in the last minute",
                bracketed(&to)
            );
            // An IPv6 address has brackets, which a shell would expand.
            let quoted = |word: &str| if word.contains('[') { format!("'{word}'") } else { word.to_owned() };
            let flags = rule.map(|rule| Vec::from_iter(rule.to_string().split(' ').map(quoted)).join(" "));
            let command = flags.map(|flags| format!("shoal service update {flags}")).unwrap_or_default();
            let mut finding = pb::Finding::new(Code::PolicyDrops.as_str(), &host, &from, message);
            if command.is_empty() {
                "no rule can name a standalone container; if they should pass, run it as a service"
                    .clone_into(&mut finding.remedy);
            }
            found.push(pb::Finding { command, ..finding });
        }
    }
    found
}
