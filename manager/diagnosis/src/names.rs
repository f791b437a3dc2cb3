//! DNS names that two stacks give on one network. Each stack finds its own, but a third, such as a proxy, may get either.

use shoal_common::{Alias, Name, NetworkId, container::Wanted, owner::Owner, service::ServiceSpec};
use shoal_state::{Network, Object, Rights, StackNetwork, StackSpec, State};
use std::collections::{BTreeMap, BTreeSet};

/// Each name on a network, with the stacks that give it.
fn givers<'s>(state: &'s State, network: &'s Network) -> BTreeMap<&'s str, BTreeSet<&'s Name>> {
    let mut givers: BTreeMap<&str, BTreeSet<&Name>> = BTreeMap::new();
    // Teams do not resolve each other on the default bridge.
    if network.spec.driver.is_default_bridge() {
        return givers;
    }
    let mut note = |owner: Option<&'s Owner>, name| givers.entry(name).or_default().extend(owner.map(|it| &it.stack));
    for service in state.services_of_network(network.id) {
        let joined = service.spec.networks.iter().filter(|joined| joined.network == network.id);
        for name in joined.flat_map(|joined| names(&service.spec, &joined.aliases)) {
            note(service.owner.as_ref(), name);
        }
    }
    for container in state.containers_of_network(network.id).filter(|it| it.wanted == Wanted::Running) {
        let joined = container.spec.attachments().iter().filter(|joined| joined.network == network.id);
        let aliases = joined.flat_map(|joined| &joined.aliases).chain([&container.spec.name]).map(Name::as_str);
        aliases
            .chain(container.spec.container.hostname.as_deref())
            .for_each(|name| note(container.owner.as_ref(), name));
    }
    givers
}

fn names<'s>(spec: &'s ServiceSpec, aliases: &'s [Alias]) -> impl Iterator<Item = &'s str> {
    let hostname = spec.container.hostname.as_deref().filter(|name| name.parse::<Alias>().is_ok());
    aliases.iter().map(Alias::as_str).chain(hostname).chain([spec.name.as_str()])
}

/// The message for a name that these stacks give. `None` if they are not several, or the caller sees none of them.
fn message(rights: Rights<'_>, network: &Network, name: &str, stacks: &BTreeSet<&Name>) -> Option<String> {
    let seen = stacks.iter().filter(|stack| rights.sees(Object::Stack(stack.as_str())));
    let mut named: Vec<String> = seen.map(|stack| format!("stack {stack}")).collect();
    if stacks.len() < 2 || named.is_empty() {
        return None;
    }
    if named.len() < stacks.len() {
        named.push("another stack".to_owned());
    }
    Some(format!(
        "{} give the name {name} on network {}; each finds its own, and all others there may get either",
        named.join(" and "),
        network.name()
    ))
}

/// The shared names of a network, for `doctor`.
pub(crate) fn of_network(state: &State, rights: Rights<'_>, network: &Network) -> Vec<String> {
    givers(state, network).iter().filter_map(|(name, stacks)| message(rights, network, name, stacks)).collect()
}

/// The warnings for a service that is about to be created or updated.
pub fn of_service(state: &State, rights: Rights<'_>, spec: &ServiceSpec) -> Vec<String> {
    let owner = (!spec.networks.is_empty()).then(|| state.owner_of(state.object_of_service(spec.name.as_str())));
    let Some(owner) = owner.flatten() else { return Vec::new() };
    let given = spec.networks.iter().flat_map(|it| names(spec, &it.aliases).map(|name| (it.network, name)));
    warnings(state, rights, &owner.stack, given)
}

/// The warnings for a stack that is about to be deployed.
pub fn of_stack(state: &State, rights: Rights<'_>, stack: &Name, spec: &StackSpec) -> Vec<String> {
    let mut given = Vec::new();
    for service in &spec.services {
        for (network, aliases) in &service.networks {
            let network = match network {
                StackNetwork::Existing(id) => Some(*id),
                StackNetwork::Own(name) => state.find_network(name.as_str(), None).map(|it| it.id),
            };
            given.extend(names(&service.spec, aliases).filter_map(|name| Some((network?, name))));
        }
    }
    warnings(state, rights, stack, given.into_iter())
}

fn warnings<'n>(
    state: &State,
    rights: Rights<'_>,
    stack: &Name,
    given: impl Iterator<Item = (NetworkId, &'n str)>,
) -> Vec<String> {
    let mut by_network: BTreeMap<NetworkId, BTreeSet<&str>> = BTreeMap::new();
    given.for_each(|(network, name)| _ = by_network.entry(network).or_default().insert(name));
    let mut warnings = Vec::new();
    for (network, names) in by_network.iter().filter_map(|(id, names)| Some((state.networks.get(id)?, names))) {
        let mut givers = givers(state, network);
        for name in names {
            let mut stacks = givers.remove(name).unwrap_or_default();
            stacks.insert(stack);
            warnings.extend(message(rights, network, name, &stacks));
        }
    }
    warnings
}
