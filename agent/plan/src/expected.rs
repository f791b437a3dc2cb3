//! The state that namespaces are assumed to have, without an observation of the kernel.
//!
//! A namespace that we created or verified is still as desired, unless somebody has changed it since. Planning from
//! this assumption costs only what changes, while an observation reads everything. If the assumption is wrong, a
//! notification of the kernel or a failed operation causes an observation.

use shoal_common::LinkName;
use std::collections::BTreeSet;

use crate::{
    firewall, forwarding, names,
    nft::{Backend, Family, Table},
    ns::Ns,
    shared::{Set, Shared, differences},
    world::{Link, LinkKind, Namespace, World},
};

/// The assumed state, taken from `before`, of the `changed` namespaces that need no observation. `right` lists the
/// namespaces that we created or verified.
pub fn expected(before: &World, after: &World, changed: &BTreeSet<Ns>, right: &BTreeSet<Ns>) -> World {
    let wanted = |ns: &Ns| after.namespaces.get(ns);
    // Whether a macvlan link is possible depends on the host's other links.
    let is_macvlan = |link: &Shared<Link>| matches!(link.kind, LinkKind::Macvlan { .. });
    if changed.iter().filter_map(wanted).any(|new| new.links.values().any(is_macvlan)) {
        return World::default();
    }
    let can_assume = |ns: &Ns| match (before.namespaces.get(ns), wanted(ns)) {
        (Some(old), Some(new)) if old.self_managed.or(new.self_managed).is_some() => false,
        (Some(old), Some(new)) => {
            *ns != Ns::Host
                || (lost_leads(old, new).is_empty()
                    && has_free_names(old, new)
                    && old.readmits == new.readmits
                    && forwarding::own(old) == forwarding::own(new)
                    && firewall::wanted(old) == firewall::wanted(new))
        }
        // The namespace is deleted with everything in it, so its contents do not matter.
        (Some(_), None) => true,
        (None, _) => false,
    };
    before.restrict(&changed.iter().filter(|ns| right.contains(ns) && can_assume(ns)).copied().collect())
}

/// An observed table has only a digest. If that matches a table in `before`, this copies that table's chains into
/// `seen`. A table with known chains can be edited, while any other must be replaced.
pub fn recognise(seen: &mut World, before: &World) {
    for (ns, seen) in &mut seen.namespaces {
        let Some(before) = before.namespaces.get(ns) else { continue };
        let is_known = |(family, seen): &(&Family, &Shared<Table>)| {
            before.tables.get(*family).is_some_and(|known| known.digest == seen.digest && known.leads == seen.leads)
        };
        let known: Vec<Family> = seen.tables.iter().filter(is_known).map(|(family, _)| *family).collect();
        for family in known {
            if let Some(table) = before.tables.get(&family) {
                seen.tables.insert(family, table.clone());
            }
        }
    }
}

/// Whether every host link that is added, changed or removed has a name that only Shoal uses. A link with any other
/// name may belong to another program, for example a VLAN link that already existed.
fn has_free_names(old: &Namespace, new: &Namespace) -> bool {
    let differs = |name: &&LinkName| old.links.get(*name) != new.links.get(*name);
    old.links.keys().chain(new.links.keys()).filter(differs).all(names::is_ours)
}

/// The backends whose tracked connections may have to be deleted. Connections are never assumed: the caller reads those of a
/// sandbox and adds them to the expected state.
pub fn lost_leads(old: &Namespace, new: &Namespace) -> Vec<Backend> {
    let lost = |(family, old): (&Family, &Shared<Table>)| {
        let (none, kept) = (Set::new(), new.tables.get(family).and_then(|new| new.leads.as_ref()));
        old.leads.as_ref().map(|old| differences(old, kept.unwrap_or(&none)).0).unwrap_or_default()
    };
    old.tables.iter().flat_map(lost).collect()
}
