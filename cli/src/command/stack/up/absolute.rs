//! Mounts with absolute paths: those that begin with `$PWD`, and those that Compose would create.

use shoal_client::state::ClaimExt as _;
use shoal_common::{
    docker_socket::DockerSocket,
    service::{ContainerSpec, Mode, Mount, MountSource},
    setting::CREATE_ONCE,
};
use shoal_compose::Stack;
use shoal_flags::service::Spec;
use std::{collections::BTreeSet, path::Path};

use super::{layout::Deployed, names::is_name_of_file};

/// A source that begins with `$PWD` counts as relative. Release 580a2f86 took it for a path of the hosts, where its data may be, so
/// what was deployed that way stays. Returns a note for each such path.
pub(super) fn keep_deployed(specs: &[Spec], stack: &mut Stack, deployed: &Deployed) -> BTreeSet<String> {
    let mut open = Vec::new();
    for spec in specs {
        let targets = &stack.project.services[spec.name.as_str()].pwd_targets;
        for mount in spec.mounts().filter(|it| targets.contains(&it.target)) {
            let had = deployed.mount_at(spec, &mount.target);
            if let Some(path) = bound(mount).filter(|_| had.is_none_or(|had| bound(had).is_some())) {
                open.push((spec, mount, path, had.is_some() || is_claimed(spec, path, deployed)));
            }
        }
    }
    let mut notes = BTreeSet::new();
    for (spec, mount, path, _) in &open {
        if open.iter().any(|(_, _, other, stays)| *stays && (other.starts_with(path) || path.starts_with(other)))
            && let Some(service) = stack.project.services.get_mut(spec.name.as_str())
        {
            service.value.local_targets.retain(|target| *target != mount.target);
            notes.insert(format!(
                "{} stays a path of the hosts, as it was deployed; to take it from this machine, write . for $PWD",
                path.display()
            ));
        }
    }
    notes
}

fn bound(mount: &Mount) -> Option<&Path> {
    if let MountSource::Bind(path) = &mount.source { Some(Path::new(path)) } else { None }
}

/// Claims outlast services. One from another checkout has only the end of the path in common.
fn is_claimed(spec: &Spec, path: &Path, deployed: &Deployed) -> bool {
    deployed.claims.iter().any(|claim| {
        let claimed = Path::new(&claim.volume);
        let is_own = claim.service() == spec.name.as_str();
        claimed == path || (is_own && claimed.is_absolute() && claimed.file_name() == path.file_name())
    })
}

/// Lets mounts in the short form create their directories, unless the name is that of a file to read. A mount that is deployed without that stays so, because its
/// service would restart. A global service runs on the hosts that have the path.
pub(super) fn create_missing(specs: &mut [Spec], stack: &Stack, deployed: &Deployed) {
    for spec in specs.iter_mut().filter(|spec| spec.mode != Mode::Global) {
        let (service, before) = (&stack.project.services[spec.name.as_str()], deployed.service(spec));
        let mut paths = Vec::new();
        for mount in spec.container.mounts.iter_mut().filter(|it| service.created_targets.contains(&it.target)) {
            let MountSource::Bind(path) = &mount.source else { continue };
            let had = before.and_then(|it| it.mounts().find(|it| it.source == mount.source));
            let is_special = DockerSocket::is_at(path) || ContainerSpec::is_template(path);
            let is_file = mount.read_only && is_name_of_file(Path::new(path));
            if !is_file && !is_special && had.is_none_or(|had| had.bind.create_source) {
                mount.bind.create_source = true;
                paths.push(path.clone());
            }
        }
        CREATE_ONCE.set(&mut spec.labels, &paths);
    }
}
