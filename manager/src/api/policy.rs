//! The policies of networks: their modes, what they have learned, and what users should know of them.

#[cfg(test)]
mod tests;
pub(super) mod warnings;

use shoal_common::{
    Invalid, Name, Timestamp,
    policy::{AllowFrom, Allowed, ObservedFlow, PolicyMode, Rule},
};
use shoal_proto::{Call, pb};
use shoal_rt::clock;
use shoal_state::{Command, Network, Object, Rejection, Rights, Service, State};
use std::collections::BTreeMap;

use super::{
    caller::Caller,
    find,
    status::Refusal,
    write::{request, write},
};
use crate::Manager;

pub(super) async fn set(
    manager: &Manager,
    caller: Caller,
    asked: pb::UpdateNetworkRequest,
) -> Result<pb::UpdateNetworkReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlUpdateNetwork, &asked)?;
    let mode: PolicyMode = asked.policy.parse()?;
    let state = manager.consensus.read().await?;
    let network = known(&state, caller, &asked.network)?;
    write(manager, caller, request, Command::SetPolicy { network: network.id, mode }).await?;
    Ok(pb::UpdateNetworkReply { warnings: warnings::of_network(&state, caller.rights(&state), network, mode) })
}

pub(super) async fn suggest(
    manager: &Manager,
    caller: Caller,
    asked: pb::SuggestPolicyRequest,
) -> Result<pb::SuggestPolicyReply, Refusal> {
    let state = manager.consensus.read().await?;
    Ok(suggestion(&state, caller.rights(&state), known(&state, caller, &asked.network)?, clock::now())?)
}

fn known<'a>(state: &'a State, caller: Caller, name: &str) -> Result<&'a Network, Rejection> {
    let network = find::network(state, name, caller.node)?;
    Some(network)
        .filter(|it| caller.rights(state).knows_of(Object::Network(it)))
        .ok_or_else(|| find::unknown("network", name))
}

/// What a network has learned about the services that it has now, as far as a caller may see it.
#[derive(Debug, Default)]
pub(super) struct Learned<'a> {
    services: BTreeMap<&'a Name, (&'a Service, Vec<&'a ObservedFlow>)>,
    /// A service that the caller sees has clients that it does not.
    has_hidden: bool,
}

impl<'a> Learned<'a> {
    pub(super) fn on(state: &'a State, rights: Rights<'_>, network: &Network) -> Self {
        let mut learned = Self::default();
        let Some(policy) = state.policies.get(&network.id).filter(|it| !it.flows.is_empty()) else { return learned };
        let members: BTreeMap<&Name, (&Service, bool)> =
            state.services_of_network(network.id).map(|it| (&it.spec.name, (it, rights.sees(it)))).collect();
        // `network inspect` lists all members to such a caller.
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

    /// The connections that no rule allows.
    pub(super) fn missing(&self) -> impl Iterator<Item = &'a ObservedFlow> {
        self.services.values().flat_map(|(service, flows)| missing(service, flows))
    }
}

fn missing<'a>(service: &Service, flows: &[&'a ObservedFlow]) -> impl Iterator<Item = &'a ObservedFlow> {
    flows.iter().copied().filter(|flow| !flow.rule.is_covered_by(&service.spec.allowed))
}

fn suggestion(
    state: &State,
    rights: Rights<'_>,
    network: &Network,
    now: Timestamp,
) -> Result<pb::SuggestPolicyReply, Invalid> {
    let policy = state.policies.get(&network.id);
    let Some((policy, since)) = policy.and_then(|policy| Some((policy, policy.learned_since?))) else {
        let expected =
            format!("it has learned nothing; begin with: shoal network update --policy learn {}", network.name());
        return Err(Invalid::new("network", network.name(), expected));
    };
    let learned = Learned::on(state, rights, network);
    let watched = policy.learned_until.unwrap_or(now).since(since);
    Ok(pb::SuggestPolicyReply {
        policy: policy.mode.to_string(),
        watched_ms: u64::try_from(watched.as_millis()).unwrap_or(u64::MAX),
        services: learned.services.values().map(|(service, flows)| rules(state, service, flows)).collect(),
        is_incomplete: policy.is_incomplete || learned.has_hidden,
    })
}

fn rules(state: &State, service: &Service, flows: &[&ObservedFlow]) -> pb::SuggestedRules {
    let stack = state.stacks.iter().find(|(_, stack)| stack.services.contains(&service.id));
    let Allowed { mut from, mut to } = service.spec.allowed.clone();
    for flow in missing(service, flows) {
        match &flow.rule {
            Rule::From(rule) => from.insert(rule.clone()),
            Rule::To(rule) => to.insert(*rule),
        };
    }
    let in_file = |rule: &AllowFrom| {
        let (text, client) = (rule.to_string(), state.find_service(rule.service.as_str()));
        let common = stack.filter(|(_, stack)| client.is_some_and(|client| stack.services.contains(&client.id)));
        common.and_then(|(name, _)| text.strip_prefix(&format!("{name}_"))).unwrap_or(&text).to_owned()
    };
    pb::SuggestedRules {
        service: service.spec.name.to_string(),
        stack: stack.map(|(name, _)| name.to_string()).unwrap_or_default(),
        allow_from: from.iter().map(in_file).collect(),
        allow_to: to.iter().map(ToString::to_string).collect(),
        missing: missing(service, flows).cloned().map(Into::into).collect(),
    }
}
