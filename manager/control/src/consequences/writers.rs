//! What becomes of data that a deploy takes from one service of a stack, when the same deploy gives it to others.

use shoal_common::{
    Invalid, Name,
    service::{Mode, Mount},
    setting::GIVES_UP,
    unnamed::{Holds, TaskPath},
};
use shoal_state::{Service, State, path_after_rename, written_by_both};
use std::{collections::BTreeSet, path::Path};

use super::{
    Consequences, Intent,
    data::quoted,
    members,
    stacks::is_counterpart,
    storage::{self, gained, is_running, name_of, written_by},
};
use crate::unnamed;

pub(super) fn check(stack: &Name, before: &State, after: &State, intent: &Intent, found: &mut Consequences) {
    let is_recorded = |state: &State, service: &Service| {
        let mut wanted = state.deploys.get(stack).into_iter().flat_map(|it| &it.present.spec.services);
        wanted.any(|it| it.spec.name == service.spec.name)
    };
    let is_omitted = |service: &Service| intent.omitted.contains(service.spec.name.as_str());
    let was_in_file = |service: &Service| is_recorded(before, service) || is_omitted(service);
    let is_in_file = |service: &Service| {
        let is_deployed = match &intent.part {
            Some((_, deployed)) => deployed.contains(&service.spec.name),
            None => is_recorded(after, service),
        };
        is_deployed || (is_omitted(service) && after.services.contains_key(&service.id))
    };
    let added = Vec::from_iter(after.services_of_stack(stack).filter(|it| !before.services.contains_key(&it.id)));
    let stays = |old: &&Service| was_in_file(old) && !is_in_file(old) && after.services.contains_key(&old.id);
    let unpruned = Vec::from_iter(before.services_of_stack(stack).filter(stays));
    for (new, old) in before.renames_with_unnamed(&Vec::from_iter(added.iter().map(|it| &it.spec)), &unpruned) {
        let why = format!(
            "it would start without the data of {old}, which the file no longer has; if it replaces that service, deploy \
             with --prune, and otherwise run 'shoal service rm {old}' first"
        );
        found.refusals.push(Invalid::because("service", new, why));
    }
    let groups = Vec::from_iter(after.services_of_stack(stack).filter(|it| it.spec.is_group() && is_in_file(it)));
    for old in before.services_of_stack(stack) {
        // A service that is no group has only its own name, so only a group can get its program.
        let others = match old.spec.is_group() {
            true => &Vec::from_iter(after.services_of_stack(stack).filter(|it| is_in_file(it))),
            false => &groups,
        };
        found.refusals.extend(members::left_unnamed(old, others, before));
    }
    for new in &added {
        found.refusals.extend(members::left_with_removed(stack, new, before, after));
    }
    for new in after.services_of_stack(stack) {
        let had = before.services.get(&new.id);
        for mount in gained(had.map(|it| &it.spec), &new.spec).into_iter().filter(|it| may_hold_data(it)) {
            let mut others = before.services_of_stack(stack).filter(|old| old.id != new.id);
            let why = others.find_map(|old| {
                written_by(old, mount, before)
                    .filter(|_| is_running(old, before) && old.spec.one_off_of().is_none())?;
                let (now, place) = (after.services.get(&old.id)?, name_of(mount)?);
                match is_in_file(old) {
                    true => handed_on(place, old, new, before).filter(|_| written_by(now, mount, after).is_none()),
                    false => Some(beside(place, old, new, had.is_none())),
                }
            });
            found.refusals.extend(why.map(|why| Invalid::because("service", &new.spec.name, why)));
        }
    }
    for old in before.services_of_stack(stack).filter(|old| !is_in_file(old) && !added.is_empty()) {
        let name = &old.spec.name;
        let heirs = added.iter().filter(|new| new.replaces.contains(&old.id));
        found.warnings.extend(heirs.map(|new| taken_over(old, new, before, after)));
        let leaving = after.stacks.get(stack).and_then(|it| it.leaving.as_ref());
        let is_pruned =
            !after.services.contains_key(&old.id) || leaving.is_some_and(|it| it.services.contains(&old.id));
        found.refusals.extend(
            left_database(old, &added, is_pruned && intent.rollback.is_none(), before).filter(|_| was_in_file(old)),
        );
        if was_in_file(old) && !(intent.rollback.is_some() && before.deploy_has_failed(stack)) {
            let kept = Vec::from_iter(after.services_of_stack(stack).filter(|it| is_in_file(it)));
            found.refusals.extend(left_storage(stack, old, &added, &kept, before, intent));
        }
        let is_mounted = |source: &str| {
            let wanted = after.services_of_stack(stack).filter(|it| is_in_file(it));
            wanted.flat_map(|it| it.spec.mounts()).any(|mount| mount.claimed_source() == Some(source))
        };
        let left = after.claims_of_service(name).filter(|it| it.counts_for(&old.spec) && !is_mounted(&it.source));
        let left = left.filter_map(|claim| Some(claim.data.as_ref()?.storage.described()));
        // Below the level at which slots claim them, only the hosts know of volumes without a name.
        let unclaimed = unnamed::volumes(old, before).map(|volume| format!("volume {volume}"));
        let left = BTreeSet::from_iter(left.chain(unclaimed));
        if was_in_file(old) && !left.is_empty() {
            let left = Vec::from_iter(left).join(" and ");
            found.warnings.push(format!(
                "the file no longer has {name}, and no new service gets its {left}; 'shoal stack rollback {stack}' undoes \
                 this deploy"
            ));
        }
    }
}

/// Refuses a new service that has the image of a dropped one, and would start without its database in a volume without a name.
/// The managers do not know the `VOLUME`s of a new image, so any new service may be the successor of a pruned database server.
fn left_database(old: &Service, added: &[&Service], is_pruned: bool, before: &State) -> Option<Invalid> {
    let name = &old.spec.name;
    let mut claims = before.claims_of_service(name).filter(|it| it.data.is_some() && it.counts_for(&old.spec));
    let claim = claims.find(|claim| claim.last_use.as_ref().is_some_and(|it| it.holds.is_database()))?;
    let (at, data) = (TaskPath::of_source(&claim.source)?, claim.data.as_ref()?);
    let path = at.path();
    // The refusal for a member that moves says more.
    let member = old.spec.member_at(&at);
    let is_meant = |new: &&Service| {
        (new.renamed_from.contains(&old.id) && path_after_rename(&at, &old.spec, &new.spec).is_some())
            || member.as_ref().is_some_and(|it| new.spec.has_member(it))
            || GIVES_UP.items(&new.spec.labels).any(|it| it == path)
            || new.spec.mounts().any(|it| name_of(it) == Some(data.storage.as_str()))
    };
    let is_server = is_pruned && claim.last_use.as_ref().is_some_and(|it| it.holds == Holds::Database);
    let has_new_program = |new: &&&Service| new.spec.members().any(|(name, _)| !old.spec.has_member(&name));
    let is_unrelated = |new: &Service| new.renamed_from.is_empty() || new.renamed_from.contains(&old.id);
    let mut new = added.iter().filter(has_new_program);
    let any = new.clone().find(|new| is_server && new.spec.job.is_none() && is_unrelated(new));
    let new = new.find(|new| is_counterpart(new, old)).or(any).filter(|_| !added.iter().any(is_meant))?;
    let keep = storage::how_to_keep(claim, data)?;
    let why = format!(
        "it would start without the database that {name} has at {path}. To rename that service, deploy with --prune, and \
         change nothing else in it. {keep}. To go on without that data, add 'x-shoal-gives-up: [{path}]' to the new service"
    );
    Some(Invalid::because("service", &new.spec.name, why))
}

/// Refuses a new service that has the image of a dropped one, and would start without its named volume or its directory. That
/// is one with a database, or one in whose place the new service mounts another. If both hold, its image does not matter. `kept` are the services of the file.
fn left_storage(
    stack: &Name,
    old: &Service,
    added: &[&Service],
    kept: &[&Service],
    before: &State,
    intent: &Intent,
) -> Option<Invalid> {
    // A rename is judged like any other change of a service.
    if added.iter().any(|new| new.renamed_from.contains(&old.id)) {
        return None;
    }
    let name = &old.spec.name;
    let (new, lost) = added.iter().find_map(|new| {
        let lost = BTreeSet::from_iter(before.claims_of_service(name).filter_map(|claim| {
            let (data, source) = (claim.data.as_ref()?, claim.source.as_str());
            let had = written_at(old, source)?;
            let key = source.strip_prefix(stack.as_str()).and_then(|rest| rest.strip_prefix('_')).unwrap_or(source);
            let is_settled = intent.unwritten_copies.contains(source)
                || kept.iter().any(|it| written_at(it, source).is_some())
                || added.iter().any(|it| storage::is_mounted(claim, data, &it.spec))
                || GIVES_UP.items(&new.spec.labels).any(|it| [source, key].map(Path::new).contains(&Path::new(it)));
            let is_replaced = new.spec.mounts().any(|it| it.target == had.target && it.claimed_source().is_some());
            let holds = claim.database.as_ref().map(|it| it.holds);
            let is_left = match is_same_program(new, old) {
                true => is_replaced || holds.is_some(),
                false => is_replaced && holds == Some(Holds::Database),
            };
            (!is_settled && is_left).then_some(source)
        }));
        (!lost.is_empty()).then_some((new, lost))
    })?;
    let lost = Vec::from_iter(lost.into_iter().map(quoted)).join(", ");
    let file = if intent.rollback.is_some() { " in the earlier file, and deploy that" } else { "" };
    let why = format!(
        "it would start without the data that {name} has in {lost}. If it replaces that service, mount the same data. If both \
         shall run, deploy their files together. To go on without that data, add 'x-shoal-gives-up: [{lost}]' to the new \
         service{file}"
    );
    Some(Invalid::because("service", &new.spec.name, why))
}

/// A built image has the name of its service, so only its digest outlasts a rename.
fn is_same_program(a: &Service, b: &Service) -> bool {
    let [x, y] = [a, b].map(|it| it.spec.container.image.split_once('@').map(|(_, digest)| digest));
    a.spec.job.is_some() == b.spec.job.is_some() && (is_counterpart(a, b) || (x.is_some() && x == y))
}

fn written_at<'s>(service: &'s Service, source: &str) -> Option<&'s Mount> {
    service.spec.mounts().find(|it| !it.read_only && it.claimed_source() == Some(source))
}

fn may_hold_data(mount: &Mount) -> bool {
    mount.host_source().is_none() || mount.directory().is_some()
}

/// A pruned service runs on until the others run, unless a new one takes over from it.
fn beside(place: &str, old: &Service, new: &Service, is_added: bool) -> String {
    let can_take_over = is_added
        && written_by_both(&new.spec, &old.spec).is_some()
        && ![old, new].iter().any(|it| it.spec.mode == Mode::Global);
    let (name, prune) = (&old.spec.name, if can_take_over { "deploy with --prune, or " } else { "" });
    format!(
        "{} would write to {place} beside {name}, which the file no longer has; if it replaces that service, {prune}run \
         'shoal service rm {name}' first. If both shall run, deploy their files together",
        new.spec.name
    )
}

/// The tasks of a changed service run on until their successors are prepared.
fn handed_on(place: &str, old: &Service, new: &Service, before: &State) -> Option<String> {
    let (name, giver) = (&new.spec.name, &old.spec.name);
    before.tasks_of_service(old.id).any(|task| task.is_live() && task.node.is_some()).then(|| {
        format!(
            "{name} would write to {place} while the present tasks of {giver} still do; deploy the change of {giver} first, \
             and that of {name} afterwards, or first run 'shoal service scale {giver}=0'"
        )
    })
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
