//! Tracks whether other hosts have stopped sending to the tasks that are about to end on this host. The task loop requests a
//! confirmation, and the session gets it from a manager.

use shoal_common::Generation;
use std::sync::Arc;
use tokio::sync::watch;

/// Clones share the request and the confirmation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Departures(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The newest assignment in which tasks of this host are about to end.
    asked: watch::Sender<Generation>,
    /// The newest assignment whose ending tasks get no more traffic from other hosts.
    confirmed: watch::Sender<Generation>,
}

impl Departures {
    pub(crate) fn ask(&self, generation: Generation) {
        self.0.asked.send_if_modified(|asked| {
            let is_news = generation > *asked;
            *asked = generation.max(*asked);
            is_news
        });
    }

    pub(crate) fn are_confirmed(&self, generation: Generation) -> bool {
        *self.0.confirmed.borrow() >= generation
    }

    /// Notifies of each confirmation.
    pub(crate) fn confirmations(&self) -> watch::Receiver<Generation> {
        self.0.confirmed.subscribe()
    }

    /// Waits until the task loop requests a generation that no manager has confirmed yet.
    pub(crate) async fn question(&self) -> Generation {
        let mut asked = self.0.asked.subscribe();
        loop {
            let generation = *asked.borrow_and_update();
            if !self.are_confirmed(generation) {
                return generation;
            }
            if asked.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }

    pub(crate) fn confirm(&self, generation: Generation) {
        self.0.confirmed.send_replace(generation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn a_question_stays_until_it_is_answered_and_an_older_one_adds_nothing() {
        let departures = Departures::default();
        assert_eq!(departures.question().now_or_never(), None);
        departures.ask(Generation(7));
        departures.ask(Generation(5));
        assert_eq!(departures.question().await, Generation(7));
        assert!(!departures.are_confirmed(Generation(5)));
        departures.confirm(Generation(7));
        assert!(departures.are_confirmed(Generation(5)) && departures.are_confirmed(Generation(7)));
        assert_eq!(departures.question().now_or_never(), None);
    }
}
