//! Which host holds each floating address, or why none does.

use shoal_common::node::{Liveness, NodeDescription};
use shoal_control::floating::{Obstacle, obstacle, suitable};
use shoal_proto::pb;
use shoal_state::{Floating, Node, Rights, State};
use std::{collections::BTreeMap, net::IpAddr};

/// How many hosts a message names.
const MAX_NAMED: usize = 5;

pub fn addresses(state: &State, rights: Rights<'_>) -> Vec<pb::FloatingAddress> {
    let mut problems = unheld(state);
    let name = |node: Option<&Node>| node.map(|node| node.description.hostname.clone()).unwrap_or_default();
    let addresses = state.floating.iter().map(|(address, floating)| {
        let holder = state.holders(*address).min_by_key(|node| node.liveness != Liveness::Ready);
        let mut others = floating.hosts.iter().filter(|id| holder.is_some_and(|holder| holder.id != **id));
        let standby = others.next().or(floating.hosts.get(1)).and_then(|id| state.nodes.get(id));
        let alone = || why_no_standby(state, *address, floating, holder?);
        let silent = holder.filter(|node| node.liveness == Liveness::Down);
        let silent = silent.map(|_| format!("{} is down, and may have lost it", name(holder)));
        let service = floating.spec.service.as_ref().map(ToString::to_string);
        let is_orphan = service.as_ref().is_some_and(|name| state.find_service(name).is_none());
        let orphan = is_orphan.then(|| "its service does not exist".to_owned());
        pb::FloatingAddress {
            address: address.to_string(),
            service: service.filter(|name| rights.sees(state.object_of_service(name))).unwrap_or_default(),
            constraints: floating.spec.constraints.iter().map(ToString::to_string).collect(),
            holder: name(holder),
            standby: name(standby.filter(|node| obstacle(state, node, *address).is_none())),
            problem: problems
                .remove(address)
                .or(silent)
                .or_else(|| held_twice(state, *address))
                .or_else(alone)
                .or(orphan)
                .unwrap_or_default(),
        }
    });
    addresses.collect()
}

/// Says so if two hosts that both send heartbeats have the address.
pub(crate) fn held_twice(state: &State, address: IpAddr) -> Option<String> {
    let holders = Vec::from_iter(state.holders(address).filter(|node| node.liveness == Liveness::Ready));
    let [one, other] = holders[..] else { return None };
    let [one, other] = [one, other].map(|node| &node.description.hostname);
    Some(format!("{one} and {other} both have it: the network between them passes no ARP or NDP for it"))
}

/// Whether it is certain that no host has this address, or is meant to take it.
pub(crate) fn is_nowhere(state: &State, ip: IpAddr) -> bool {
    let lacks_it = |node: &Node| {
        let own = &node.description.own;
        (1..NodeDescription::MAX_LOCAL).contains(&own.len()) && !own.contains(&ip)
    };
    !ip.is_loopback()
        && !ip.is_unspecified()
        && !state.floating.contains_key(&ip)
        && !state.networks.values().flat_map(|network| network.subnets()).any(|subnet| subnet.gateway == ip)
        && state.nodes.values().all(|node| node.left || lacks_it(node))
}

/// Says why no host could take the address from its holder. `None` if one could, or if the user's subnet and
/// constraints leave no other host.
pub(crate) fn why_no_standby(state: &State, address: IpAddr, floating: &Floating, holder: &Node) -> Option<String> {
    let others = suitable(state, address, floating).filter(|node| node.id != holder.id);
    let why = obstacles(state, address, others)?;
    Some(format!("no host could take it from {}: {why}", holder.description.hostname))
}

/// Says what keeps each of these hosts from the address. `None` if there are none, or if one could take it.
fn obstacles<'s>(state: &State, address: IpAddr, nodes: impl Iterator<Item = &'s Node>) -> Option<String> {
    let each = nodes.map(|node| Some((&node.description.hostname, obstacle(state, node, address)?)));
    let mut each: Vec<(&String, Obstacle)> = each.collect::<Option<Vec<_>>>().filter(|each| !each.is_empty())?;
    each.sort_by_key(|(host, _)| *host);
    let named: Vec<String> = each.iter().take(MAX_NAMED).map(|(host, why)| format!("{host} {why}")).collect();
    let more = each.len() - named.len();
    Some(named.join(", ") + &if more > 0 { format!(" (and {more} more hosts)") } else { String::new() })
}

/// Returns each floating address that has no holder, with the reason.
pub(crate) fn unheld(state: &State) -> BTreeMap<IpAddr, String> {
    let all = state.floating.iter().filter(|(address, _)| state.holders(**address).next().is_none());
    all.map(|(address, floating)| (*address, why_unheld(state, *address, floating))).collect()
}

fn why_unheld(state: &State, address: IpAddr, floating: &Floating) -> String {
    let present = || state.nodes.values().filter(|node| !node.left);
    if let Some(former) = present().find(|node| node.description.floating.contains(&address)) {
        return format!("{} had it last, and has not confirmed its release", former.description.hostname);
    }
    if let Some(why) = obstacles(state, address, suitable(state, address, floating)) {
        return format!("no host can take it: {why}");
    }
    match floating.hosts.first().and_then(|id| state.nodes.get(id)) {
        Some(node) => format!(
            "{} has not taken it: another machine answers for it (try arping), or the host's link is down or not Ethernet",
            node.description.hostname
        ),
        None if !present().any(|node| node.is_on_link_of(address)) => "no host has a link in its subnet".to_owned(),
        None if suitable(state, address, floating).next().is_none() => {
            "no host in its subnet meets the constraints".to_owned()
        }
        None => "the leader has not chosen a host yet".to_owned(),
    }
}
