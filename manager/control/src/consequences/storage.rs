//! Whether two services write to the same files.

use shoal_common::{
    NodeId, Reference,
    directory::DataKind,
    service::{Mode, Mount, MountSource, RestartCondition, ServiceSpec},
    setting::SHARES,
    task::TaskState,
    unnamed::TaskPath,
};
use shoal_state::{Claim, Data, Service, State};
use std::path::Path;

use crate::meets_constraints;

/// The name of the volume or the path of the host, as the spec has it.
pub(super) fn name_of(mount: &Mount) -> Option<&str> {
    match &mount.source {
        MountSource::Volume(name) => Some(name.as_str()),
        MountSource::Template(name) | MountSource::Bind(name) => Some(name),
        MountSource::Tmpfs | MountSource::Anonymous(_) | MountSource::Sent(_) => None,
    }
}

/// Whether the service has tasks, or will get some without a further command.
pub(super) fn is_running(service: &Service, state: &State) -> bool {
    let (spec, tasks) = (&service.spec, || state.tasks_of_service(service.id));
    let may_be_done = spec.job.is_some() || spec.restart.condition != RestartCondition::Any;
    let has_ended = |state: TaskState| state == TaskState::Complete || (spec.job.is_some() && state.is_terminal());
    let is_done = may_be_done
        && !service.is_scheduled()
        && !tasks().any(|task| task.is_live())
        && (service.has_completed_before()
            || tasks().max_by_key(|task| task.id).is_some_and(|it| has_ended(it.status.state)));
    spec.mode != Mode::Replicated { replicas: 0 } && !is_done
}

/// Whether the service is stopped, or scaled to 0.
pub(super) fn rests(spec: &ServiceSpec) -> bool {
    spec.mode == (Mode::Replicated { replicas: 0 }) || spec.is_stopped()
}

/// The writable mounts of `new` whose files `old` does not write to.
pub(super) fn gained<'s>(old: Option<&ServiceSpec>, new: &'s ServiceSpec) -> Vec<&'s Mount> {
    let is_new = |mount: &&Mount| !old.into_iter().flat_map(written).any(|had| is_same_place(had, mount));
    written(new).filter(is_new).collect()
}

/// The mount through which the service keeps data where `mount` leads too. A socket or a file such as `/etc/localtime` is no data.
pub(super) fn written_by<'s>(service: &'s Service, mount: &Mount, state: &State) -> Option<&'s Mount> {
    let holds_data = |own: &&Mount| {
        let mut found =
            state.paths.keys().filter_map(|node| state.host_path(*node, own)).filter(|it| it.exists).peekable();
        own.host_source().is_none()
            || (own.directory().is_some_and(|path| Path::new(path).extension().is_none_or(|it| it != "sock"))
                && (found.peek().is_none() || found.any(|it| it.kind != DataKind::None)))
    };
    written(&service.spec).filter(|own| is_same_place(own, mount)).find(holds_data)
}

/// A template with the name of a service or a task gives each service other files.
fn written(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let is_own = |name: &str| [".Service.", ".Task.Name", ".Task.ID"].iter().any(|it| name.contains(it));
    spec.mounts().filter(move |mount| !mount.read_only && name_of(mount).is_some_and(|name| !is_own(name)))
}

/// Whether both are the same place, or one is a directory inside the other.
pub(super) fn overlaps(a: &Mount, b: &Mount) -> bool {
    let paths = a.host_source().map(Path::new).zip(b.host_source().map(Path::new));
    is_same_place(a, b) || paths.is_some_and(|(x, y)| x != y && (x.starts_with(y) || y.starts_with(x)))
}

/// Whether a slot of the service has claimed the data behind this mount, also before the service was removed.
pub(super) fn is_claimed(mount: &Mount, service: &Service, state: &State) -> bool {
    let is_it = |name: &str| name_of(mount).map(Path::new) == Some(Path::new(name));
    state.claims_of_service(&service.spec.name).any(|claim| claim.data.is_some() && is_it(&claim.source))
}

/// Volumes with different names may stand for one path, disk or share.
pub(super) fn is_same_place(a: &Mount, b: &Mount) -> bool {
    let (x, y) = (Path::new(&a.volume.subpath), Path::new(&b.volume.subpath));
    let has_same_root = a.source == b.source
        || a.host_source().is_some_and(|path| b.host_source().map(Path::new) == Some(Path::new(path)))
        || (a.volume.backing == b.volume.backing && a.volume.backing.as_ref().is_some_and(|it| it.kind != "tmpfs"));
    has_same_root && (x.starts_with(y) || y.starts_with(x))
}

pub(super) fn is_labelled(mount: &Mount, service: &Service) -> bool {
    SHARES.items(&service.spec.labels).any(|it| name_of(mount).map(Path::new) == Some(Path::new(it)))
}

/// What its name has behind that of its stack.
pub(super) fn key_of(service: &Service) -> Option<&str> {
    service.spec.name.as_str().strip_prefix(service.owner.as_ref()?.stack.as_str())
}

pub(super) fn has_same_repository(a: &str, b: &str) -> bool {
    let [a, b] = [a, b]
        .map(|image| image.parse::<Reference>().ok().map(|it| (it.host().to_owned(), it.repository().to_owned())));
    a.is_some() && a == b
}

pub(super) fn fits(service: &Service, node: NodeId, state: &State) -> bool {
    state.nodes.get(&node).is_some_and(|it| !it.left && meets_constraints(it, &service.spec.placement))
}

/// Whether the spec still has the data, perhaps under another spelling, read-only or without a claim.
pub(super) fn is_mounted(claim: &Claim, data: &Data, spec: &ServiceSpec) -> bool {
    let is_it = |name: &str| {
        Path::new(name) == Path::new(&claim.source)
            || (data.storage.volume().is_some() && name == data.storage.as_str())
    };
    claim.counts_for(spec) || spec.mounts().any(|it| name_of(it).into_iter().chain(it.host_source()).any(is_it))
}

/// Says how a mount gets a volume that had no name.
pub(super) fn how_to_keep(claim: &Claim, data: &Data) -> Option<String> {
    let (path, volume) = (TaskPath::path_of_source(&claim.source)?, data.storage.volume()?);
    Some(format!(
        "To keep the data, mount a volume at {path} that the file defines as '{{external: true, name: {volume}}}'"
    ))
}
