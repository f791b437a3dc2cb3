//! What a user's change does to data and to ports, found by comparing the states before and after it. So the messages do not depend
//! on which command has made the change.
//!
//! The API makes this comparison, and `apply` does not. So it holds up no automatic rollback, failover or restore.

mod copies;
mod data;
mod databases;
pub(crate) mod images;
mod intent;
mod members;
pub(crate) mod networks;
mod schedules;
mod split;
mod stacks;
mod storage;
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
pub use intent::{Intent, Rollback};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Consequences {
    /// Why the change must not be made.
    pub refusals: Vec<Invalid>,
    pub warnings: Vec<String>,
}

impl Consequences {
    pub fn of(before: &State, after: &State) -> Self {
        Self::with(before, after, &Intent::default())
    }

    pub fn with(before: &State, after: &State, intent: &Intent) -> Self {
        // What harms data is kept apart, because it also refuses a manual rollback.
        let (mut found, mut of_data) = (Self::default(), Self::default());
        let mut deployed = BTreeSet::from_iter(intent.part.iter().map(|(stack, _)| stack.clone()));
        for row in before.deploys.diff(&after.deploys) {
            let (name, [old, Some(new)]) = (key_of(&row), sides(&row)) else { continue };
            if !old.is_some_and(|old| old.is_same_apart_from_outcomes(new)) {
                deployed.insert(name.clone());
                found.warnings.extend(schedules::of_stack(name, before, after));
            }
        }
        for row in before.services.diff(&after.services) {
            let [old, Some(new)] = sides(&row) else { continue };
            split::check(old, new, after, &mut found);
            found.refusals.extend(copies::of_one_off(new, [before, after]).filter(|_| old.is_none()));
            found.warnings.extend(networks::of_ports(old.map(|it| &it.spec), &new.spec, after));
            found.warnings.extend(fits_nowhere(old, new, after));
            found.warnings.extend(freezes_with_a_manager(old, new, after));
            let earlier = old.or_else(|| renamed(new, before));
            found.refusals.extend(schedules::ineffective(earlier, new, after));
            found.warnings.extend(schedules::weakened(earlier, new, before));
            data::check(earlier, new, [before, after], intent, &mut of_data);
            of_data.refusals.extend(databases::hidden(earlier, new, before, intent));
            of_data.refusals.extend(databases::second_replica(earlier, new, [before, after]));
            if old.is_none() {
                of_data.refusals.extend(databases::left(new, [before, after], intent));
            }
            // A service that had no tasks begins to write to all of its data.
            let starts = old.is_some_and(|old| storage::rests(&old.spec)) && !storage::rests(&new.spec);
            let writer = earlier.filter(|_| !starts);
            let is_deployed = new.owner.as_ref().is_some_and(|it| deployed.contains(&it.stack));
            let is_in_file =
                |it: &Service| stacks::is_recorded(it, after) || intent.omitted.contains(it.spec.name.as_str());
            let is_of_file = |other: &Service| if starts { is_in_file(new) && is_in_file(other) } else { is_deployed };
            of_data.refusals.extend(stacks::beside_database(writer, new, before, &is_of_file, &is_in_file));
            of_data.refusals.extend(stacks::second_writer(earlier, new, before));
            if starts {
                of_data.refusals.extend(stacks::beside_twin(new, before, &is_in_file));
            }
        }
        for row in before.networks.diff(&after.networks) {
            match sides(&row) {
                [None, Some(new)] => found.warnings.extend(networks::of_network(&new.spec)),
                [Some(old), Some(new)] => found.refusals.extend(networks::of_larger_mtu(old, new, before)),
                [_, None] => {}
            }
        }
        found.warnings.extend(networks::of_changes(before, after));
        deployed.iter().for_each(|stack| writers::check(stack, before, after, intent, &mut of_data));
        if intent.rollback.is_some() {
            found.only_warn();
        }
        if intent.rollback == Some(Rollback::Automatic) {
            of_data.only_warn();
        }
        found.refusals.extend(of_data.refusals);
        found.warnings.extend(of_data.warnings);
        found
    }

    fn only_warn(&mut self) {
        self.warnings.splice(..0, self.refusals.drain(..).map(|it| it.reason));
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
