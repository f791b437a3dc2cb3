//! What a network has learned in the mode `learn`.

use shoal_common::{
    Name,
    policy::{ObservedFlow, Rule},
};
use shoal_state::{Network, Object, Rights, Service, State};
use std::collections::{BTreeMap, BTreeSet};

/// The connections that a network has observed between its current services, as far as the caller may see them.
#[derive(Debug, Default)]
pub struct Learned<'a> {
    pub services: BTreeMap<&'a Name, (&'a Service, Vec<&'a ObservedFlow>)>,
    /// Whether flows were left out because the caller may not see their clients.
    pub has_hidden: bool,
}

impl<'a> Learned<'a> {
    pub fn on(state: &'a State, rights: Rights<'_>, network: &Network) -> Self {
        let mut learned = Self::default();
        let Some(policy) = state.policies.get(&network.id).filter(|it| !it.flows.is_empty()) else { return learned };
        let members: BTreeMap<&Name, (&Service, bool)> =
            state.services_of_network(network.id).map(|it| (&it.spec.name, (it, rights.sees(it)))).collect();
        // A caller who sees the network may learn all names on it, because `network inspect` already shows them.
        let knows_all = rights.sees(Object::Network(network));
        for flow in &policy.flows {
            let Some(&(service, true)) = members.get(&flow.service) else { continue };
            let is_seen = match &flow.rule {
                Rule::From(rule) => members.get(&rule.service).map(|(_, is_seen)| *is_seen || knows_all),
                Rule::To(_) => Some(true),
            };
            match is_seen {
                Some(true) => learned.services.entry(&flow.service).or_insert((service, Vec::new())).1.push(flow),
                Some(false) => learned.has_hidden = true,
                None => {}
            }
        }
        learned
    }

    /// The services of the network that took part in no connection, such as a job that has not run.
    pub fn unseen(state: &'a State, rights: Rights<'_>, network: &Network) -> Vec<&'a Name> {
        let flows = state.policies.get(&network.id).into_iter().flat_map(|policy| &policy.flows);
        let ends = flows.flat_map(|flow| match &flow.rule {
            Rule::From(rule) => [&flow.service, &rule.service],
            Rule::To(_) => [&flow.service; 2],
        });
        let seen = BTreeSet::from_iter(ends);
        let services = state.services_of_network(network.id).filter(|it| rights.sees(*it));
        services.map(|it| &it.spec.name).filter(|name| !seen.contains(name)).collect()
    }

    /// The connections that no rule allows.
    pub fn missing(&self) -> impl Iterator<Item = &'a ObservedFlow> {
        self.services.values().flat_map(|(service, flows)| missing(service, flows))
    }
}

/// The flows that the rules of the service do not allow.
pub fn missing<'a>(service: &Service, flows: &[&'a ObservedFlow]) -> impl Iterator<Item = &'a ObservedFlow> {
    flows.iter().copied().filter(|flow| !flow.rule.is_covered_by(&service.spec.allowed))
}
