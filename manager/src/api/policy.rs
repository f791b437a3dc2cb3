//! What the policies of networks have learned.

#[cfg(test)]
mod tests;

use shoal_common::{
    Timestamp,
    policy::{AllowFrom, Allowed, ObservedFlow, Rule},
};
use shoal_diagnosis::policy::{Learned, missing};
use shoal_proto::pb;
use shoal_rt::clock;
use shoal_state::{Network, Object, Rejection, Rights, Service, State};

use super::{
    caller::{Caller, CallerState},
    find,
};
use crate::{Manager, refusal::Refusal};

pub(super) async fn suggest(
    manager: &Manager,
    caller: Caller,
    asked: pb::SuggestPolicyRequest,
) -> Result<pb::SuggestPolicyReply, Refusal> {
    let state = caller.read(manager).await?;
    suggestion(state.whole(), state.rights(), known(&state, caller, &asked.network)?, clock::now())
}

pub(super) fn known<'a>(state: &'a CallerState, caller: Caller, name: &str) -> Result<&'a Network, Rejection> {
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
) -> Result<pb::SuggestPolicyReply, Refusal> {
    let policy = state.policies.get(&network.id);
    let Some((policy, since)) = policy.and_then(|policy| Some((policy, policy.learned_since?))) else {
        return Err(Refusal::NothingLearned(network.name().clone()));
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
