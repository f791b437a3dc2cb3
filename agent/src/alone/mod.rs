//! Corrects the last assignment while no manager can. The reconciler and the task loop follow the corrected one.
//!
//! Corrections are only in memory, and the stored assignment stays the managers' own.

mod backends;
mod keys;

use shoal_common::assignment::{
    Assignment,
    alone::{Dead, leave_out},
};
use std::sync::Arc;
use tokio::sync::watch;

use crate::{Host, network::progress::Converged, session::SessionState};
pub(crate) use keys::KeyExchange;

pub(crate) struct Corrections {
    pub(crate) host: Host,
    pub(crate) assigned: watch::Receiver<Arc<Assignment>>,
    pub(crate) corrected: watch::Sender<Arc<Assignment>>,
    pub(crate) session_state: watch::Receiver<SessionState>,
    pub(crate) converged: watch::Receiver<Converged>,
    pub(crate) keys: KeyExchange,
}

impl Corrections {
    /// Never returns.
    pub(crate) async fn run(self) {
        let dead = watch::Sender::default();
        let find_dead = backends::find_dead(&self.host, self.session_state.clone(), &self.converged, &dead);
        tokio::join!(self.publish(dead.subscribe()), find_dead, self.keys.run(&self.host, self.session_state.clone()));
    }

    async fn publish(&self, mut dead: watch::Receiver<Dead>) {
        let (mut assigned, mut keys) = (self.assigned.clone(), self.host.learned_keys().subscribe());
        loop {
            let mut next = assigned.borrow_and_update().clone();
            leave_out(&mut next, &dead.borrow_and_update());
            keys.borrow_and_update().apply(&mut next);
            self.corrected.send_if_modified(|last| !Arc::ptr_eq(&std::mem::replace(last, next), last));
            tokio::select! {
                Ok(()) = assigned.changed() => {}
                _ = dead.changed() => {}
                _ = keys.changed() => {}
            }
        }
    }
}
