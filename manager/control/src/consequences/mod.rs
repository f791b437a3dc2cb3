//! What a user's change does to data and to ports, found by comparing the states before and after it. So the messages do not depend
//! on which command has made the change.

mod addresses;
mod data;
pub(crate) mod images;
mod mesh;
pub(crate) mod networks;
mod schedules;
mod split;
mod writers;

use shoal_common::{
    Invalid,
    service::{Mode, UpdateOrder},
};
use shoal_state::{
    Node, Service, State, Task,
    table::{key_of, sides},
};
use std::collections::BTreeSet;

use crate::scheduler::filter::unmet;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Consequences {
    /// Why the change must not be made.
    pub refusals: Vec<Invalid>,
    pub warnings: Vec<String>,
}

impl Consequences {
    pub fn of(before: &State, after: &State) -> Self {
        Self::omitting(before, after, &BTreeSet::new())
    }

    /// The same for a deploy that leaves out these services of its file, such as those of inactive profiles.
    pub fn omitting(before: &State, after: &State, omitted: &BTreeSet<String>) -> Self {
        let mut found = Self::default();
        for row in before.services.diff(&after.services) {
            let [old, Some(new)] = sides(&row) else { continue };
            split::check(old, new, after, &mut found);
            addresses::check(old, new, [before, after], &mut found);
            found.warnings.extend(networks::of_ports(old.map(|it| &it.spec), &new.spec, after));
            found.warnings.extend(mesh::in_clear(old.map(|it| &it.spec), &new.spec, after));
            found.warnings.extend(fits_nowhere(old, new, after));
            found.warnings.extend(freezes_with_a_manager(old, new, after));
            let earlier = old.or_else(|| renamed(new, before));
            found.warnings.extend(schedules::weakened(earlier, new, before));
            found.warnings.extend(data::changes(earlier, new, before, after));
        }
        for row in before.networks.diff(&after.networks) {
            match sides(&row) {
                [None, Some(new)] => found.warnings.extend(networks::of_network(&new.spec)),
                [Some(old), Some(new)] => found.refusals.extend(networks::of_larger_mtu(old, new, before)),
                [_, None] => {}
            }
        }
        found.warnings.extend(networks::of_changes(before, after));
        for row in before.deploys.diff(&after.deploys) {
            let (name, [old, Some(new)]) = (key_of(&row), sides(&row)) else { continue };
            if old.is_some_and(|old| old.is_same_apart_from_outcomes(new)) {
                continue;
            }
            writers::check(name, before, after, omitted, &mut found);
            found.warnings.extend(schedules::of_stack(name, before, after));
        }
        found
    }
}

/// A global service that no host suits has all the tasks that it wants, so nothing else would mention it.
fn fits_nowhere(old: Option<&Service>, new: &Service, state: &State) -> Option<String> {
    let (name, placement) = (&new.spec.name, &new.spec.placement);
    let is_new = old.is_none_or(|old| old.spec.placement.constraints != placement.constraints);
    let fits = || state.nodes.values().any(|node| !node.left && unmet(node, placement).is_none());
    (new.spec.mode == Mode::Global && is_new && !new.spec.is_stopped() && !fits())
        .then(|| format!("no host meets the constraints of the global service {name}, so it runs nowhere"))
}

/// With fewer than three managers, the reboot of one outlasts the default lease.
fn freezes_with_a_manager(old: Option<&Service>, new: &Service, state: &State) -> Option<String> {
    let freezes = |service: &Service| {
        let spec = &service.spec;
        let has_default_lease = spec.placement.replace_after.is_none() && spec.update.order == UpdateOrder::StopFirst;
        let shares = |node: &&Node| {
            let is_checked = || state.local_directories(node.id, spec.mounts()).is_some();
            spec.mounts().any(|mount| state.writes_shared(node.id, mount)) && is_checked()
        };
        let mut hosts =
            state.nodes.values().filter(|node| !node.left && unmet(node, &spec.placement).is_none()).filter(shares);
        has_default_lease && spec.has_single_writers() && state.managers().count() < 3 && hosts.nth(1).is_some()
    };
    (freezes(new) && !old.is_some_and(freezes)).then(|| {
        format!(
            "{} is the single writer of shared storage, so it freezes whenever a manager is away for {:?}; have three \
             managers, or set --replace-after to a time that outlasts a reboot",
            new.spec.name,
            Task::MIN_LEASE
        )
    })
}

/// A new service under its earlier name.
fn renamed<'s>(new: &Service, before: &'s State) -> Option<&'s Service> {
    new.renamed_from.iter().find_map(|id| before.services.get(id))
}
