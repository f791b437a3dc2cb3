//! What runs while this host is in a cluster.

use shoal_agent::Agent;
use shoal_rt::{Credentials, Tasks};
use std::{net::SocketAddr, time::Duration};

/// How long the parts of a membership may take to end.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// The running parts of a membership.
pub(super) struct Active {
    pub(super) credentials: Credentials,
    pub(super) control_addr: SocketAddr,
    pub(super) agent: Agent,
    pub(super) tasks: Tasks,
    /// Whether `shoal leave` has begun to move this host's tasks away.
    pub(super) is_leaving: bool,
}

impl Active {
    pub(super) async fn end(self) {
        let late = self.tasks.end(END_TIMEOUT).await;
        if !late.is_empty() {
            tracing::warn!(?late, "some tasks of the daemon did not end within {END_TIMEOUT:?}");
        }
    }
}
