//! Limits the concurrent TLS handshakes from this host to each other host. A host that receives too many from one
//! address aborts the oldest, because it cannot authenticate them yet (see `connections`).

use parking_lot::Mutex;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::connections::HANDSHAKES_PER_ADDRESS;

/// Concurrent handshakes with one peer: half of its limit. The other half is for Raft, which does not wait for a turn,
/// and for other processes at this host's address.
const AT_ONCE: usize = HANDSHAKES_PER_ADDRESS / 2;

/// One semaphore for each peer. A permit is a turn to run a handshake. Clones share the semaphores.
#[derive(Debug, Clone, Default)]
pub(crate) struct Turns(Arc<Mutex<BTreeMap<SocketAddr, Arc<Semaphore>>>>);

impl Turns {
    /// Waits for a turn with the host at `addr`. The turn ends when the permit is dropped.
    pub(crate) async fn next(&self, addr: SocketAddr) -> Option<OwnedSemaphorePermit> {
        let turns = {
            let mut all = self.0.lock();
            // Unused semaphores are dropped. Every caller that has a turn or waits for one holds a reference.
            all.retain(|_, turns| Arc::strong_count(turns) > 1);
            Arc::clone(all.entry(addr).or_insert_with(|| Arc::new(Semaphore::new(AT_ONCE))))
        };
        // This cannot fail, because the semaphore is never closed.
        turns.acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn each_host_has_its_own_turns() {
        let (turns, one, other) = (Turns::default(), ([192, 0, 2, 1], 1).into(), ([192, 0, 2, 2], 1).into());
        let next = |addr| turns.next(addr).now_or_never().flatten();
        let mut taken: Vec<_> = std::iter::from_fn(|| next(one)).collect();
        assert_eq!(taken.len(), AT_ONCE);
        assert!(next(other).is_some());
        taken.pop();
        assert!(next(one).is_some());
        drop(taken);
        assert!(next(other).is_some());
        assert_eq!(turns.0.lock().len(), 1, "the turns of a host are forgotten when nobody needs them");
    }
}
