//! Keeps the resolver up to date: which containers it serves, and what it answers.

use shoal_common::{WorkloadId, chain};
use shoal_dns::Scope;
use std::{collections::BTreeSet, time::Duration};
use tokio::sync::watch;

use crate::resolver::{Client, Error, ListenAddress};

/// The ID under which the resolver serves the host's own `dns-listen` address. No container has this ID.
pub(crate) const HOST: WorkloadId = WorkloadId(0);

const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(crate) struct Names {
    resolver: Client,
    /// Counts the resolver processes that have ended.
    pub(crate) ended: watch::Receiver<u64>,
    /// The containers that the resolver may serve, or `None` while they are unknown. The resolver stops serving all others.
    kept: watch::Sender<Option<BTreeSet<WorkloadId>>>,
}

/// Proof that the resolver listens for a container. It is valid until the resolver's process ends.
#[derive(Debug)]
pub(crate) struct Serving {
    ended: watch::Receiver<u64>,
    at: u64,
    scope: Scope,
}

impl Serving {
    /// Whether the resolver still serves the container, and with this scope.
    pub(crate) fn is_alive(&self, scope: &Scope) -> bool {
        *self.ended.borrow() == self.at && self.scope == *scope
    }
}

impl Names {
    pub(super) fn new(resolver: Client) -> Self {
        Self { ended: resolver.ended(), resolver, kept: watch::Sender::default() }
    }

    /// Keeps the resolver running and up to date. Never ends by itself.
    pub(super) async fn run(self) {
        tokio::join!(self.resolver.run(), self.keep());
    }

    pub(super) async fn host_resolv_conf(&self) -> Option<String> {
        let path = self.resolver.resolv_conf();
        match tokio::fs::read_to_string(path).await {
            Ok(text) => Some(text),
            Err(error) => {
                tracing::debug!(%error, path = %path.display(), "cannot read the host's resolv.conf");
                None
            }
        }
    }

    /// Makes the resolver answer a container's queries. Returns once it listens.
    pub(crate) async fn serve(&self, address: ListenAddress, task: WorkloadId, scope: Scope) -> Result<Serving, Error> {
        let ended = self.resolver.ended();
        let at = *ended.borrow();
        self.resolver.serve(address, task, scope.clone()).await?;
        Ok(Serving { ended, at, scope })
    }

    /// Makes the resolver stop serving a container. Returns once its sockets are closed.
    pub(crate) async fn stop(&self, task: WorkloadId) -> Result<(), Error> {
        self.resolver.stop(task).await
    }

    /// Makes the resolver stop serving all containers except these.
    pub(super) fn retain(&self, kept: BTreeSet<WorkloadId>) {
        self.kept.send_if_modified(|before| before.replace(kept.clone()) != Some(kept));
    }

    async fn keep(&self) {
        let mut kept = self.kept.subscribe();
        // The set may have been stored before this loop started.
        kept.mark_changed();
        while kept.changed().await.is_ok() {
            let Some(now) = kept.borrow_and_update().clone() else { continue };
            let stopped = async {
                for task in self.resolver.serving().await?.difference(&now) {
                    self.resolver.stop(*task).await?;
                }
                Ok::<_, Error>(())
            };
            if let Err(error) = stopped.await {
                tracing::warn!(error = chain(&error), "cannot stop serving DNS to containers that have ended");
                tokio::time::sleep(RETRY).await;
                kept.mark_changed();
            }
        }
    }
}
