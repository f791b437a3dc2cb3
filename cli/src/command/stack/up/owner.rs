//! Under Compose, the user creates `./state` for a service with `user:`, and gives it to that user. The volume that stands for
//! the path has to be as writable.

use shoal_common::setting::CREATE_SUBPATH;
use shoal_compose::Stack;
use shoal_flags::service::Spec;

use super::layout::{Deployed, is_same};

/// Labels such mounts, so that their host gives a new volume to the container's user. A mount that is deployed without the label
/// stays so, because its service would restart.
pub(super) fn label(specs: &mut [Spec], stack: &Stack, deployed: &Deployed) {
    for spec in specs.iter_mut().filter(|spec| spec.container.user.is_some()) {
        let (service, before) = (&stack.project.services[spec.name.as_str()], deployed.service(spec));
        let of_paths = spec.container.mounts.iter_mut().filter(|it| service.local_targets.contains(&it.target));
        for mount in of_paths.filter(|mount| mount.kept_source().is_some() && !mount.read_only) {
            let had = before.and_then(|before| before.mounts().find(|it| is_same(it, mount)));
            if had.is_none_or(|had| CREATE_SUBPATH.is_on(&had.volume.labels)) {
                CREATE_SUBPATH.turn_on(&mut mount.volume.labels);
            }
        }
    }
}
