//! Opens a socket of the daemon to the members of `socket-group`.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{PermissionsExt as _, chown},
    path::Path,
};

use crate::config::group::Group;

/// After a failure the socket stays root's alone, and the daemon runs on: a missing group must not take a host down.
pub(crate) fn admit(group: Option<&Group>, socket: &Path) {
    if let Some(group) = group
        && let Err(error) = share(group, socket)
    {
        tracing::warn!(%error, %group, socket = %socket.display(), "socket-group: only root can open the socket");
    }
}

fn share(group: &Group, socket: &Path) -> io::Result<()> {
    // In this order, the group that the socket had before never gets access.
    chown(socket, None, Some(group.id()?.as_raw()))?;
    fs::set_permissions(socket, Permissions::from_mode(0o660))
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
