//! Connections to other nodes, shared by everything that calls them.

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use parking_lot::{Mutex, MutexGuard};
use shoal_common::NodeId;
use std::{collections::BTreeMap, fmt, net::SocketAddr};
use tonic::transport::Channel;

use crate::tasks;

/// A connection, possibly still being established.
pub type Connecting = Shared<BoxFuture<'static, Result<Channel, String>>>;

/// Each connection is established when it is first needed.
#[derive(Default)]
pub struct Channels(Mutex<BTreeMap<(NodeId, SocketAddr), Connecting>>);

impl Channels {
    /// Returns the connection to a node. If there is none, or the last attempt failed, `connect` creates one.
    /// Connecting continues even if the caller stops waiting; otherwise a short deadline could prevent a connection for
    /// ever.
    pub fn get<F>(&self, node: NodeId, addr: SocketAddr, connect: impl FnOnce() -> F) -> Connecting
    where
        F: Future<Output = Result<Channel, String>> + Send + 'static,
    {
        let mut channels = self.lock();
        if let Some(known) = channels.get(&(node, addr)).filter(|c| !matches!(c.peek(), Some(Err(_)))) {
            return known.clone();
        }
        let connecting = connect().boxed().shared();
        tasks::detached("connection to a node", connecting.clone().map(drop));
        channels.insert((node, addr), connecting.clone());
        connecting
    }

    /// Drops a connection after a call has failed, because the certificate or the address may have changed.
    pub fn forget(&self, node: NodeId, addr: SocketAddr) {
        self.lock().remove(&(node, addr));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(NodeId, SocketAddr), Connecting>> {
        self.0.lock()
    }
}

impl fmt::Debug for Channels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.lock().keys()).finish()
    }
}
