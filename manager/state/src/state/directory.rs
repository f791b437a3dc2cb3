//! What hosts have at the paths that services mount.

use shoal_common::{
    NodeId,
    assignment::MountedPaths,
    directory::{DataKind, HostPath},
    service::{Backing, Mount, MountSource},
};

use super::{Service, State};

impl State {
    /// What the node has at the path of this mount. `None` if its host has not checked that yet.
    pub fn host_path(&self, node: NodeId, mount: &Mount) -> Option<HostPath> {
        let found = *self.paths.get(&node)?.get(mount.checked_path()?)?;
        Some(HostPath { kind: mount.bind.data.unwrap_or(found.kind), ..found })
    }

    /// Whether a task on this node writes through this mount to storage that other hosts may reach. A path that the
    /// host has not checked counts as such.
    pub fn writes_shared(&self, node: NodeId, mount: &Mount) -> bool {
        if mount.host_source().is_some() {
            let kind = mount.bind.data.or_else(|| Some(self.host_path(node, mount)?.kind));
            return mount.directory().is_some() && kind.is_none_or(|kind| kind == DataKind::Shared);
        }
        let existing = match &mount.source {
            MountSource::Volume(name) => self.volumes.get(&node).and_then(|volumes| volumes.get(name)?.as_ref()),
            MountSource::Template(_) => None,
            MountSource::Bind(_) | MountSource::Tmpfs | MountSource::Anonymous(_) | MountSource::Sent(_) => {
                return false;
            }
        };
        !mount.read_only && existing.or(mount.volume.backing.as_ref()).is_some_and(Backing::may_be_shared)
    }
}

impl Service {
    /// The paths that hosts check for the versions of this service.
    pub(crate) fn mounted_paths(&self) -> MountedPaths {
        let mounts = self.specs().flat_map(|spec| spec.mounts());
        MountedPaths(mounts.filter_map(Mount::checked_path).map(str::to_owned).collect())
    }
}
