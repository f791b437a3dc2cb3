//! Corrects the last assignment by what this host sees of its own processes and paths, and by what other hosts tell it. The
//! reconciler, the resolver and the proxy follow the corrected one.
//!
//! Corrections are only in memory, and the stored assignment stays the managers' own.

mod peers;
pub(crate) mod serving;

use shoal_common::assignment::{
    Assignment,
    backends::{Observed, correct, correct_own_tasks},
};
use std::sync::Arc;
use tokio::sync::watch;

use crate::{Host, session::SessionState};
pub(crate) use peers::Peers;

pub(crate) struct Corrections {
    pub(crate) host: Host,
    pub(crate) stored: watch::Receiver<Arc<Assignment>>,
    pub(crate) received: watch::Receiver<Arc<Assignment>>,
    /// This one is stored. It has the host's tasks in the states that the managers know, because reports continue from those.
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
        let (mut stored, mut received) = (self.stored.clone(), self.received.clone());
        let (mut observed, mut session_state) = (self.host.observed().subscribe(), self.session_state.clone());
        let (mut working, mut named) = (self.host.working().subscribe(), None);
        let send = |to: &watch::Sender<Arc<Assignment>>, next: Arc<Assignment>| {
            to.send_if_modified(|last| !Arc::ptr_eq(&std::mem::replace(last, next), last))
        };
        loop {
            let (on_disk, newest) = (stored.borrow_and_update().clone(), received.borrow_and_update().clone());
            let state = *session_state.borrow_and_update();
            self.host.set_has_manager(state.connected && !state.is_alone);
            let others = Observed { is_alone: state.is_alone, ..observed.borrow_and_update().clone() };
            working.mark_unchanged();
            let corrected = |mut assignment: Arc<Assignment>| {
                let (mut known, own) = (others.clone(), serving::own(&self.host, &assignment, state.is_alone));
                known.serving.extend((!own.is_empty()).then(|| (self.peers.own(), own)));
                correct(&mut assignment, &known);
                (assignment, known)
            };
            let (mut next, known) = corrected(Arc::clone(&newest));
            // The resolver comes first, so that the name of a removed task is gone at once.
            if !named.as_ref().is_some_and(|named| Arc::ptr_eq(named, &next)) {
                self.host.resolver().set_assignment(Arc::clone(named.insert(Arc::clone(&next))));
            }
            send(
                &self.for_tasks,
                if Arc::ptr_eq(&on_disk, &newest) { Arc::clone(&next) } else { corrected(on_disk).0 },
            );
            correct_own_tasks(&mut next, &known);
            send(&self.for_network, next);
            tokio::select! {
                Ok(()) = stored.changed() => {}
                Ok(()) = received.changed() => {}
                Ok(()) = session_state.changed() => {}
                _ = observed.changed() => {}
                _ = working.changed() => {}
            }
        }
    }
}
