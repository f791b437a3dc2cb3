//! Opens a socket of the daemon to the members of `socket-group`.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt as _, chown},
    path::Path,
};

use crate::config::group::Group;

pub(crate) fn admit(group: Option<&Group>, socket: &Path) {
    share(group, socket, 0o660);
}

/// Lets the group reach the sockets in the run directory. Call it after the agent's start, which resets the permissions.
pub(crate) fn let_through(group: Option<&Group>, run_dir: &Path) {
    share(group, run_dir, 0o710);
}

/// Gives the group access to a path. If that fails, only root has access, and the daemon runs on: a missing group must
/// not take a host down.
fn share(group: Option<&Group>, path: &Path, mode: u32) {
    let Some(group) = group else { return };
    // The owner changes before the mode, so that the file's previous group never gets access.
    let owned = group.id().and_then(|id| chown(path, None, Some(id.as_raw())));
    if let Err(error) = owned.and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode))) {
        tracing::warn!(%error, %group, path = %path.display(), "socket-group: only root has access");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt as _;

    #[test]
    fn only_a_group_that_exists_gets_access() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mode = || file.path().metadata().unwrap().mode() & 0o777;
        admit(None, file.path());
        admit(Some(&"no-such-group".parse().unwrap()), file.path());
        assert_eq!(mode(), 0o600);
        admit(Some(&Group::Id(nix::unistd::getegid())), file.path());
        assert_eq!(mode(), 0o660);
    }
}
