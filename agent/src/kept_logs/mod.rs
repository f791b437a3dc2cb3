//! The output of tasks whose containers are gone.
//!
//! A log is filed under the id of its service, which no later service of the cluster gets. It stays only while the
//! assignment names that service, and within the limits of [`plan`].

mod plan;
mod read;
mod store;

use parking_lot::Mutex;
use shoal_common::{Timestamp, assignment::Assignment, label, name::Labels};
use shoal_rt::clock::now;
use shoal_runtime::{ContainerState, ContainerStatus, Exit, Runtime};
use std::{collections::BTreeSet, io, path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::{Notify, watch};

use plan::{End, Key, Log};
pub(crate) use read::{Lines, options, reply};
use store::Store;

/// The pause after each sweep, so that many tasks that end together cause only a few.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);

/// Handle on the kept logs of a host. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct KeptLogs(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    runtime: Runtime,
    dir: PathBuf,
    /// It is opened at its first use, so that many logs do not delay the start of the daemon.
    store: Mutex<Option<Store>>,
    added: Notify,
}

impl KeptLogs {
    pub(crate) fn new(runtime: Runtime, dir: PathBuf) -> Self {
        Self(Arc::new(Inner { runtime, dir, store: Mutex::default(), added: Notify::new() }))
    }

    /// Keeps the log of a container that is about to be removed, if the assignment asks for that. A failure is only
    /// logged, because the removal may be what frees the disk. `by_itself`: nobody is known to have stopped it.
    pub(crate) async fn keep(&self, assignment: &Assignment, container: &str, by_itself: bool) {
        let runtime = self.0.runtime.clone();
        let (Ok(status), Ok(id)) = (runtime.status(container), container.parse()) else { return };
        let is_wanted = |key: &Key| assignment.node.as_ref().is_some_and(|node| node.keeps_logs.contains(&key.service));
        let Some(key) = key_of(&status.labels).filter(is_wanted) else { return };
        let log = log_of(&status, by_itself);
        let added =
            self.with(move |store| store.add(&key, id, log, &|to| runtime.keep_log(&status.id, to, plan::TASK_BYTES)));
        if let Err(error) = added.await {
            tracing::warn!(container, %error, "cannot keep the log of an ended task");
        }
        self.0.added.notify_one();
    }

    /// Deletes logs whenever one is added, or the assignment names other services. Never returns.
    pub(crate) async fn run(self, mut assignment: watch::Receiver<Arc<Assignment>>) {
        loop {
            let services = assignment.borrow().node.as_ref().map(|node| node.keeps_logs.clone());
            let newest = assignment.clone();
            let retained = self.with(move |store| {
                // This is read under the store's lock, so no log in the store is newer than it.
                let newest = newest.borrow().clone();
                newest.node.as_ref().map_or(Ok(()), |node| store.retain(&node.keeps_logs))
            });
            if let Err(error) = retained.await {
                tracing::warn!(%error, "cannot delete the logs of removed services");
            }
            self.trim(0).await;
            tokio::time::sleep(SWEEP_PAUSE).await;
            let differs = |it: &Arc<Assignment>| it.node.as_ref().map(|node| &node.keeps_logs) != services.as_ref();
            tokio::select! {
                true = async { assignment.wait_for(differs).await.is_ok() } => {}
                () = self.0.added.notified() => {}
            }
        }
    }

    /// Deletes what is too old or too much. `incoming_bytes` is what pulls are about to write.
    pub(crate) async fn trim(&self, incoming_bytes: u64) {
        let images = self.0.runtime.images().clone();
        let trimmed = self.with(move |store| {
            let lacking = |space| plan::lacking_bytes(space, incoming_bytes, plan::bytes(store.slots()));
            store.trim(now(), images.space().map_or(0, lacking))
        });
        if let Err(error) = trimmed.await {
            tracing::warn!(%error, "cannot delete old logs");
        }
    }

    pub(crate) async fn clear(&self) -> io::Result<()> {
        self.with(|store| store.retain(&BTreeSet::new())).await
    }

    pub(crate) async fn bytes(&self) -> io::Result<u64> {
        self.with(|store| Ok(plan::bytes(store.slots()))).await
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Store) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let this = self.0.clone();
        let locked = move || match &mut *this.store.lock() {
            Some(store) => work(store),
            closed => work(closed.insert(Store::open(&this.dir)?)),
        };
        tokio::task::spawn_blocking(locked).await?
    }
}

/// `None` for a standalone container.
fn key_of(labels: &Labels) -> Option<Key> {
    let name = match labels.get(label::CONTAINER_NAME) {
        Some(sidecar) => format!("{}/{sidecar}", labels.get(label::SIDECAR_OF)?),
        None => labels.get(label::TASK_NAME)?.clone(),
    };
    Some(Key { service: labels.get(label::SERVICE)?.parse().ok()?, name })
}

fn log_of(status: &ContainerStatus, by_itself: bool) -> Log {
    // These are the codes of SIGINT, SIGQUIT, SIGKILL and SIGTERM.
    let was_stopped = |exit: &Exit| !by_itself && !exit.oom && [130, 131, 137, 143].contains(&exit.code);
    let (until, has_failed) = match &status.state {
        ContainerState::Exited(exit) => {
            (Timestamp(exit.finished_at_ms), exit.code != 0 && !exit.is_by_host() && !was_stopped(exit))
        }
        ContainerState::Created | ContainerState::Running { .. } => (now(), false),
    };
    let end = if has_failed { End::Failure } else { End::Orderly };
    Log { from: Timestamp(status.created_at_ms), until, end, bytes: 0 }
}
