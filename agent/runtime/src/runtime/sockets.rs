//! Gives the daemon the API sockets of containers, so that it can serve them.

use shoal_common::user::Access;
use std::os::unix::net::UnixListener;

use super::{Runtime, blocking};
use crate::{ContainerState, Error, socket};

/// The socket of one run of a container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Socket {
    pub container: String,
    pub hostname: String,
    pub access: Access,
    started_at_ms: u64,
}

impl Runtime {
    /// Lists the sockets of the running containers. [`Self::changes`] announces when the list changes.
    pub fn sockets(&self) -> Vec<Socket> {
        let containers = self.containers();
        let sockets = containers.values().filter_map(|entry| match entry.state {
            ContainerState::Running { started_at_ms, .. } => Some(Socket {
                access: socket::access(&entry.record)?,
                container: entry.record.id.clone(),
                hostname: entry.record.hostname.clone(),
                started_at_ms,
            }),
            ContainerState::Created | ContainerState::Exited(_) => None,
        });
        sockets.collect()
    }

    pub async fn listener(&self, socket: &Socket) -> Result<UnixListener, Error> {
        let record = self.running(&socket.container)?;
        blocking("get the socket of a container", move || {
            let [_, lend] = socket::paths(&record);
            socket::borrow(&record).map_err(Error::file("get a listener from", lend))
        })
        .await
    }
}
