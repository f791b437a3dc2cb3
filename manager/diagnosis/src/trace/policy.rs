//! Predicts whether the policy of a network allows a connection.

use shoal_common::{
    NetworkId,
    gateway::{Exit, Way, has_way_out},
    network::Driver,
    policy::{AllowFrom, AllowTo, Allowed, ObservedFlow, PolicyMode, Rule},
    port::{ExposedPort, Protocol},
};
use shoal_state::{Network, State};
use std::net::IpAddr;

use super::end::End;

/// The decision of a network that enforces its policy.
#[derive(Debug, Clone)]
pub(crate) struct PolicyDecision {
    pub(crate) network: String,
    /// The rule that allows the connection, or why none does.
    pub(crate) rule: Result<String, String>,
    /// Only a rule without a port allows pings.
    pub(crate) allows_pings: bool,
}

fn enforcing(state: &State, network: NetworkId) -> Option<&Network> {
    state.networks.get(&network).filter(|_| state.policy_of(network) == PolicyMode::Enforce)
}

/// The rules of each version that the service still has. Hosts enforce their union.
fn rules<'a>(state: &'a State, of: &End) -> Vec<&'a Allowed> {
    let service = of.service.as_ref().and_then(|name| state.find_service(name.as_str()));
    service.into_iter().flat_map(|service| service.specs()).map(|spec| &spec.allowed).collect()
}

impl PolicyDecision {
    /// Decides on a connection within a network. `port` is `None` if the user has named none.
    pub(crate) fn within(
        state: &State,
        network: NetworkId,
        from: &End,
        to: &End,
        port: Option<ExposedPort>,
    ) -> Option<Self> {
        let network = enforcing(state, network).filter(|_| from.namespace != to.namespace)?;
        let (Some(client), Some(service)) = (from.service.clone(), to.service.clone()) else {
            return Some(Self::without_service(network, if from.service.is_none() { from } else { to }));
        };
        let needed = |port| ObservedFlow {
            service: service.clone(),
            rule: Rule::From(AllowFrom { service: client.clone(), port }),
        };
        Some(Self::of(network, &rules(state, to), needed(port), &needed(None)))
    }

    /// Decides on a connection that leaves by the default route. That route is on the first network that is not
    /// internal and has a subnet of the address family.
    pub(crate) fn outwards(state: &State, from: &End, to: IpAddr, port: ExposedPort) -> Option<Self> {
        let networks = || from.endpoints.iter().filter_map(|it| state.networks.get(&it.network));
        if to.is_loopback() || networks().flat_map(Network::subnets).any(|subnet| subnet.net.contains(&to)) {
            return None;
        }
        let leads_out =
            |it: &&Network| !it.spec.internal && it.subnets().any(|own| own.gateway.is_ipv4() == to.is_ipv4());
        let network = enforcing(state, networks().find(leads_out)?.id)?;
        let Some(service) = &from.service else { return Some(Self::without_service(network, from)) };
        let needed = |port| ObservedFlow { service: service.clone(), rule: Rule::To(AllowTo { net: to.into(), port }) };
        Some(Self::of(network, &rules(state, from), needed(Some(port)), &needed(None)))
    }

    fn of(network: &Network, allowed: &[&Allowed], needed: ObservedFlow, for_pings: &ObservedFlow) -> Self {
        let covers = |flow: &ObservedFlow| allowed.iter().any(|allowed| flow.rule.is_covered_by(allowed));
        let rule = match covers(&needed) {
            true => Ok(format!("the rules of {} allow it", needed.service)),
            false => Err(format!("{} lacks a rule for it: shoal service update {needed}", needed.service)),
        };
        Self { network: network.name().to_string(), rule, allows_pings: covers(for_pings) }
    }

    fn without_service(network: &Network, end: &End) -> Self {
        let why = format!("{} belongs to no service, so no rule can name it", end.name);
        Self { network: network.name().to_string(), rule: Err(why), allows_pings: false }
    }

    /// The message of [`shoal_common::finding::Code::PolicyDenies`].
    pub(crate) fn denial(&self) -> Option<String> {
        self.rule.as_ref().err().map(|why| format!("{} drops the packet; {why}", self.network))
    }
}

/// Returns a port that a rule opens to the source. A trace without a port uses it, because the policy would drop a
/// probe to any other port.
pub(crate) fn open_port(state: &State, network: NetworkId, from: &End, to: &End, protocol: Protocol) -> Option<u16> {
    let (allowed, client) = (rules(state, to), from.service.as_ref()?);
    enforcing(state, network).filter(|_| !allowed.iter().any(|it| it.admits(client, None)))?;
    let mut ports =
        allowed.iter().flat_map(|it| &it.from).filter(|rule| rule.service == *client).filter_map(|rule| rule.port);
    ports.find(|port| port.protocol == protocol).map(|port| port.number)
}

/// Says why the resolver asks no server outside for this source, if a policy is the reason.
pub(crate) fn shut_in(state: &State, from: &End) -> Option<String> {
    let has_rule = rules(state, from).iter().any(|it| !it.to.is_empty());
    let networks = || from.endpoints.iter().filter_map(|it| state.networks.get(&it.network));
    let is_shut = |it: &Network| !has_rule && enforcing(state, it.id).is_some();
    let way = |it: &Network| Way {
        exit: Exit::of(it.spec.internal, matches!(it.spec.driver, Driver::Macvlan(_))),
        families: Way::families_of(Vec::from_iter(it.subnets().map(|subnet| subnet.net)).into_iter()),
        is_shut: is_shut(it),
    };
    let ways = Vec::from_iter(networks().map(way));
    let first = networks().find(|it| !it.spec.internal).filter(|_| !has_way_out(ways.iter().copied()))?;
    let remedy = match &from.service {
        Some(service) => format!("allow what it connects to: shoal service update --allow-to CIDR:PORT {service}"),
        None => "it belongs to no service, so no rule can name it".to_owned(),
    };
    Some(format!(
        "{} lets {} connect to nothing outside, so only the cluster's names resolve; {remedy}",
        first.name(),
        from.name
    ))
}

/// Says why the policy blocks all the servers of `--dns`, if it does. The resolver calls them from the container's
/// namespace.
pub(crate) fn closed_name_servers(state: &State, from: &End) -> Option<String> {
    let port = ExposedPort { number: 53, protocol: Protocol::Udp };
    let denials = from.name_servers.iter().map(|server| PolicyDecision::outwards(state, from, *server, port)?.denial());
    denials.collect::<Option<Vec<_>>>()?.into_iter().next()
}
