//! What the kernel says about the default routes of guests.

use shoal_common::WorkloadId;
use shoal_plan::{Ns, Route, World};
use std::collections::BTreeSet;

/// Updates the guests that have a default route on a link that is not their own: see
/// [`shoal_plan::HostFacts::routed_elsewhere`]. `actual` has the namespaces that were just observed.
pub(super) fn note(elsewhere: &mut BTreeSet<WorkloadId>, desired: &World, actual: &World) {
    elsewhere.retain(|id| desired.namespaces.contains_key(&Ns::Guest(*id)));
    for (ns, seen) in &actual.namespaces {
        let (Ns::Guest(id), Some(wanted)) = (ns, desired.namespaces.get(ns)) else { continue };
        let is_foreign = |route: &Route| route.to.prefix_len() == 0 && !wanted.links.contains_key(&route.link);
        if seen.routes.iter().any(is_foreign) {
            elsewhere.insert(*id);
        } else {
            elsewhere.remove(id);
        }
    }
}
