//! The first hop of a trace: what a name should resolve to, and what the resolver has answered.

use shoal_common::{NetworkId, finding::Code, network::Driver, owner::Owner, task::Endpoint};
use shoal_proto::pb;
use shoal_state::{Object, Rights, Service, State, Task};
use std::{collections::BTreeSet, net::IpAddr};

use super::{
    end::{End, split_slot},
    policy::{closed_name_servers, shut_in},
    route::no_backend,
    verdict::{Verdict, hop},
};
use crate::show::network_names;

/// How similar a name must be, from 0 to 1, to be suggested for a misspelt one.
const LIKENESS: f64 = 0.6;

#[derive(Debug)]
pub enum Expected {
    /// The name exists on a network of the source. `idle` says why it has no address now.
    Here {
        object: String,
        what: String,
        addresses: Vec<IpAddr>,
        idle: Option<String>,
    },
    /// The name exists only on other networks. The text says on which.
    Elsewhere(String),
    /// The name has no dot, and the cluster does not have it. The value is the most similar name.
    Unknown(Option<String>),
    Outside,
}

impl Expected {
    pub fn is_outside(&self) -> bool {
        matches!(self, Self::Outside)
    }
}

fn is_named(state: &State, task: &Task) -> bool {
    state.leads_clients_to(task) || (task.spec.resolve_early && task.is_live() && task.node.is_some())
}

/// The aliases and the name of a service. On each network, the newest version that is attached to it gives the aliases.
fn names(service: &Service) -> impl Iterator<Item = &str> {
    let mut seen = BTreeSet::new();
    let attachments = service.specs().flat_map(|spec| &spec.networks).filter(move |it| seen.insert(it.network));
    attachments.flat_map(|it| &it.aliases).map(|alias| alias.as_str()).chain([service.spec.name.as_str()])
}

pub fn expected(state: &State, rights: Rights<'_>, from: &End, name: &str) -> Expected {
    // As in Docker, names are not resolved on the default bridge.
    let has_names = |id: &NetworkId| {
        state.networks.get(id).is_some_and(|it| !matches!(&it.spec.driver, Driver::Bridge(bridge) if bridge.is_default))
    };
    let own: Vec<NetworkId> = from.endpoints.iter().map(|endpoint| endpoint.network).filter(has_names).collect();
    let on_own = |endpoints: &[Endpoint]| -> Vec<IpAddr> {
        endpoints.iter().filter(|endpoint| own.contains(&endpoint.network)).flat_map(Endpoint::addresses).collect()
    };
    let elsewhere = |networks: Vec<NetworkId>| {
        let listed =
            |ids: Vec<NetworkId>| Some(network_names(state, ids.into_iter()).join(", ")).filter(|it| !it.is_empty());
        let [here, there] =
            [own.clone(), networks].map(|ids| listed(ids).unwrap_or_else(|| "no network with names".to_owned()));
        Expected::Elsewhere(match from.namespace {
            Some(_) => format!("{} is on {here}, and {name} on {there}", from.name),
            None => format!("{name} is on {there}, and a host reaches it only through a published port"),
        })
    };
    let shares = |service: &&Service| service.networks().iter().any(|network| own.contains(network));
    let wanted = name.strip_prefix("tasks.").unwrap_or(name);
    let visible = || state.services.values().filter(|service| rights.sees(*service));
    // As in the resolver, the source's own stack comes first, and then what is root's.
    let own_stack = from.owner(state).map(|owner| &owner.stack);
    let rank = |it: &Service| {
        (
            own_stack.is_none() || it.owner.as_ref().map(|it| &it.stack) != own_stack,
            Owner::team(it.owner.as_ref()).is_some(),
        )
    };
    let called = |name: &str| {
        let mut services = Vec::from_iter(visible().filter(|service| names(service).any(|it| it == name)));
        services.sort_by_key(|it| (!shares(it), rank(it), it.spec.name.as_str() != name));
        services
    };
    let services = called(wanted);
    let (of_task, slot) =
        split_slot(name).map_or((None, ""), |(service, slot)| (called(service).first().copied(), slot));
    let is_hidden = |alias: &&Service| of_task.is_some_and(|it| shares(&it) && rank(it) <= rank(alias));
    if let Some(service) = services.iter().copied().find(shares).filter(|it| !is_hidden(it)) {
        let vips = service.vips.iter().filter(|(network, _)| own.contains(network) && wanted == name);
        let mut addresses: Vec<IpAddr> =
            vips.flat_map(|(_, vip)| [vip.v4.map(IpAddr::from), vip.v6.map(IpAddr::from)]).flatten().collect();
        let counts = if addresses.is_empty() { is_named } else { State::leads_clients_to };
        let serving = || state.tasks_of_service(service.id).filter(|task| counts(state, task));
        let what = format!("the {} of {}", if addresses.is_empty() { "tasks" } else { "VIP" }, service.spec.name);
        if addresses.is_empty() {
            addresses.extend(serving().flat_map(|task| on_own(&task.endpoints)));
        }
        return Expected::Here {
            object: service.spec.name.to_string(),
            what,
            addresses,
            idle: serving().next().is_none().then(|| no_backend(state, service)),
        };
    }
    let tasks = of_task.into_iter().flat_map(|service| state.tasks_of_service(service.id));
    let tasks = tasks
        .filter(|task| task.is_live() && task.slot.to_string() == slot)
        .map(|task| (&task.endpoints, is_named(state, task)));
    let containers =
        || state.containers.values().filter(|it| it.spec.name.as_str() == name && rights.sees(Object::Named(name)));
    if let Some(owner) = containers().find_map(|it| state.containers.get(&it.spec.networking.shared()?)) {
        return Expected::Unknown(Some(owner.spec.name.to_string()));
    }
    let found: Vec<_> = tasks.chain(containers().map(|it| (&it.endpoints, it.is_serving()))).collect();
    if let Some((endpoints, is_serving)) = found.iter().find(|(endpoints, _)| !on_own(endpoints).is_empty()) {
        let idle = (!is_serving).then(|| format!("{name} does not run"));
        let object = of_task.map(|service| service.spec.name.to_string()).unwrap_or_default();
        return Expected::Here { object, what: format!("the address of {name}"), addresses: on_own(endpoints), idle };
    }
    match (services.first(), found.first()) {
        (Some(service), _) => elsewhere(service.networks().into_iter().collect()),
        (None, Some((endpoints, _))) => elsewhere(endpoints.iter().map(|it| it.network).collect()),
        (None, None) if name.contains('.') || from.namespace.is_none() => Expected::Outside,
        (None, None) => {
            let alike =
                visible().flat_map(names).map(|other| (strsim::normalized_damerau_levenshtein(name, other), other));
            let best = alike.filter(|(likeness, _)| *likeness >= LIKENESS).max_by(|a, b| a.0.total_cmp(&b.0));
            Expected::Unknown(best.map(|(_, other)| other.to_owned()))
        }
    }
}

/// Returns the hop and the resolved addresses. If the name does not resolve as it should, the verdict ends the trace.
pub fn judge(
    state: &State,
    from: &End,
    name: &str,
    expected: &Expected,
    reply: &pb::ResolveReply,
) -> Result<(pb::Hop, Vec<IpAddr>), Verdict> {
    let addresses: Vec<IpAddr> = reply.addresses.iter().filter_map(|address| address.parse().ok()).collect();
    let should = match expected {
        Expected::Here { what, .. } => format!("{name} is {what}"),
        Expected::Elsewhere(_) | Expected::Unknown(_) => format!("no network of {} has the name {name}", from.name),
        Expected::Outside => format!("upstream servers know {name}"),
    };
    let saw = match (&addresses[..], reply.failure.as_str()) {
        ([only], _) => format!("{name} is {only}"),
        ([first, more @ ..], _) => format!("{name} is {first} and {} more", more.len()),
        (_, "unknown") => "no such name (NXDOMAIN)".to_owned(),
        (_, "upstream") => "the resolver has failed (SERVFAIL)".to_owned(),
        _ => "no answer".to_owned(),
    };
    let (whose, servers) = match &from.name_servers[..] {
        [] => (&from.host, reply.upstream.clone()),
        own => (&from.name, own.iter().map(ToString::to_string).collect()),
    };
    let servers = Some(servers.join(", ")).filter(|it| !it.is_empty()).unwrap_or_else(|| "none".to_owned());
    let is = if expected.is_outside() { format!("servers of {whose}: {servers}") } else { String::new() };
    let hop = pb::Hop { is, saw, ..hop("name", &from.host, should) };
    let (code, message) = match (expected, addresses.first(), reply.failure.as_str()) {
        (Expected::Here { addresses: known, idle: None, .. }, Some(_), _)
            if !addresses.iter().any(|it| known.contains(it)) =>
        {
            (Code::Stalled, format!("the resolver of {} has another address for {name} than the managers", from.host))
        }
        (_, Some(_), _) => return Ok((hop, addresses)),
        (Expected::Elsewhere(sentence), ..) => (Code::NoCommonNetwork, sentence.clone()),
        (_, _, "silent") => {
            (Code::ResolverSilent, format!("the resolver of {} does not answer {}", from.host, from.name))
        }
        (Expected::Here { idle: Some(why), .. }, ..) => (Code::NoBackend, why.clone()),
        (Expected::Here { .. }, ..) => {
            (Code::Stalled, format!("the resolver of {} does not know {name} yet", from.host))
        }
        (Expected::Outside, ..) if let Some(why) = shut_in(state, from).filter(|_| from.name_servers.is_empty()) => {
            (Code::PolicyDenies, why)
        }
        (Expected::Outside, _, "upstream") => match closed_name_servers(state, from) {
            Some(why) => (Code::PolicyDenies, format!("on the way to the name servers of {whose}, {why}")),
            None => (Code::UpstreamDnsDown, format!("the name servers of {whose} fail or give no answer ({servers})")),
        },
        (Expected::Unknown(Some(other)), ..) => {
            (Code::UnknownName, format!("nothing is called {name}; did you mean {other}?"))
        }
        (Expected::Unknown(None) | Expected::Outside, ..) => (Code::UnknownName, format!("nothing is called {name}")),
    };
    let object = if let Expected::Here { object, .. } = expected { object } else { "" };
    Err(Verdict::broken(hop, code, message).about(object))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{cluster, create, spec, start};
    use shoal_common::{service::Mode, task::Slot, user::Principal};

    #[test]
    fn a_slot_is_expected_under_each_name_of_its_service() {
        let (mut state, mut web) = (cluster(), spec(Mode::Replicated { replicas: 2 }));
        web.networks[0].aliases = ["www", "www.2", "www.example.com"].map(|it| it.parse().unwrap()).into();
        let web = create(&mut state, web);
        let [one, two] = [1, 2].map(|slot| start(&mut state, web, Slot::Replica(slot), 1));
        let from = End::of_task(&state, &state.tasks[&one]).unwrap();
        for name in ["web.2", "www.2", "www.example.com.2"] {
            let found = expected(&state, state.rights(Principal::Root), &from, name);
            let Expected::Here { addresses, .. } = found else { panic!("{name}: {found:?}") };
            assert_eq!(addresses, Vec::from_iter(state.tasks[&two].endpoints[0].addresses()), "{name}");
        }
    }
}
