//! The data on hosts that a service's snapshots leave out, although its user has not said that they may.

use shoal_common::{
    directory::DataKind,
    service::{Mount, ServiceSpec},
    setting::NO_SNAPSHOTS,
};
use shoal_state::{Service, State};
use std::{collections::BTreeSet, path::Path};

/// Files that many services mount without `ro`.
const TIME_ZONE: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// The directories and volumes that have such data.
pub(crate) fn left_out<'s>(state: &State, spec: &'s ServiceSpec) -> BTreeSet<&'s str> {
    let is_labelled = |source: &&str| NO_SNAPSHOTS.items(&spec.labels).any(|it| Path::new(it) == Path::new(source));
    let written = spec.mounts().filter(|it| !it.read_only && !it.volume.anywhere && it.bind.data.is_none());
    let sources = written.filter_map(|mount| match mount.host_source() {
        Some(_) => directory(state, mount),
        None => mount.kept_source().filter(|_| has_own_file_system(state, spec, mount)),
    });
    sources.filter(|it| !is_labelled(it)).collect()
}

/// Names that data, and the remedies. `None` if there is none.
pub fn gap(state: &State, spec: &ServiceSpec) -> Option<String> {
    let sources = left_out(state, spec);
    if sources.is_empty() {
        return None;
    }
    let all = Vec::from_iter(sources.iter().copied()).join(", ");
    let labelled = Vec::from_iter(NO_SNAPSHOTS.items(&spec.labels).chain(sources)).join(",");
    Some(format!(
        "the snapshots of {} leave out {all}, because they include only plain volumes. Keep that data in a named volume, or \
         mount it read-only. If it needs no snapshots, give the service the label {}={labelled}",
        spec.name,
        NO_SNAPSHOTS.key()
    ))
}

/// Says that the schedule of a running service has no volume to save. Files often give one schedule to all of their services,
/// so it is enough that one of them has a volume.
pub fn lacks_volume(state: &State, service: &Service) -> Option<String> {
    let has_volume = |it: &Service| {
        it.spec.mounts().any(|mount| mount.snapshot_source().is_some())
            || !state.snapshot_slots(it).is_empty()
            || !state.unwritten(it).is_empty()
    };
    let of_stack = service.owner.iter().flat_map(|owner| state.services_of_stack(&owner.stack));
    let mut alike = of_stack.filter(|it| it.spec.snapshots == service.spec.snapshots).chain([service]);
    let runs = service.spec.one_off_of().is_none() && state.tasks_of_service(service.id).any(|task| task.is_serving());
    (runs && !alike.any(has_volume)).then(|| {
        format!(
            "{} has a schedule of snapshots, and no volume that they include. Keep its data in a named volume, or write \
             'x-shoal-snapshots: {{every: 0}}'",
            service.spec.name
        )
    })
}

/// Hosts check a path only once a service mounts it. Until then it counts as a directory, unless its name says otherwise.
fn directory<'m>(state: &State, mount: &'m Mount) -> Option<&'m str> {
    let path = mount.directory()?;
    let is_file = TIME_ZONE.contains(&path) || Path::new(path).extension().is_some_and(|it| it == "sock");
    let found =
        Vec::from_iter(state.paths.keys().filter_map(|node| state.host_path(*node, mount)).filter(|it| it.exists));
    (!is_file && (found.is_empty() || found.iter().any(|it| it.kind != DataKind::None))).then_some(path)
}

/// A spec does not show the options of an external volume, but the host that has it reports them.
fn has_own_file_system(state: &State, spec: &ServiceSpec, mount: &Mount) -> bool {
    let claims = state.claims_of_service(&spec.name).filter(|it| Some(it.source.as_str()) == mount.kept_source());
    let mut backings = claims.filter_map(|claim| {
        let data = claim.data.as_ref()?;
        state.volumes.get(&data.node)?.get(data.storage.volume()?)?.as_ref()
    });
    mount.volume.backing.is_some() || backings.next().is_some()
}
