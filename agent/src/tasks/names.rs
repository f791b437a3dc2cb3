//! Keeps the resolver up to date: which containers it serves, and what it answers.

use shoal_common::{WorkloadId, assignment::Assignment, chain};
use shoal_dns::Scope;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::watch;

use crate::resolver::{Client, Error, Place};

/// By this ID the resolver knows the server at an address of the host. No container has it.
pub(crate) const HOST: WorkloadId = WorkloadId(0);

const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(crate) struct Names {
    resolver: Client,
    /// Counts the resolver processes that have ended.
    pub(crate) ended: watch::Receiver<u64>,
    /// The containers that the resolver may serve. It stops serving all others. `None`: this is not known yet.
    kept: watch::Sender<Option<BTreeSet<WorkloadId>>>,
}

/// Shows that the resolver listens for a container. Valid until the resolver's process ends.
#[derive(Debug)]
pub(crate) struct Serving {
    ended: watch::Receiver<u64>,
    at: u64,
    scope: Scope,
}

impl Serving {
    /// Whether this is still valid for a container with this scope.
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

    /// Sets the assignment that DNS queries are answered from.
    pub(super) fn tell(&self, assignment: &Arc<Assignment>) {
        self.resolver.tell(Arc::clone(assignment));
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

    /// When this returns, the resolver listens.
    pub(crate) async fn serve(&self, place: Place, task: WorkloadId, scope: Scope) -> Result<Serving, Error> {
        let ended = self.resolver.ended();
        let at = *ended.borrow();
        self.resolver.serve(place, task, scope.clone()).await?;
        Ok(Serving { ended, at, scope })
    }

    /// When this returns, the addresses at which the resolver listened for a container are free.
    pub(crate) async fn stop(&self, task: WorkloadId) -> Result<(), Error> {
        self.resolver.stop(task).await
    }

    /// Has the resolver stop serving all others.
    pub(super) fn retain(&self, kept: BTreeSet<WorkloadId>) {
        self.kept.send_if_modified(|before| before.replace(kept.clone()) != Some(kept));
    }

    async fn keep(&self) {
        let mut kept = self.kept.subscribe();
        // It may be known already.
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
