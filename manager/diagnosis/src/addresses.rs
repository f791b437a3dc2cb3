//! Addresses that have two holders where their packets are delivered, because an earlier release gave them out or a host has
//! got one since. Subnets that hide other machines, or wait to grow. And hosts that lack an address on a network with host access.

use shoal_common::{WorkloadId, finding::Code};
use shoal_proto::pb;
use shoal_state::{Lan, Network, Object, Rights, State};
use std::{collections::BTreeMap, net::IpAddr};

pub(crate) fn findings(state: &State, rights: Rights<'_>) -> Vec<pb::Finding> {
    let mut found = Vec::new();
    for network in state.networks.values().filter(|it| rights.sees(Object::Network(it))) {
        let host = network.spec.driver.node().map(|node| state.hostname(node)).unwrap_or_default();
        let finding = |code: Code, message| pb::Finding::new(code.as_str(), &host, network.name().as_str(), message);
        let doubled = on_lan(state, network).into_iter().chain(shared_macs(state, network));
        found.extend(doubled.map(|message| finding(Code::AddressDoubled, message)));
        found.extend(overlap(state, network).map(|message| finding(Code::BridgesOverlap, message)));
        found.extend(hidden(state, network).map(|message| finding(Code::SubnetHides, message)));
        for node in state.unconfirmed_hosts(network) {
            let message = format!("the host has not confirmed the subnet {}", network.pools[0].subnet().net);
            found.push(pb::Finding::new(
                Code::GrowthWaits.as_str(),
                &state.hostname(node),
                network.name().as_str(),
                message,
            ));
        }
        for (node, why) in state.hosts_without_access(network) {
            let (code, message) = (Code::HostAccessMissing.as_str(), format!("the host has no address there: {why}"));
            found.push(pb::Finding::new(code, &state.hostname(node), network.name().as_str(), message));
        }
    }
    found
}

/// The first route or name server of a host that lies inside a subnet of an overlay. With host access, the name server may be a
/// container. An internal network reaches no such machine anyway.
fn hidden(state: &State, network: &Network) -> Option<String> {
    let is_own = |to| network.spec.host_access && state.is_name_server(to);
    let hosts = state.nodes.values().filter(|it| !it.left && network.vni.is_some() && !network.spec.internal);
    let mut routes = hosts.flat_map(|node| node.description.routes.iter().map(move |to| (node, to)));
    routes.find_map(|(node, to)| {
        let net = network.subnets().find(|it| it.net.contains(to) && !is_own(to))?.net;
        let what = if state.is_name_server(to) {
            format!("the name server {}", to.addr())
        } else {
            format!("a route to {to}")
        };
        Some(format!("{} has {what}, inside the subnet {net}", node.description.hostname))
    })
}

fn endpoints<'a>(
    state: &'a State,
    network: &'a Network,
) -> impl Iterator<Item = (WorkloadId, &'a shoal_common::task::Endpoint)> {
    let tasks = state.tasks_of_network(network.id).map(|it| (it.id, &it.endpoints));
    let all = tasks.chain(state.containers_of_network(network.id).map(|it| (it.id, &it.endpoints)));
    let own = all.filter_map(|(id, endpoints)| Some((id, endpoints.iter().find(|it| it.network == network.id)?)));
    own.chain(state.guests_of_network(network.id).map(|it| (it.id, &it.assigned.endpoint)))
}

fn on_lan(state: &State, network: &Network) -> Vec<String> {
    let Some(lan) = Lan::of(state, network) else { return Vec::new() };
    let addresses = endpoints(state, network).flat_map(|(_, endpoint)| endpoint.addresses());
    let leases = state.leases.range((network.id, String::new())..).take_while(|((of, _), _)| *of == network.id);
    let addresses =
        addresses.chain(leases.flat_map(|(_, it)| it.v4.map(IpAddr::V4).into_iter().chain(it.v6.map(IpAddr::V6))));
    let doubled = |ip| {
        let other = state.described(lan.holder(ip)?, ip);
        Some(format!("{} has {ip}, and so has {other}", state.holder_of(network.id, ip)))
    };
    addresses.filter_map(doubled).collect()
}

fn shared_macs(state: &State, network: &Network) -> Vec<String> {
    let mut seen = BTreeMap::new();
    let doubled = endpoints(state, network).filter_map(|(_, endpoint)| {
        let own = endpoint.addresses().next()?;
        let [first, second] = [seen.insert(endpoint.mac, own)?, own].map(|ip| state.holder_of(network.id, ip));
        Some(format!("{second} has the MAC address {}, and so has {first}", endpoint.mac))
    });
    doubled.collect()
}

/// Only the later of two bridges gets the finding.
fn overlap(state: &State, network: &Network) -> Option<String> {
    network.subnets().find_map(|own| {
        let (other, net) = state.bridge_in_the_way(own.net, &network.spec).filter(|(it, _)| it.id < network.id)?;
        Some(format!("its subnet {} overlaps {net} of the bridge {}", own.net, other.name()))
    })
}
