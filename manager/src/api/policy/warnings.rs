//! What gets around a policy, and what it cuts off. Pure. A caller hears only of what it may see.

use shoal_common::{Name, policy::PolicyMode, service::ServiceSpec};
use shoal_state::{Network, Object, Rights, State};
use std::collections::BTreeSet;

use super::Learned;

/// Names in one sentence.
const MOST_NAMED: usize = 5;

/// For a change to `mode`. `state` is that before it.
pub(super) fn of_network(state: &State, rights: Rights<'_>, network: &Network, mode: PolicyMode) -> Vec<String> {
    if mode.is_open() {
        return Vec::new();
    }
    let name = network.name();
    let specs: Vec<&ServiceSpec> =
        state.services_of_network(network.id).filter(|it| rights.sees(*it)).map(|it| &it.spec).collect();
    let those = |is: &dyn Fn(&ServiceSpec) -> bool| listed(specs.iter().filter(|it| is(it)).map(|it| &it.name));
    let containers = state.containers_of_network(network.id).map(|it| &it.spec.name);
    let containers = containers.filter(|name| rights.sees(Object::Named(name.as_str()))).map(ToString::to_string);
    let guests = state.guests_of_network(network.id).map(|it| format!("guest-{}", it.id.0));
    let mut all = vec![
        listed(containers.chain(guests))
            .map(|them| format!("no rule can name a container without a service, so enforce cuts off: {them}")),
    ];
    if mode == PolicyMode::Enforce {
        let has_learned = state.policies.get(&network.id).is_some_and(|policy| policy.learned_since.is_some());
        let missing = Learned::on(state, rights, network);
        // Hosts track no connection within an open network that has no VIP.
        let has_vip = state.services_of_network(network.id).any(|it| it.vips.contains_key(&network.id));
        all.extend([
            (!has_vip && !specs.is_empty()).then(|| {
                format!("connections on {name} that are older than its policy may be cut, even if a rule allows them")
            }),
            listed(missing.missing()).map(|rules| {
                format!("connections that {name} has seen are dropped now; 'shoal policy suggest {name}' adds: {rules}")
            }),
            those(&|spec| !has_learned && spec.allowed.from.is_empty())
                .map(|them| format!("without --allow-from, no task on {name} reaches: {them}")),
            those(&|spec| !has_learned && !network.spec.internal && spec.allowed.to.is_empty())
                .map(|them| format!("without --allow-to, these have no way out through {name}: {them}")),
            those(&|spec| !spec.publish.is_empty())
                .map(|them| format!("the policy does not restrict who connects to the published ports of: {them}")),
            those(&|spec| {
                spec.networks
                    .iter()
                    .any(|it| it.network != network.id && state.policy_of(it.network) != PolicyMode::Enforce)
            })
            .map(|them| format!("these are also on networks that enforce no policy: {them}")),
        ]);
    }
    let unmatched = specs.iter().flat_map(|spec| unmatched(state, rights, spec, &[]));
    all.into_iter().flatten().chain(unmatched.take(MOST_NAMED)).collect()
}

/// For a service that is created or changed. `peers`: the services that come with it.
pub(in crate::api) fn of_service(
    state: &State,
    rights: Rights<'_>,
    spec: &ServiceSpec,
    peers: &[&Name],
) -> Vec<String> {
    let networks = || spec.networks.iter().filter_map(|it| state.networks.get(&it.network));
    let known = |enforces: bool| {
        let fitting = networks().filter(|it| (state.policy_of(it.id) == PolicyMode::Enforce) == enforces);
        listed(fitting.filter(|it| rights.knows_of(Object::Network(it))).map(Network::name))
    };
    let name = &spec.name;
    let around = match known(true) {
        Some(enforcing) => [
            (!spec.publish.is_empty()).then(|| {
                format!("the policy of {enforcing} does not restrict who connects to the published ports of {name}")
            }),
            known(false)
                .map(|open| format!("{name} is also on {open}, where the policy of {enforcing} does not apply")),
        ],
        None => [
            (!spec.allowed.is_empty()).then(|| {
                format!(
                    "the rules of {name} have no effect until a network of it has 'network update --policy enforce'"
                )
            }),
            None,
        ],
    };
    around.into_iter().flatten().chain(unmatched(state, rights, spec, peers)).collect()
}

/// A sentence, if rules name services that do not exist. Of names in other stacks, the caller learns nothing.
pub(in crate::api) fn unmatched(
    state: &State,
    rights: Rights<'_>,
    spec: &ServiceSpec,
    peers: &[&Name],
) -> Option<String> {
    let named: BTreeSet<&Name> = spec.allowed.from.iter().map(|rule| &rule.service).collect();
    let is_unknown = |name: &&Name| {
        **name != spec.name
            && !peers.contains(name)
            && state.find_service(name.as_str()).is_none()
            && rights.sees(Object::Named(name.as_str()))
    };
    listed(named.into_iter().filter(is_unknown)).map(|them| format!("rules of {} name no service: {them}", spec.name))
}

fn listed(all: impl Iterator<Item: ToString>) -> Option<String> {
    let all: Vec<String> = all.map(|one| one.to_string()).collect();
    let more = all.len().checked_sub(MOST_NAMED).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
    (!all.is_empty()).then(|| all[..all.len().min(MOST_NAMED)].join(", ") + &more.unwrap_or_default())
}
