//! The hosts that joined in a history which the managers have lost. The log has no node for them, and a host that is none must
//! not write to it, so each manager remembers who has called it.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::NodeId;
use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};
use tokio::time::Instant;

/// A host without a session calls each of its managers more often than this.
const LIFE: Duration = Duration::from_secs(30);

/// Each host is known by the id in its certificate. Clones share the data.
#[derive(Debug, Clone, Default)]
pub struct LostHosts(Arc<Mutex<BTreeMap<NodeId, (IpAddr, Instant)>>>);

impl LostHosts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, (IpAddr, Instant)>> {
        let mut all = self.0.lock();
        all.retain(|_, (_, at)| at.elapsed() < LIFE);
        all
    }

    pub(crate) fn note(&self, node: NodeId, address: IpAddr) {
        self.lock().insert(node, (address, Instant::now()));
    }

    pub fn addresses(&self) -> Vec<IpAddr> {
        self.lock().values().map(|(address, _)| *address).collect()
    }

    /// Call this when a new epoch has begun.
    pub fn clear(&self) {
        self.lock().clear();
    }
}
