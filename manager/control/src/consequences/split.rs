//! Refuses a change after which tasks that must see the same files would each have their own, or could not all run, or
//! after which a task would get an empty volume in the place of one that another host has.

use shoal_common::{Invalid, NodeId, data::Storage, service::Mount};
use shoal_state::{Node, Service, State};
use std::collections::{BTreeMap, BTreeSet};

use super::Consequences;
use crate::{
    meets_constraints,
    scheduler::together::{Group, hosts_with_volume, local_mounts, overlap, replicas},
};

/// Only what the service begins to share is checked, so a layout that is deployed stays as it is.
pub(super) fn check(old: Option<&Service>, new: &Service, after: &State, found: &mut Consequences) {
    let Some(group) = Group::of(new, after).or_else(|| Group::alone(new, after)) else { return };
    let (spec, mut hosts) = (&new.spec, group.claimed());
    let is_new = |mount: &&Mount| {
        let is_claimed = after.claims_of_service(&spec.name).any(|it| Some(&*it.source) == mount.claimed_source());
        old.map_or(!is_claimed, |old| old.spec.mounts().all(|had| had.source != mount.source))
    };
    let is_shared = |mount: &&Mount| {
        let others = group.members.iter().filter(|other| other.id != new.id || replicas(spec) > 1);
        others.flat_map(|other| local_mounts(&other.spec, after)).any(|it| overlap(mount, it))
    };
    let added = Vec::from_iter(local_mounts(spec, after).filter(is_new));
    let shared = Vec::from_iter(added.iter().copied().filter(is_shared));
    let is_scaled_up = old.is_some_and(|old| replicas(&old.spec) == 1) && replicas(spec) > 1;
    let claimed_hosts = hosts.len();
    // A volume that a user has created or imported has no claim yet.
    for mount in added {
        let storage = mount.kept_source().and_then(|name| name.parse().ok()).map(Storage::Volume);
        let storage = storage.filter(|it| hosts.values().all(|claimed| !claimed.contains(it)));
        let with_it = Vec::from_iter(hosts_with_volume(mount, after));
        let is_elsewhere = !hosts.is_empty() && with_it.iter().all(|node| !hosts.contains_key(node));
        if let Some((storage, node)) = storage.zip(with_it.first()).filter(|_| with_it.len() == 1 || is_elsewhere) {
            hosts.entry(*node).or_default().insert(storage);
        }
    }
    if shared.is_empty() && !is_scaled_up {
        let Some(why) = apart(&hosts, &group, after).filter(|_| hosts.len() > claimed_hosts) else { return };
        return found.refusals.push(Invalid::because("service", &spec.name, format!("it needs one host, but {why}")));
    }
    let Some(why) = apart(&hosts, &group, after).or_else(|| unplaceable(new, &hosts, &group, after)) else { return };
    let names = Vec::from_iter(group.members.iter().map(|it| it.spec.name.as_str())).join(", ");
    let why = format!("the tasks of {names} share files, so they need one host, but {why}");
    // Hosts check a path only once a service mounts it. It may turn out to be on a network file system.
    let is_unchecked = |mount: &Mount| {
        mount.checked_path().is_some() && after.paths.keys().all(|node| after.host_path(*node, mount).is_none())
    };
    match !shared.is_empty() && shared.into_iter().all(is_unchecked) {
        true => found.warnings.push(format!("unless its paths are on a network file system, {why}")),
        false => found.refusals.push(Invalid::because("service", &spec.name, why)),
    }
}

/// Says where the data is, if that is on several hosts, and how to bring it together.
fn apart(hosts: &BTreeMap<NodeId, BTreeSet<Storage>>, group: &Group<'_>, state: &State) -> Option<String> {
    let fits = |node: &NodeId| state.nodes.get(node).is_some_and(|node| fits_all(node, group));
    // A directory cannot be moved by a command, so the others come to it.
    let rank = |(node, has): &(&NodeId, &BTreeSet<Storage>)| {
        (fits(node), has.iter().any(|it| it.volume().is_none()), has.len())
    };
    let (to, _) = hosts.iter().rev().max_by_key(rank).filter(|_| hosts.len() > 1)?;
    let listed = |has: &BTreeSet<Storage>| Vec::from_iter(has.iter().map(Storage::described)).join(" and ");
    let places = hosts.iter().map(|(node, has)| format!("{} has {}", host(*node, state), listed(has)));
    let mut all = hosts.values().flatten();
    let remedy = match all.find(|it| hosts.values().filter(|has| has.contains(*it)).count() > 1) {
        Some(twice) => format!(
            "each {} has its own files, so copy them into one, and leave only that one to its services ('shoal volume \
             claims' lists them)",
            twice.described()
        ),
        None => {
            let moves = hosts.iter().filter(|(node, _)| *node != to).map(|(_, has)| brought(has, &host(*to, state)));
            format!("first {}", Vec::from_iter(moves).join(", and "))
        }
    };
    Some(format!("{}; {remedy}", Vec::from_iter(places).join(", and ")))
}

fn brought(data: &BTreeSet<Storage>, to: &str) -> String {
    let names = Vec::from_iter(data.iter().map(Storage::as_str)).join(" ");
    match data.iter().all(|it| it.volume().is_some()) {
        true => format!("run 'shoal volume move {names} --to {to}'"),
        false => format!("bring {names} to {to}"),
    }
}

/// Why the group's placement rules allow no single host.
fn unplaceable(
    new: &Service,
    hosts: &BTreeMap<NodeId, BTreeSet<Storage>>,
    group: &Group<'_>,
    state: &State,
) -> Option<String> {
    let (spec, nodes) = (&new.spec, || state.nodes.values().filter(|node| !node.left));
    if (1..replicas(spec)).contains(&spec.placement.max_replicas_per_node) {
        return Some(
            "max_replicas_per_node does not allow that; remove it, or give each replica its own volume with \
             {{.Task.Slot}} in the name"
                .to_owned(),
        );
    }
    // Constraints that no host meets are no matter of sharing: a host may still join or get its label.
    if group.members.iter().any(|it| !nodes().any(|node| meets_constraints(node, &it.spec.placement))) {
        return None;
    }
    let Some(fitting) = nodes().find(|node| fits_all(node, group)) else {
        return Some("no host meets the constraints of all of them".to_owned());
    };
    let (node, has) = hosts.first_key_value()?;
    state.nodes.get(node).filter(|node| !fits_all(node, group))?;
    let remedy = brought(has, &fitting.description.hostname);
    Some(format!(
        "{} has their data, and does not meet the constraints of all of them; first {remedy}",
        host(*node, state)
    ))
}

fn fits_all(node: &Node, group: &Group<'_>) -> bool {
    group.members.iter().all(|it| meets_constraints(node, &it.spec.placement))
}

/// The data's host may have left the cluster, and then only the claims have its name.
fn host(node: NodeId, state: &State) -> String {
    let known = state.nodes.get(&node).map(|node| node.description.hostname.clone());
    known.or_else(|| state.claims_on(node).next().map(|(_, data)| data.host.clone())).unwrap_or_default()
}
