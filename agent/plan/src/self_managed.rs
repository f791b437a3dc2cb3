//! Self-managed namespaces: those whose containers have `NET_ADMIN`, or are privileged. Their own changes are left
//! alone.
//!
//! Each link records in its alias how Shoal has configured it. A plan compares the desired link with that record, not
//! with the link's present state. So it applies only what has changed in the assignment since. The record is in the
//! kernel, so it lives exactly as long as its link.

use shoal_common::LinkName;
use std::net::IpAddr;

use crate::{
    link_record::LinkRecord,
    ns::Ns,
    op::Op,
    world::{Link, LinkKind, Namespace, Route, SelfManaged, World},
};

fn record_of(name: &LinkName, link: &Link, namespace: &Namespace, repaired: u64) -> LinkRecord {
    let gateways = namespace.routes.iter().filter(|route| route.link == *name).filter_map(|route| route.via);
    let (name, addresses) = (name.clone(), link.addresses.clone());
    LinkRecord { name, repaired, mtu: link.mtu, mac: link.mac, addresses, gateways: gateways.collect() }
}

/// The links with a record, by their present names.
fn records(of: &Namespace) -> impl Iterator<Item = (&LinkName, &LinkRecord)> {
    of.links.iter().filter_map(|(name, link)| Some((name, link.record.as_ref()?)))
}

/// Whether a namespace is self-managed. It stays so after its container with `NET_ADMIN` has left, because that
/// container may have run only to configure the namespace.
fn self_managed(want: &Namespace, have: &Namespace) -> Option<SelfManaged> {
    want.self_managed.or_else(|| records(have).next().map(|_| SelfManaged::default()))
}

/// Hides the containers' own changes of a self-managed namespace from an observation.
pub(crate) fn overlook(ns: Ns, want: &Namespace, now: &mut World) {
    let Some(have) = now.namespaces.get(&ns).cloned() else { return };
    let Some(SelfManaged { ended_at_ms }) = self_managed(want, &have) else { return };
    if ended_at_ms.is_some_and(|end| !records(&have).any(|(_, record)| record.repaired == end)) {
        return;
    }
    let mut seen = Namespace { links: Default::default(), ..Namespace::clone(&have) };
    // We bring `lo` up after we set the sysctls. So if it is up, the sysctls were set once, and now belong to the containers.
    if have.loopback_up {
        seen.sysctls = want.sysctls.clone();
    }
    seen.routes = want.routes.iter().filter(|route| !is_due(route, want, &have)).cloned().collect();
    for (name, link) in &have.links {
        let Some(record) = &link.record else {
            // A desired link without a record is not set up yet. All other links belong to the containers.
            seen.links.extend(want.links.contains_key(name).then(|| (name.clone(), link.clone())));
            continue;
        };
        let kind = link.kind.clone();
        let then = if *name == record.name {
            let (mac, addresses) = (record.mac, record.addresses.clone());
            Link { mac, addresses, record: Some(record.clone()), ..Link::new(kind, record.mtu) }
        } else {
            // Operations find links by name, so they cannot change a renamed link. It stays until its veth peer is deleted.
            let Some(wanted) = want.links.get(&record.name) else { continue };
            seen.routes.extend(want.routes.iter().filter(|route| route.link == record.name).cloned());
            if let LinkKind::Veth { peer: Some((outside, end)) } = &kind
                && let Some(end) = now.namespaces.get_mut(outside).and_then(|outside| outside.links.get_mut(end))
            {
                end.kind = LinkKind::Veth { peer: Some((ns, record.name.clone())) };
            }
            Link { kind, record: Some(record_of(&record.name, wanted, want, record.repaired)), ..Link::clone(wanted) }
        };
        seen.links.insert(record.name.clone(), then.into());
    }
    now.namespaces.insert(ns, seen.into());
}

/// Whether a default route must be set: it is new, and the containers have not changed the previous default route.
fn is_due(route: &Route, want: &Namespace, have: &Namespace) -> bool {
    let is_of_family = |gateway: &&IpAddr| gateway.is_ipv4() == route.to.addr().is_ipv4();
    let mut present = have.routes.iter().filter(|present| present.to == route.to);
    let earlier =
        records(have).find_map(|(name, record)| Some((name, record, *record.gateways.iter().find(is_of_family)?)));
    let Some((name, record, gateway)) = earlier else {
        return !have.routes.contains(route) && present.all(|present| want.links.contains_key(&present.link));
    };
    // The kernel deletes a route with the address that it needs.
    let is_same = (&record.name, Some(gateway)) == (&route.link, route.via)
        && want.links.get(&route.link).is_some_and(|link| link.addresses == record.addresses);
    !is_same && present.map(|present| (&present.link, present.via)).eq([(name, Some(gateway))])
}

/// The operations that bring the records up to date.
pub(crate) fn hand_over(ns: Ns, want: &Namespace, have: &Namespace) -> Vec<Op> {
    let Some(SelfManaged { ended_at_ms }) = self_managed(want, have) else { return Vec::new() };
    let changed = want.links.iter().filter_map(|(name, link)| {
        let before = have.links.get(name)?.record.as_ref();
        let repaired = ended_at_ms.or(before.map(|before| before.repaired)).unwrap_or(0);
        let record = record_of(name, link, want, repaired);
        (before != Some(&record)).then(|| Op::HandOver { ns, link: name.clone(), record })
    });
    changed.collect()
}
