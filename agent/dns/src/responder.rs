//! Answers or forwards the queries of one container, whether they came over UDP or TCP.

use std::{
    panic::{self, AssertUnwindSafe},
    sync::{Arc, atomic::Ordering},
    time::Instant,
};
use tokio::{sync::watch, time::sleep_until};

use crate::{
    answer::{Outcome, answer},
    probe::{FORWARDED, QUERIES},
    query::Transport,
    scope::Scope,
    share::{Permit, Share},
    upstream::{self, Servers},
    zone::Zone,
};

/// A container, and the servers that answer its queries for external names.
#[derive(Debug, Clone)]
pub struct Asker {
    pub scope: Scope,
    pub servers: Servers,
}

/// The state needed to answer the queries of one container.
pub(crate) struct Responder {
    pub(crate) asker: watch::Receiver<Arc<Asker>>,
    pub(crate) zone: watch::Receiver<Arc<Zone>>,
    pub(crate) share: Share,
}

impl Responder {
    /// Reads the zone again for each query, so that an answer is never older than the host's assignment.
    pub(crate) fn answer(&self, query: &[u8], transport: Transport) -> Outcome {
        QUERIES.fetch_add(1, Ordering::Relaxed);
        let (asker, zone) = (self.asker.borrow().clone(), self.zone.borrow().clone());
        // A bug that one query triggers must cost only that query, not DNS for the whole host.
        let answered =
            panic::catch_unwind(AssertUnwindSafe(|| answer(query, transport, &asker.scope, &zone, rand::random())));
        answered.unwrap_or_else(|_| {
            tracing::error!("answering a DNS query panicked; it gets no reply");
            Outcome::Drop
        })
    }

    pub(crate) async fn forward(&self, query: &[u8], transport: Transport, permit: Option<Permit>) -> Option<Vec<u8>> {
        FORWARDED.fetch_add(1, Ordering::Relaxed);
        let asker = self.asker.borrow().clone();
        let servers = asker.servers.addresses.borrow().clone();
        upstream::forward(query, transport, &servers, &*asker.servers.way, &self.share, permit).await
    }

    /// Waits if the container exceeds its rate of answers.
    pub(crate) async fn pace(&self, answers: usize) {
        let answers = u32::try_from(answers).unwrap_or(u32::MAX);
        if let Some(until) = self.share.answered(answers, Instant::now()) {
            sleep_until(until.into()).await;
        }
    }
}
