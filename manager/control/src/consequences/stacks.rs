//! Refuses a service that would start on the files of its counterpart in another stack, as staging would on those of production,
//! or on those of a database that runs.

use shoal_common::{
    Invalid, NodeId, label,
    service::{Mount, MountSource},
    setting::{ONE_OFF, SHARES},
    unnamed::Holds,
};
use shoal_state::{Service, State, Task};
use std::{collections::BTreeSet, path::Path};

use super::{
    databases,
    storage::{
        fits, gained, has_same_repository, is_claimed, is_labelled, is_running, is_same_place, key_of, name_of,
        overlaps, rests, written_by,
    },
};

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
        // The names of a removed stack are not redacted, so the message has none.
        let other = match databases::is_of_other_stack(mount, new, before) {
            true => Some(", where another stack keeps a database".to_owned()),
            false => standalone_twin(mount, new, before).map(|name| format!(" beside the container {name}")),
        };
        if let Some(other) = other {
            let (place, remedy) = remedy(mount);
            let why = format!("it would write to {place}{other}; {remedy}");
            return Some(Invalid::because("service", &new.spec.name, why));
        }
    }
    None
}

/// A standalone container that runs the same image repository on these files. Hosts do not search the data of such a container.
fn standalone_twin<'s>(mount: &Mount, new: &Service, state: &'s State) -> Option<&'s str> {
    let twin = state.containers.values().find(|other| {
        let is_taken = |theirs: &Mount| {
            theirs.claimed_source().is_some()
                && !theirs.read_only
                && is_same_place(theirs, mount)
                && written_by(new, mount, state).is_some()
                && reaches(new, other.node, theirs, state)
        };
        other.is_serving()
            && has_same_repository(&other.spec.container.image, &new.spec.container.image)
            && other.spec.container.mounts.iter().any(is_taken)
    })?;
    Some(twin.spec.name.as_str())
}

/// No `external` lets a counterpart start on a database. Within a stack, a file says which services share one. Without a file, as
/// under Docker's API, a service that mounts the database at the same path counts as the old one under a new name. A host
/// finds a database in each task that mounts it, also in a backup's, so a service may return to the data that it has claimed.
pub(super) fn beside_database(
    old: Option<&Service>,
    new: &Service,
    before: &State,
    is_of_file: &dyn Fn(&Service) -> bool,
    is_in_file: &dyn Fn(&Service) -> bool,
) -> Option<Invalid> {
    let is_other = |task: &Task| {
        !task.status.state.is_terminal()
            && task.service_name != new.spec.name
            && !new.replaces.contains(&task.service)
            && !ONE_OFF.is_set(&task.spec.container.labels)
    };
    let refusal = |mount: &Mount, task: &Task| {
        let databases = task.mounts.iter().filter(|it| it.holds.is_some_and(Holds::needs_one_writer));
        let theirs = databases.filter_map(|it| task.asked_at(&it.at)).find(|it| overlaps(it, mount))?;
        let node = task.node.filter(|node| reaches(new, *node, theirs, before))?;
        let (name, place, other) = (&task.service_name, name_of(mount)?, before.services.get(&task.service));
        let is_shared = is_labelled(mount, new) || other.is_some_and(|other| is_labelled(theirs, other));
        let is_same = is_same_place(theirs, mount);
        let looks_renamed = is_same && Path::new(&mount.target) == Path::new(&theirs.target) && !is_shared;
        let is_successor = |other: &Service| {
            let is_of_stack = new.owner.as_ref().map(|it| &it.stack) == other.owner.as_ref().map(|it| &it.stack);
            is_counterpart(new, other) || (is_of_stack && is_in_file(other) && !is_in_file(new))
        };
        let stacks = new.owner.as_ref().zip(other.and_then(|it| it.owner.as_ref()));
        let remedy = match (other, stacks.map(|(own, theirs)| own.stack == theirs.stack)) {
            // On one host, a new task waits for the containers that are ending. On a share, that takes `replaces`.
            (None, _) => (looks_renamed && before.writes_shared(node, theirs))
                .then(|| "repeat the command when that has stopped".to_owned()),
            (Some(other), Some(false)) if !is_same => (is_counterpart(new, other) && !is_shared).then(|| {
                format!("give each stack its own path. If it starts no second server, give the service the label {}={place}", SHARES.key())
            }),
            (Some(other), Some(false)) => is_counterpart(new, other)
                .then(|| "give each stack its own name or path, or mount it read-only".to_owned()),
            (Some(other), Some(true)) if is_of_file(other) => None,
            (Some(other), _) if is_claimed(mount, new, before) && !is_successor(other) => None,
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

/// Whether the file says that others have this data too, or the service has had it before it was removed. Clients give the label
/// of the stack to each volume that is not external.
fn is_meant(mount: &Mount, service: &Service, state: &State) -> bool {
    let is_external = !matches!(mount.source, MountSource::Bind(_)) && !mount.volume.labels.contains_key(label::STACK);
    is_external || mount.bind.data.is_some() || is_labelled(mount, service) || is_claimed(mount, service, state)
}

/// Whether both have the same image repository, or the same key in their files.
pub(super) fn is_counterpart(a: &Service, b: &Service) -> bool {
    has_same_repository(&a.spec.container.image, &b.spec.container.image)
        || (key_of(a).is_some() && key_of(a) == key_of(b))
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

fn remedy(mount: &Mount) -> (String, String) {
    let name = name_of(mount).unwrap_or_default();
    let (place, own, key) = match (&mount.source, &mount.volume.backing) {
        (MountSource::Bind(_), _) => ("directory", "path", "add 'bind: {x-shoal-data: local}' to its mount"),
        (_, Some(_)) => ("volume", "name and device", "give the volume 'external: true'"),
        (_, None) => ("volume", "name", "give the volume 'external: true'"),
    };
    let remedy = format!(
        "give each stack its own {own}, for example with a variable. If it shall take those files over or share them, {key}, \
         or give the service the label {}={name}",
        SHARES.key()
    );
    (format!("{place} {name}"), remedy)
}
