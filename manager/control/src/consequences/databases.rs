//! A database that a host has found is not left, hidden or joined by a second server, unless the file says so. Its claim records
//! it, so this also holds while its service is stopped or removed.

use shoal_common::{
    Invalid,
    service::{ContainerSpec, Mount, ServiceSpec},
    setting::{GIVES_UP, SHARES},
    task::Slot,
    unnamed::Holds,
};
use shoal_state::{Claim, Data, Database, Service, State, path_after_rename};
use std::path::Path;

use super::{
    Intent,
    data::{quoted, undoes_failure},
    storage::{fits, has_same_repository, how_to_keep, is_labelled, is_same_place, key_of, name_of, overlaps},
};
use crate::scheduler::together::{Group, replicas};

/// A claim with a database that its service mounts, or had last when it was removed.
fn current<'s>(claim: &'s Claim, state: &State) -> Option<(&'s Data, &'s Database)> {
    let database = claim.database.as_deref()?;
    let service = state.services.named(claim.of.service.as_str());
    let is_current = service.map_or(claim.was_written != Some(false), |it| claim.counts_for(&it.spec));
    claim.data.as_ref().zip(Some(database)).filter(|_| is_current)
}

/// Refuses a change that mounts a database at another path, or other files over a part of it. `old` is the service before, also
/// under another name.
pub(super) fn hidden(old: Option<&Service>, new: &Service, before: &State, intent: &Intent) -> Option<Invalid> {
    let spec = &new.spec;
    if old.is_some_and(|old| old.spec.mounts().eq(spec.mounts()) || undoes_failure(old, spec, intent)) {
        return None;
    }
    // A program finds SQLite's file by a setting, so only a change of nothing but mounts is sure to lose it.
    let bare = |spec: &ServiceSpec| ContainerSpec { mounts: Vec::new(), ..spec.container.clone() };
    let counts = |holds: Holds| {
        holds == Holds::Database || (holds == Holds::Sqlite && old.is_some_and(|old| bare(&old.spec) == bare(spec)))
    };
    let labels = &old.filter(|_| intent.rollback.is_some()).unwrap_or(new).spec.labels;
    before.claims_of_service(&old.unwrap_or(new).spec.name).find_map(|claim| {
        let (data, database) = current(claim, before).filter(|(_, it)| counts(it.holds) && claim.counts_for(spec))?;
        let at = &path_after_rename(&database.at, &old.unwrap_or(new).spec, spec)?;
        let path = at.path();
        if GIVES_UP.items(labels).chain(intent.unmounted.iter().map(String::as_str)).any(|it| at.is_at(it)) {
            return None;
        }
        let mounts = &spec.container_of(at)?.mounts;
        let is_own = |it: &&Mount| it.claimed_source() == Some(claim.source.as_str());
        let covers = |it: &&Mount| {
            let is_known = database.mounts.iter().any(|had| Path::new(&had.target) == Path::new(&it.target));
            !it.read_only && !is_known && !at.is_at(&it.target) && Path::new(&it.target).starts_with(path)
        };
        let is_in_place = mounts.iter().filter(is_own).any(|it| at.is_at(&it.target));
        let change = match mounts.iter().filter(is_own).find(|it| !it.read_only && !is_in_place) {
            Some(moved) => format!("it would get that at {}", moved.target),
            None => format!("the new mount at {} would hide what is there", mounts.iter().find(covers)?.target),
        };
        let (key, name) = (GIVES_UP.key(), &spec.name);
        let remedy = match intent.rollback {
            Some(_) => format!("first run 'shoal service update --label-add {key}={path} {name}'"),
            None => format!("add '{key}: [{}]' to the service, or the label {key}={path}", quoted(path)),
        };
        let why = format!(
            "it has a database in {} at {path}, and may start empty, because {change}; mount it as before. If it finds its \
             files all the same, as with another PGDATA, or shall start without them, {remedy}",
            data.storage.described()
        );
        Some(Invalid::because("service", name, why))
    })
}

/// Refuses a service that is new to its stack, and seems to replace a removed one without getting its database. It has the same
/// image repository, or mounts other data at the same path.
pub(super) fn left(new: &Service, [before, after]: [&State; 2], intent: &Intent) -> Option<Invalid> {
    let (spec, stack) = (&new.spec, &new.owner.as_ref()?.stack);
    if spec.job.is_some()
        || spec.one_off_of().is_some()
        || !new.renamed_from.is_empty()
        || before.has_removed(&spec.name)
    {
        return None;
    }
    before.claims.values().find_map(|claim| {
        let (data, database) = current(claim, before).filter(|(_, it)| it.stack.as_ref() == Some(stack))?;
        let (name, at) = (claim.of.service.as_str(), &database.at);
        let is_gone = [before, after].iter().all(|it| it.services.named(name).is_none()) && !intent.omitted.contains(name);
        let takes_path = spec.mounts().any(|it| at.is_at(&it.target) && !it.read_only && it.claimed_source().is_some());
        // A backup has the image of its server, and another command.
        let is_client = spec.container.args != database.args && !takes_path && !spec.is_server();
        // Many programs use a path such as `/data`.
        let is_in_its_place = takes_path && database.holds == Holds::Database && at.path().matches('/').count() > 1;
        let replaces = is_in_its_place || (has_same_repository(&database.image, &spec.container.image) && !is_client);
        let item = if claim.is_unnamed() { at.path() } else { claim.source.as_str() };
        let key = item.strip_prefix(stack.as_str()).and_then(|rest| rest.strip_prefix('_')).unwrap_or(item);
        let names = [claim.source.as_str(), data.storage.as_str()].map(Path::new);
        let is_it = |mount: &Mount| name_of(mount).into_iter().chain(mount.host_source()).any(|it| names.contains(&Path::new(it)));
        let settles = |other: &Service| {
            other.spec.mounts().any(|it| is_it(it) && (!it.read_only || other.id == new.id))
                || GIVES_UP.items(&other.spec.labels).any(|it| [item, key].map(Path::new).contains(&Path::new(it)))
        };
        if !is_gone || !replaces || settles(new) || after.services_of_stack(stack).any(settles) {
            return None;
        }
        let keep = how_to_keep(claim, data).unwrap_or_else(|| "To keep it, mount the same data".to_owned());
        let why = format!(
            "it would start without the database that the removed service {name} has in {} on {}. {keep}, or call the service \
             as before. To go on without that data, add '{label}: [{}]' to the service, or the label {label}={item}",
            data.storage.described(),
            data.host,
            quoted(item),
            label = GIVES_UP.key()
        );
        Some(Invalid::because("service", &spec.name, why))
    })
}

/// Whether the mount leads to the database of a counterpart in another stack, whether that runs or not.
pub(super) fn is_of_other_stack(mount: &Mount, new: &Service, state: &State) -> bool {
    state.claims.values().any(|claim| {
        let Some((data, database)) = current(claim, state) else { return false };
        let Some((stack, own)) = database.stack.as_ref().zip(new.owner.as_ref()) else { return false };
        let key = claim.of.service.as_str().strip_prefix(stack.as_str());
        let is_counterpart =
            has_same_repository(&database.image, &new.spec.container.image) || (key.is_some() && key == key_of(new));
        let is_reached = |theirs: &Mount| database.at.is_at(&theirs.target) && overlaps(theirs, mount);
        *stack != own.stack
            && !claim.is_unnamed()
            && database.holds.needs_one_writer()
            && is_counterpart
            && database.mounts.iter().any(is_reached)
            && fits(new, data.node, state)
    })
}

/// Refuses a further replica that would run on the host of a slot with a database, and so on its files.
pub(super) fn second_replica(old: Option<&Service>, new: &Service, [before, after]: [&State; 2]) -> Option<Invalid> {
    let (spec, had) = (&new.spec, old.map_or(0, |it| replicas(&it.spec)));
    let (wanted, name) = (replicas(spec), &old.unwrap_or(new).spec.name);
    if wanted <= had.max(1) || spec.placement.max_replicas_per_node == 1 {
        return None;
    }
    let place = before.claims_of_service(name).find_map(|claim| {
        let (_, database) = current(claim, before).filter(|(_, it)| it.holds.needs_one_writer())?;
        let is_own = |it: &&Mount| !it.read_only && it.claimed_source() == Some(claim.source.as_str());
        let mount = spec.mounts().filter(is_own).find(|it| database.mounts.iter().any(|had| is_same_place(had, it)))?;
        let has_claim = |slot: u32| {
            let mut claims = before.claims_of_service(name);
            claims.any(|it| it.of.slot == Slot::Replica(slot) && it.source == claim.source && it.data.is_some())
        };
        let is_of_each_slot =
            ContainerSpec::is_template(&claim.source) || ContainerSpec::is_template(&mount.volume.subpath);
        name_of(mount).filter(|_| !is_of_each_slot && !is_labelled(mount, new) && !(had + 1..=wanted).all(has_claim))
    })?;
    let hosts = after.nodes.keys().filter(|node| fits(new, **node, after)).count();
    let why = format!(
        "a further replica would run on the same host, and start a second server on the database in {place}; give each replica \
         its own data with {{{{.Task.Slot}}}} in the name. If it starts no second server, give the service the label {}={place}",
        SHARES.key()
    );
    (hosts < wanted as usize || Group::of(new, after).is_some()).then(|| Invalid::because("service", &spec.name, why))
}
