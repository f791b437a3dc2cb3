//! Finds the desired links that this host cannot have. A plan skips them, leaves alone what is in their way, and does
//! everything else.

use shoal_common::{LinkName, network::MacvlanMode};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{
    names, nft,
    ns::Ns,
    obstacle::Obstacle,
    op::Op,
    routing::Routing,
    shared::Shared,
    world::{Link, LinkKind, Namespace, World},
};

/// Returns `desired` without the links that this host cannot have, and an [`Op::Impossible`] for each of them. `None`
/// if there are no such links.
pub(crate) fn without(desired: &World, actual: &World, observed: &BTreeSet<Ns>) -> Option<(World, Vec<Op>)> {
    let host = actual.namespaces.get(&Ns::Host)?;
    let (taken, cutting) = (taken(desired, host), cutting(desired, actual, host, observed));
    if taken.is_empty() && cutting.is_empty() {
        return None;
    }
    let mut possible = desired.clone();
    leave_names(&mut possible, &taken);
    let mut refused = Vec::new();
    for link in taken {
        // An existing VLAN link can be used, whoever created it.
        let is_vlan = |link: &Shared<Link>| matches!(link.kind, LinkKind::Vlan { .. });
        if !desired.namespaces.get(&Ns::Host).and_then(|want| want.links.get(&link)).is_some_and(is_vlan) {
            refused.push(Op::Impossible { ns: Ns::Host, link: link.clone(), why: Obstacle::NameTaken(link) });
        }
    }
    for ((ns, link), why) in cutting {
        if let Some(namespace) = possible.namespaces.get_mut(&ns) {
            without_link(namespace, &link);
        }
        refused.push(Op::Impossible { ns, link, why });
    }
    Some((possible, refused))
}

/// Wanted links of the host's namespace whose names are taken by links that are not ours.
fn taken(desired: &World, host: &Namespace) -> BTreeSet<LinkName> {
    let wanted = desired.namespaces.get(&Ns::Host).into_iter().flat_map(|want| want.links.keys());
    wanted.filter(|name| host.foreign.contains_key(*name)).cloned().collect()
}

/// The new passthru links that would capture the host's own frames. An existing link stays.
fn cutting(
    desired: &World,
    actual: &World,
    host: &Namespace,
    observed: &BTreeSet<Ns>,
) -> BTreeMap<(Ns, LinkName), Obstacle> {
    let mut found = BTreeMap::new();
    for (ns, want) in desired.namespaces.iter().filter(|(ns, _)| observed.contains(ns)) {
        for (name, link) in &want.links {
            let LinkKind::Macvlan { parent, mode: MacvlanMode::Passthru } = &link.kind else { continue };
            let have = actual.namespaces.get(ns).and_then(|have| have.links.get(name));
            let ours = host.links.get(parent).map(|parent| &parent.addresses);
            let nets = [ours, host.foreign.get(parent)].into_iter().flatten().flatten();
            let addresses: BTreeSet<IpAddr> = nets.map(|net| net.addr()).collect();
            if have.is_none_or(|have| have.kind != link.kind) && !addresses.is_empty() {
                found.insert((*ns, name.clone()), Obstacle::CutsOff { parent: parent.clone(), addresses });
            }
        }
    }
    found
}

/// Removes the `taken` links from the desired state, together with their bridge ports and the veth peers of those ports.
fn leave_names(possible: &mut World, taken: &BTreeSet<LinkName>) {
    let Some(host) = possible.namespaces.get_mut(&Ns::Host) else { return };
    let is_lost = |name: &LinkName, link: &Link| {
        taken.contains(name) || link.master.as_ref().is_some_and(|master| taken.contains(master))
    };
    let mut ends = Vec::new();
    host.links.retain(|name, link| {
        let lost = is_lost(name, link);
        if let (true, LinkKind::Veth { peer: Some(end) }) = (lost, &link.kind) {
            ends.push(end.clone());
        }
        !lost
    });
    host.sysctls.retain(|path, _| !taken.iter().any(|name| names::sysctl_link(path) == Some(name.as_str())));
    host.routing.retain(|part| !matches!(part, Routing::Holding(link, _) if taken.contains(link)));
    if !taken.is_empty() {
        for table in host.tables.values_mut() {
            *table = nft::without(table, taken).into();
        }
    }
    for (ns, end) in ends {
        if let Some(other) = possible.namespaces.get_mut(&ns) {
            without_link(other, &end);
        }
    }
}

fn without_link(namespace: &mut Namespace, link: &LinkName) {
    namespace.links.remove(link);
    namespace.routes.retain(|route| route.link != *link);
}
