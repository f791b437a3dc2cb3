//! The data on hosts that a service's snapshots leave out, although its user has not said that they may.

use shoal_common::{
    directory::DataKind,
    service::{Mount, ServiceSpec},
    setting::NO_SNAPSHOTS,
};
use shoal_state::State;
use std::{collections::BTreeSet, path::Path};

/// Files that many services mount without `ro`.
const TIME_ZONE: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// Names that data, and the remedies. `None` if there is none.
pub fn gap(state: &State, spec: &ServiceSpec) -> Option<String> {
    let is_labelled = |source: &&str| NO_SNAPSHOTS.items(&spec.labels).any(|it| Path::new(it) == Path::new(source));
    let written = spec.mounts().filter(|it| !it.read_only && !it.volume.anywhere && it.bind.data.is_none());
    let sources = written.filter_map(|mount| match mount.host_source() {
        Some(_) => directory(state, mount),
        None => mount.kept_source().filter(|_| has_own_file_system(state, spec, mount)),
    });
    let sources = BTreeSet::from_iter(sources.filter(|it| !is_labelled(it)));
    if sources.is_empty() {
        return None;
    }
    let all = Vec::from_iter(sources.iter().copied()).join(", ");
    let labelled = Vec::from_iter(NO_SNAPSHOTS.items(&spec.labels).chain(sources)).join(",");
    Some(format!(
        "the snapshots of {} leave out {all}, because they include only plain volumes. Keep that data in a named volume, or \
         mount it read-only. If it needs no snapshots, add 'bind: {{x-shoal-data: local}}' or 'bind-data=local' to a bind \
         mount ('shared' for a network share, 'none' for a single file), or give the service the label {}={labelled}",
        spec.name,
        NO_SNAPSHOTS.key()
    ))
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
