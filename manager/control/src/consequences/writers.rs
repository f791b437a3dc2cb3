//! What becomes of data that a deploy takes from one service of a stack, when the same deploy adds others.

use shoal_common::{Invalid, Name, service::Mode, setting};
use shoal_state::{Service, State, is_same_program, written_by_both};
use std::collections::BTreeSet;

use super::Consequences;
use crate::unnamed;

/// `omitted` are the services that the file still has, although the deploy leaves them out.
pub(super) fn check(stack: &Name, before: &State, after: &State, omitted: &BTreeSet<String>, found: &mut Consequences) {
    let in_file = |state: &State, service: &Service| {
        let mut wanted = state.deploys.get(stack).into_iter().flat_map(|it| &it.present.spec.services);
        wanted.any(|it| it.spec.name == service.spec.name)
            || (omitted.contains(service.spec.name.as_str()) && state.services.contains_key(&service.id))
    };
    let added = Vec::from_iter(after.services_of_stack(stack).filter(|it| !before.services.contains_key(&it.id)));
    let stays = |old: &&Service| in_file(before, old) && !in_file(after, old) && after.services.contains_key(&old.id);
    let unpruned = Vec::from_iter(before.services_of_stack(stack).filter(stays));
    for (new, old) in before.renames_with_unnamed(&Vec::from_iter(added.iter().map(|it| &it.spec)), &unpruned) {
        let why = format!(
            "it would start without the data of {old}, which the file no longer has; if it replaces that service, deploy \
             with --prune, and otherwise run 'shoal service rm {old}' first"
        );
        found.refusals.push(Invalid::because("service", new, why));
    }
    for (old, new) in before.services_of_stack(stack).flat_map(|old| added.iter().map(move |new| (old, *new))) {
        handed_on(old, new, before, after, found);
    }
    for old in before.services_of_stack(stack).filter(|old| !in_file(after, old) && !added.is_empty()) {
        let (name, runs_on) = (&old.spec.name, after.services.contains_key(&old.id));
        let has_just_left = in_file(before, old);
        for new in &added {
            if new.replaces.contains(&old.id) {
                found.warnings.push(taken_over(old, new, before, after));
            }
            let is_running = runs_on && old.spec.mode != Mode::Replicated { replicas: 0 };
            let Some(storage) = written_by_both(&new.spec, &old.spec).filter(|_| is_running) else { continue };
            let can_take_over = ![old, *new].iter().any(|it| it.spec.mode == Mode::Global);
            let prune = if can_take_over { "deploy with --prune, or " } else { "" };
            let why = format!(
                "{} would write to {storage} beside {name}, which the file no longer has; if it replaces that service, \
                 {prune}run 'shoal service rm {name}' first",
                new.spec.name
            );
            match has_just_left && is_second_copy(new, old) && old.spec.job.is_none() {
                true => found.refusals.push(Invalid::because("service", &new.spec.name, why)),
                false => found.warnings.push(why),
            }
        }
        let is_mounted = |source: &str| {
            let wanted = after.services_of_stack(stack).filter(|it| in_file(after, it));
            wanted.flat_map(|it| it.spec.mounts()).any(|mount| mount.claimed_source() == Some(source))
        };
        let left = after.claims_of_service(name).filter(|it| it.counts_for(&old.spec) && !is_mounted(&it.source));
        let left = left.filter_map(|claim| Some(claim.data.as_ref()?.storage.described()));
        // Below the level at which slots claim them, only the hosts know of volumes without a name.
        let unclaimed = unnamed::volumes(old, before).map(|volume| format!("volume {volume}"));
        let left = BTreeSet::from_iter(left.chain(unclaimed));
        if has_just_left && !left.is_empty() {
            let left = Vec::from_iter(left).join(" and ");
            found.warnings.push(format!(
                "the file no longer has {name}, and no new service gets its {left}; 'shoal stack rollback {stack}' undoes \
                 this deploy"
            ));
        }
    }
}

/// A new service starts at once, while the tasks of a changed one run on until their successors are prepared.
fn handed_on(old: &Service, new: &Service, before: &State, after: &State, found: &mut Consequences) {
    let is_dropped = after.services.get(&old.id).is_some_and(|it| written_by_both(&new.spec, &it.spec).is_none());
    let runs = before.tasks_of_service(old.id).any(|task| task.is_live() && task.node.is_some());
    let Some(storage) = written_by_both(&new.spec, &old.spec).filter(|_| is_dropped && runs) else { return };
    let (name, giver) = (&new.spec.name, &old.spec.name);
    let why = format!(
        "{name} would write to {storage} while the present tasks of {giver} still do; deploy the change of {giver} first, \
         and add {name} afterwards"
    );
    match is_second_copy(new, old) {
        true => found.refusals.push(Invalid::because("service", name, why)),
        false => found.warnings.push(why),
    }
}

/// Whether the new service may be the old one under another name. Several files of `stack deploy` may share one stack, and the
/// same image with another command is then a worker beside its web server.
fn is_second_copy(new: &Service, old: &Service) -> bool {
    let (a, b) = (&new.spec.container, &old.spec.container);
    is_same_program(&new.spec, &old.spec)
        && (setting::is_of_up(&new.spec.labels) || (&a.entrypoint, &a.args) == (&b.entrypoint, &b.args))
}

fn taken_over(old: &Service, new: &Service, before: &State, after: &State) -> String {
    let (old, new) = (&old.spec.name, &new.spec.name);
    let moved =
        after.claims_of_service(new).filter(|it| before.claims.get(&it.id).is_some_and(|it| it.of.service == *old));
    let moved = BTreeSet::from_iter(moved.filter_map(|claim| Some(claim.data.as_ref()?.storage.described())));
    let mut said = format!("{new} replaces {old}, and starts when that has stopped");
    if !moved.is_empty() {
        said += &format!("; it takes over {}", Vec::from_iter(moved).join(" and "));
    }
    if before.snapshots.repository_of(old).is_some() {
        said += &format!("; the earlier snapshots keep the name {old}");
    }
    said
}
