//! Refuses a service that would start on the files of its counterpart in another stack, as staging would on those of production,
//! or on those of a database that runs.

use shoal_common::{
    Invalid, NodeId, Reference, label,
    service::{Mount, MountSource},
    setting::{ONE_OFF, SHARES},
    unnamed::Holds,
};
use shoal_state::{Service, State, Task};
use std::{collections::BTreeSet, path::Path};

use super::storage::{gained, is_running, is_same_place, name_of, rests, written_by};
use crate::meets_constraints;

/// Only what the service begins to write to is judged. `old` is that service before, also under another name.
pub(super) fn second_writer(old: Option<&Service>, new: &Service, before: &State) -> Option<Invalid> {
    let own = &new.owner.as_ref().filter(|_| new.spec.one_off_of().is_none())?.stack;
    for mount in gained(old.map(|it| &it.spec), &new.spec).into_iter().filter(|it| !is_meant(it, new, before)) {
        for other in before.services.values().filter(|it| it.spec.one_off_of().is_none()) {
            let Some(stack) = other.owner.as_ref().map(|it| &it.stack).filter(|it| *it != own) else { continue };
            let Some(theirs) = written_by(other, mount, before) else { continue };
            if is_counterpart(new, other) && is_running(other, before) && may_meet(new, other, theirs, before) {
                let (place, remedy) = remedy(mount);
                let why =
                    format!("it would write to {place} beside {} of the stack {stack}; {remedy}", other.spec.name);
                return Some(Invalid::because("service", &new.spec.name, why));
            }
        }
    }
    None
}

/// No `external` lets a counterpart start on a database. Within a stack, a file says which services share one. Without a file, as
/// under Docker's API, a service that mounts the database at the same path counts as the old one under a new name.
pub(super) fn beside_database(
    old: Option<&Service>,
    new: &Service,
    before: &State,
    is_of_file: &dyn Fn(&Service) -> bool,
) -> Option<Invalid> {
    let is_other = |task: &Task| {
        !task.status.state.is_terminal()
            && task.service_name != new.spec.name
            && !new.replaces.contains(&task.service)
            && !ONE_OFF.is_set(&task.spec.container.labels)
    };
    let refusal = |mount: &Mount, task: &Task| {
        let databases = task.mounts.iter().filter(|it| it.holds.is_some_and(Holds::needs_one_writer));
        let theirs = databases.filter_map(|it| task.asked_at(&it.at)).find(|it| is_same_place(it, mount))?;
        task.node.filter(|node| reaches(new, *node, theirs, before))?;
        let (name, place, other) = (&task.service_name, name_of(mount)?, before.services.get(&task.service));
        let is_shared = is_labelled(mount, new) || other.is_some_and(|other| is_labelled(theirs, other));
        let looks_renamed = Path::new(&mount.target) == Path::new(&theirs.target) && !is_shared;
        let stacks = new.owner.as_ref().zip(other.and_then(|it| it.owner.as_ref()));
        let remedy = match (other, stacks.map(|(own, theirs)| own.stack == theirs.stack)) {
            (None, _) => looks_renamed.then(|| "repeat the command when that has stopped".to_owned()),
            (Some(other), Some(false)) => is_counterpart(new, other)
                .then(|| "give each stack its own name or path, or mount it read-only".to_owned()),
            (Some(other), Some(true)) if is_of_file(other) => None,
            (Some(_), _) => looks_renamed.then(|| {
                format!(
                    "if it replaces that service, run 'shoal service rm {name}' first. If it starts no second server, mount it \
                     read-only, or give the service the label {}={place}",
                    SHARES.key()
                )
            }),
        }?;
        let why = format!("it would write to {place}, where {name} runs a database; {remedy}");
        Some(Invalid::because("service", &new.spec.name, why))
    };
    let mut mounts = gained(old.map(|it| &it.spec), &new.spec).into_iter().filter(|_| new.spec.one_off_of().is_none());
    mounts.find_map(|mount| before.tasks.values().filter(|task| is_other(task)).find_map(|task| refusal(mount, task)))
}

/// Refuses the start of a service beside what looks like itself under another name, if the file has only one of the two. This
/// also holds before a host has searched the data, as when both are started at once.
pub(super) fn beside_twin(new: &Service, before: &State, is_in_file: &dyn Fn(&Service) -> bool) -> Option<Invalid> {
    let is_twin = |other: &&Service| {
        let (a, b) = (&new.spec.container, &other.spec.container);
        is_in_file(new) != is_in_file(other)
            && is_counterpart(new, other)
            && (&a.entrypoint, &a.args) == (&b.entrypoint, &b.args)
            && other.spec.one_off_of().is_none()
            && !rests(&other.spec)
            && is_running(other, before)
    };
    let mut twins = before.services_of_stack(&new.owner.as_ref()?.stack).filter(is_twin);
    let (other, place) = twins.find_map(|other| {
        let is_taken = |mount: &&Mount| {
            let theirs = written_by(other, mount, before).filter(|it| !is_labelled(it, other));
            !is_labelled(mount, new) && theirs.is_some_and(|it| may_meet(new, other, it, before))
        };
        Some((other, name_of(gained(None, &new.spec).into_iter().find(is_taken)?)?))
    })?;
    let (name, left_over) = (&other.spec.name, if is_in_file(new) { &other.spec.name } else { &new.spec.name });
    let why = format!(
        "it would write to {place} beside {name}, and the file no longer has {left_over}; run 'shoal service rm {left_over}'. \
         If both shall run, give the service the label {}={place}",
        SHARES.key()
    );
    Some(Invalid::because("service", &new.spec.name, why))
}

/// Whether the last deploy of its stack has the service.
pub(super) fn is_recorded(service: &Service, state: &State) -> bool {
    let deploys = service.owner.as_ref().and_then(|it| state.deploys.get(&it.stack));
    deploys.is_some_and(|it| it.present.spec.services.iter().any(|it| it.spec.name == service.spec.name))
}

fn is_labelled(mount: &Mount, service: &Service) -> bool {
    SHARES.items(&service.spec.labels).any(|it| name_of(mount).map(Path::new) == Some(Path::new(it)))
}

/// Whether the file says that others have this data too, or the service has had it before it was removed. Clients give the label
/// of the stack to each volume that is not external.
fn is_meant(mount: &Mount, service: &Service, state: &State) -> bool {
    let is_external = !matches!(mount.source, MountSource::Bind(_)) && !mount.volume.labels.contains_key(label::STACK);
    let is_it = |name: &str| name_of(mount).map(Path::new) == Some(Path::new(name));
    is_external
        || mount.bind.data.is_some()
        || is_labelled(mount, service)
        || state.claims_of_service(&service.spec.name).any(|claim| claim.data.is_some() && is_it(&claim.source))
}

/// Whether both have the same image repository, or the same key in their files.
pub(super) fn is_counterpart(a: &Service, b: &Service) -> bool {
    let [a, b] = [a, b].map(|Service { spec, owner, .. }| {
        let image = spec.container.image.parse::<Reference>().ok();
        let key = owner.as_ref().and_then(|it| spec.name.as_str().strip_prefix(it.stack.as_str()));
        (image.map(|it| (it.host().to_owned(), it.repository().to_owned())), key)
    });
    (a.0.is_some() && a.0 == b.0) || (a.1.is_some() && a.1 == b.1)
}

/// Whether a task of `new` could reach the files that `other` has behind its mount.
fn may_meet(new: &Service, other: &Service, theirs: &Mount, state: &State) -> bool {
    let claims = state.claims_of_service(&other.spec.name).filter(|it| theirs.claimed_source() == Some(&it.source));
    let tasks = state.tasks_of_service(other.id).filter(|task| task.is_live()).filter_map(|task| task.node);
    let mut hosts = BTreeSet::from_iter(claims.filter_map(|it| Some(it.data.as_ref()?.node)).chain(tasks));
    if hosts.is_empty() {
        hosts.extend(state.nodes.keys().filter(|node| fits(other, **node, state)));
    }
    hosts.into_iter().any(|node| reaches(new, node, theirs, state))
}

/// Whether a task of the service could reach what this node has behind the mount.
fn reaches(service: &Service, node: NodeId, theirs: &Mount, state: &State) -> bool {
    let is_checked = theirs.host_source().is_none() || state.host_path(node, theirs).is_some();
    fits(service, node, state) || (is_checked && state.writes_shared(node, theirs))
}

fn fits(service: &Service, node: NodeId, state: &State) -> bool {
    state.nodes.get(&node).is_some_and(|it| !it.left && meets_constraints(it, &service.spec.placement))
}

fn remedy(mount: &Mount) -> (String, String) {
    let name = name_of(mount).unwrap_or_default();
    let (place, own, key) = match (&mount.source, &mount.volume.backing) {
        (MountSource::Bind(_), _) => ("directory", "path", "add 'bind: {x-shoal-data: local}' to its mount"),
        (_, Some(_)) => ("volume", "name and device", "give the volume 'external: true'"),
        (_, None) => ("volume", "name", "give the volume 'external: true'"),
    };
    let remedy = format!(
        "give each stack its own {own}, for example with a variable. If both shall have the same files, {key}, or give the \
         service the label {}={name}",
        SHARES.key()
    );
    (format!("{place} {name}"), remedy)
}
