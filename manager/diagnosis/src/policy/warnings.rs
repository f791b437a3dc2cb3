//! Warns of traffic that bypasses a policy, and of traffic that it cuts off. A warning names only what the caller may
//! see.

use shoal_common::{Name, NetworkId, policy::PolicyMode, service::ServiceSpec};
use shoal_state::{Network, Object, Rights, StackNetwork, StackService, StackSpec, State};
use std::collections::BTreeSet;

use super::learned::Learned;
use crate::show::{MAX_NAMED, listed};

/// The warnings for changing a network to `mode`. `state` is the state before that change.
pub fn of_network(state: &State, rights: Rights<'_>, network: &Network, mode: PolicyMode) -> Vec<String> {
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
            .map(|them| format!("rules can only name services, so enforce cuts off these containers: {them}")),
        of_hosts(network, PolicyMode::Enforce).filter(|_| network.spec.host_access),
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
                .map(|them| format!("without --allow-to, these services cannot connect out through {name}: {them}")),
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
    all.into_iter().flatten().chain(unmatched.take(MAX_NAMED)).collect()
}

/// What a policy does to the host access of a network.
pub fn of_hosts(network: &Network, mode: PolicyMode) -> Option<String> {
    let name = network.name();
    (mode == PolicyMode::Enforce)
        .then(|| format!("rules can only name services, so enforce cuts the hosts off from {name}"))
}

/// A network of a service, and the mode that it is going to have.
type Mode<'a> = (&'a Name, PolicyMode);

fn mode_of<'a>(state: &'a State, rights: Rights<'_>, id: NetworkId) -> Option<Mode<'a>> {
    let network = state.networks.get(&id).filter(|it| rights.knows_of(Object::Network(it)))?;
    Some((network.name(), state.policy_of(id)))
}

/// The warnings for a service that is created or updated.
pub fn of_service(state: &State, rights: Rights<'_>, spec: &ServiceSpec) -> Vec<String> {
    let modes: Vec<Mode<'_>> = spec.networks.iter().filter_map(|it| mode_of(state, rights, it.network)).collect();
    around(spec, &modes).chain(unmatched(state, rights, spec, &[])).collect()
}

/// The warnings for a stack deploy. A deploy replaces the rules that were added with `service update`.
pub fn of_stack(state: &State, rights: Rights<'_>, stack: &StackSpec) -> Vec<String> {
    let peers: Vec<&Name> = stack.services.iter().map(|service| &service.spec.name).collect();
    let mut all = Vec::new();
    for StackService { spec, networks, .. } in &stack.services {
        let modes = networks.iter().filter_map(|(network, _)| match network {
            StackNetwork::Existing(id) => mode_of(state, rights, *id),
            StackNetwork::Own(name) => {
                let now = || state.find_network(name.as_str(), None).and_then(|it| mode_of(state, rights, it.id));
                Some(
                    stack.policies.get(name).map(|mode| (name, *mode)).or_else(now).unwrap_or((name, PolicyMode::Open)),
                )
            }
        });
        let modes: Vec<Mode<'_>> = modes.collect();
        let is_enforced = modes.iter().any(|(_, mode)| *mode == PolicyMode::Enforce);
        let before = state.find_service(spec.name.as_str()).filter(|it| is_enforced && rights.sees(*it));
        let lost = before.and_then(|it| {
            let (old, new) = (&it.spec.allowed, &spec.allowed);
            let from = old.from.difference(&new.from).map(|rule| format!("--allow-from {rule}"));
            listed(from.chain(old.to.difference(&new.to).map(|rule| format!("--allow-to {rule}"))))
        });
        all.extend(
            lost.map(|rules| format!("the file lacks rules of {}, so their connections end: {rules}", spec.name)),
        );
        all.extend(around(spec, &modes).chain(unmatched(state, rights, spec, &peers)));
    }
    all
}

/// Names the ways in which traffic can bypass the rules of a service.
fn around(spec: &ServiceSpec, modes: &[Mode<'_>]) -> impl Iterator<Item = String> + use<> {
    let known = |enforces: bool| {
        listed(modes.iter().filter(|(_, mode)| (*mode == PolicyMode::Enforce) == enforces).map(|(name, _)| name))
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
    around.into_iter().flatten()
}

/// Returns a warning if rules name services that do not exist. It reveals nothing about names that the caller may not
/// see.
pub fn unmatched(state: &State, rights: Rights<'_>, spec: &ServiceSpec, peers: &[&Name]) -> Option<String> {
    let named: BTreeSet<&Name> = spec.allowed.from.iter().map(|rule| &rule.service).collect();
    let is_unknown = |name: &&Name| {
        **name != spec.name
            && !peers.contains(name)
            && state.find_service(name.as_str()).is_none()
            && rights.sees(Object::Named(name.as_str()))
    };
    listed(named.into_iter().filter(is_unknown))
        .map(|them| format!("rules of {} name unknown services: {them}", spec.name))
}
