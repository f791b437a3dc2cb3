//! The policies of networks: their modes, what they have learned, and warnings for users.

#[cfg(test)]
mod tests;

use shoal_common::{
    Invalid, Timestamp,
    policy::{AllowFrom, Allowed, ObservedFlow, PolicyMode, Rule},
};
use shoal_diagnosis::policy::{Learned, missing, warnings};
use shoal_proto::{Call, pb};
use shoal_rt::clock;
use shoal_state::{Command, Network, Object, Rejection, Rights, Service, State};

use super::{
    caller::{Caller, CallerState},
    find,
    write::{request, write},
};
use crate::{Manager, refusal::Refusal};

pub(super) async fn set(
    manager: &Manager,
    caller: Caller,
    asked: pb::UpdateNetworkRequest,
) -> Result<pb::UpdateNetworkReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlUpdateNetwork, &asked)?;
    let mode = match asked.host_access {
        None => Some(asked.policy.parse::<PolicyMode>()?),
        Some(_) if asked.policy.is_empty() => None,
        Some(_) => return Err(Invalid::new("policy", &asked.policy, "nothing in a request with host_access").into()),
    };
    let state = caller.read(manager).await?;
    let network = known(&state, caller, &asked.network)?;
    let is_on = asked.host_access == Some(true);
    let (command, warnings) = match mode {
        Some(mode) => (
            Command::SetPolicy { network: network.id, mode },
            warnings::of_network(state.whole(), state.rights(), network, mode),
        ),
        None => (
            Command::SetHostAccess { network: network.id, is_on },
            Vec::from_iter(warnings::of_hosts(network, state.policy_of(network.id)).filter(|_| is_on)),
        ),
    };
    write(manager, caller, request, command).await?;
    Ok(pb::UpdateNetworkReply { warnings })
}

pub(super) async fn suggest(
    manager: &Manager,
    caller: Caller,
    asked: pb::SuggestPolicyRequest,
) -> Result<pb::SuggestPolicyReply, Refusal> {
    let state = caller.read(manager).await?;
    Ok(suggestion(state.whole(), state.rights(), known(&state, caller, &asked.network)?, clock::now())?)
}

fn known<'a>(state: &'a CallerState, caller: Caller, name: &str) -> Result<&'a Network, Rejection> {
    let network = find::network(state, name, caller.node)?;
    Some(network)
        .filter(|it| state.rights().knows_of(Object::Network(it)))
        .ok_or_else(|| find::unknown("network", name))
}

fn suggestion(
    state: &State,
    rights: Rights<'_>,
    network: &Network,
    now: Timestamp,
) -> Result<pb::SuggestPolicyReply, Invalid> {
    let policy = state.policies.get(&network.id);
    let Some((policy, since)) = policy.and_then(|policy| Some((policy, policy.learned_since?))) else {
        let reason = format!(
            "no flows were learned on it; begin with 'shoal network update --policy learn {}', under which all connections pass",
            network.name()
        );
        return Err(Invalid::because("network", network.name(), reason));
    };
    let learned = Learned::on(state, rights, network);
    let watched = policy.learned_until.unwrap_or(now).since(since);
    Ok(pb::SuggestPolicyReply {
        policy: policy.mode.to_string(),
        watched_ms: u64::try_from(watched.as_millis()).unwrap_or(u64::MAX),
        services: learned.services.values().map(|(service, flows)| rules(state, service, flows)).collect(),
        is_incomplete: policy.is_incomplete || learned.has_hidden,
        unseen: Learned::unseen(state, rights, network).into_iter().map(ToString::to_string).collect(),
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
