//! Corrects the last assignment by what this host sees of its own processes and paths, and by what other hosts tell it. The
//! reconciler, the resolver and the proxy follow the corrected one.
//!
//! Corrections are only in memory, and the stored assignment stays the managers' own.

mod peers;
mod serving;

use shoal_common::assignment::{
    Assignment,
    backends::{correct, correct_own_tasks},
};
use std::sync::Arc;
use tokio::sync::watch;

use crate::{Host, session::SessionState};
pub(crate) use peers::Peers;

pub(crate) struct Corrections {
    pub(crate) host: Host,
    pub(crate) assigned: watch::Receiver<Arc<Assignment>>,
    /// This one has the host's tasks in the states that the managers know, because reports continue from those.
    pub(crate) for_tasks: watch::Sender<Arc<Assignment>>,
    pub(crate) for_network: watch::Sender<Arc<Assignment>>,
    pub(crate) session_state: watch::Receiver<SessionState>,
    pub(crate) peers: Peers,
}

impl Corrections {
    /// Never returns.
    pub(crate) async fn run(self) {
        let Self { host, peers, session_state, .. } = &self;
        tokio::join!(self.publish(), serving::spread(host, peers, session_state.clone()),);
    }

    async fn publish(&self) {
        let mut assigned = self.assigned.clone();
        let (mut observed, mut session_state) = (self.host.observed().subscribe(), self.session_state.clone());
        let mut working = self.host.working().subscribe();
        let send = |to: &watch::Sender<Arc<Assignment>>, next: Arc<Assignment>| {
            to.send_if_modified(|last| !Arc::ptr_eq(&std::mem::replace(last, next), last))
        };
        loop {
            let mut next = assigned.borrow_and_update().clone();
            let state = *session_state.borrow_and_update();
            self.host.set_has_manager(state.connected && !state.is_alone);
            let mut known = observed.borrow_and_update().clone();
            working.mark_unchanged();
            let own = serving::own(&self.host, &next);
            known.serving.extend((!own.is_empty()).then(|| (self.peers.own(), own)));
            correct(&mut next, &known);
            send(&self.for_tasks, Arc::clone(&next));
            correct_own_tasks(&mut next, &known);
            send(&self.for_network, next);
            tokio::select! {
                Ok(()) = assigned.changed() => {}
                Ok(()) = session_state.changed() => {}
                _ = observed.changed() => {}
                _ = working.changed() => {}
            }
        }
    }
}
