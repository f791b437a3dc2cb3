//! Lets at most one of the remaining managers continue a cluster alone. Each asks all others that answer for their promise.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::{Epoch, NodeId};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A promise outlasts the time in which its holder restarts, and answers nobody. Afterwards its new epoch refuses the others.
const LIFE: Duration = Duration::from_secs(30);

/// The manager that this one lets continue the cluster. Clones share it. Each error is the manager that is in the way.
#[derive(Debug, Clone, Default)]
pub struct Succession(Arc<Mutex<Option<Promise>>>);

#[derive(Debug, Clone, Copy)]
struct Promise {
    to: NodeId,
    epoch: Epoch,
    at: Instant,
    is_final: bool,
}

impl Succession {
    /// Call this before the others are asked.
    pub fn begin(&self, own: NodeId, epoch: Epoch) -> Result<(), NodeId> {
        self.promise(own, epoch, false, |before| before.to != own)
    }

    /// Another manager asks. If both have begun, the one with the lower id goes on.
    pub(crate) fn grant(&self, own: NodeId, asking: NodeId, epoch: Epoch) -> Result<(), NodeId> {
        self.promise(asking, epoch, false, |before| before.to == own && (before.is_final || own < asking))
    }

    /// Call this when no other has objected.
    pub fn commit(&self, own: NodeId, epoch: Epoch) -> Result<(), NodeId> {
        self.promise(own, epoch, true, |before| before.to != own)
    }

    pub fn abandon(&self, own: NodeId) {
        self.lock().take_if(|promise| promise.to == own);
    }

    fn promise(
        &self,
        to: NodeId,
        epoch: Epoch,
        is_final: bool,
        forbids: impl Fn(&Promise) -> bool,
    ) -> Result<(), NodeId> {
        let mut known = self.lock();
        if let Some(before) = known.filter(|it| it.epoch >= epoch && it.at.elapsed() < LIFE && forbids(it)) {
            return Err(before.to);
        }
        *known = Some(Promise { to, epoch, at: Instant::now(), is_final });
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Option<Promise>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_of_two_managers_goes_on_in_every_order_of_their_steps() {
        for order in (0u8..64).filter(|bits| bits.count_ones() == 3) {
            let (all, mut steps, mut goes_on) = ([(); 2].map(|()| Succession::default()), [0; 2], [true; 2]);
            for own in (0..6).map(|bit| usize::from(order >> bit & 1)) {
                let [id, other] = [own, 1 - own].map(|at| NodeId(at as u64));
                goes_on[own] = goes_on[own]
                    && match steps[own] {
                        0 => all[own].begin(id, Epoch(0)),
                        1 => all[1 - own].grant(other, id, Epoch(0)),
                        _ => all[own].commit(id, Epoch(0)),
                    }
                    .inspect_err(|_| all[own].abandon(id))
                    .is_ok();
                steps[own] += 1;
            }
            assert!(goes_on[0] != goes_on[1], "{order:06b}: {goes_on:?}");
        }
    }
}
