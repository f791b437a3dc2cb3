//! The orderly end of a host: each container gets its stop signal and its grace period, and none is started.
//!
//! The managers hear of the shutdown before they hear of an end. Otherwise the ends would make this the emptiest host, and it would
//! get the successors. Only those that fit nowhere else come here, and they start after the boot, with or without a manager.
//!
//! What the managers want does not change. So after the boot, the task loop starts the containers with a restart policy,
//! and reports the ends that they lack.

use futures::future::join_all;
use shoal_common::{assignment::Assignment, chain, label, name::Labels, task::DesiredState};
use shoal_kernel::{Kernel, KernelConfig};
use shoal_runtime::Running;
use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

use crate::floating;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot list the containers")]
    Runtime(#[source] shoal_runtime::Error),
    #[error("cannot stop all containers: {}", .0.join("; "))]
    NotStopped(Vec<String>),
}

/// How long a shutdown waits for the managers: once before it stops the containers, and once after that.
const MANAGERS_TIMEOUT: Duration = Duration::from_secs(2);

/// How far this process has come with the shutdown of its host.
#[derive(Debug, Default)]
pub(crate) struct Shutdown(watch::Sender<Stage>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    NotBegun,
    Begun,
    /// The log has the host's condition `ShuttingDown`.
    Announced,
}

impl Shutdown {
    pub(crate) fn begin(&self) {
        self.0.send_replace(Stage::Begun);
    }

    pub(crate) fn has_begun(&self) -> bool {
        *self.0.borrow() != Stage::NotBegun
    }

    pub(crate) async fn begun(&self) {
        self.until(|stage| stage != Stage::NotBegun).await;
    }

    pub(crate) fn note_announced(&self) {
        self.0.send_replace(Stage::Announced);
    }

    /// Waits while a shutdown is under way that the managers do not know of. No report may be sent meanwhile.
    pub(crate) async fn nothing_to_announce(&self) {
        self.until(|stage| stage != Stage::Begun).await;
    }

    async fn until(&self, is_reached: impl Fn(Stage) -> bool) {
        // This cannot fail, because `self` is the sender.
        let _ = self.0.subscribe().wait_for(|stage| is_reached(*stage)).await.is_ok();
    }

    /// Runs `stop` between the two waits for the managers. `assignments` is empty if no agent runs.
    pub(crate) async fn around<T>(
        &self,
        mut assignments: watch::Receiver<Arc<Assignment>>,
        stop: impl Future<Output = T>,
    ) -> T {
        let is_in_cluster = assignments.borrow().node.is_some();
        if is_in_cluster && timeout(MANAGERS_TIMEOUT, self.nothing_to_announce()).await.is_err() {
            tracing::warn!("no manager has recorded the shutdown within {MANAGERS_TIMEOUT:?}; it goes on all the same");
        }
        let before = assignments.borrow().clone();
        let stopped = stop.await;
        // An assignment loses an ended task before it gains the successor. If the daemon ended in between, the host would boot
        // without either. It does not learn of a successor on another host, so it then waits for the whole time.
        if *self.0.borrow() == Stage::Announced {
            let _ = timeout(MANAGERS_TIMEOUT, assignments.wait_for(|now| has_successors(&before, now))).await.is_ok();
        }
        stopped
    }
}

/// Whether the slot of each task that was wanted before has a new task here.
fn has_successors(before: &Assignment, now: &Assignment) -> bool {
    let new = now.tasks.iter().filter(|(id, _)| !before.tasks.contains_key(id));
    let filled = BTreeSet::from_iter(new.map(|(_, task)| (task.service, task.slot)));
    let mut wanted = before.tasks.values().filter(|task| task.desired == DesiredState::Running);
    wanted.all(|task| filled.contains(&(task.service, task.slot)))
}

/// Does for a host whose daemon is down or hangs what [`Host::shut_down`](crate::Host::shut_down) would. A daemon may do the
/// same meanwhile.
pub async fn shut_down_without_daemon(data_dir: &Path, run_dir: &Path, program: &Path) -> Result<(), Error> {
    match Kernel::open(KernelConfig { run_dir: run_dir.to_owned(), host_ns: None, program: program.to_owned() }) {
        Ok(kernel) => release_floating(run_dir, &kernel).await,
        Err(error) => tracing::warn!(error = chain(&error), "cannot release the floating addresses"),
    }
    stop_all(data_dir, run_dir).await
}

/// Call this first, so that the standbys take over while the containers stop.
pub(crate) async fn release_floating(run_dir: &Path, kernel: &Kernel) {
    if let Err(why) = floating::release(run_dir, kernel).await {
        tracing::warn!("{why}");
    }
}

/// Returns when the containers have ended. A failure does not stop the rest.
pub(crate) async fn stop_all(data_dir: &Path, run_dir: &Path) -> Result<(), Error> {
    let stop = async |container: &Running| {
        container.stop().await?;
        tracing::info!(container = container.id(), "stopped for the shutdown");
        Ok(())
    };
    let (mut tried, mut failures) = (BTreeSet::new(), BTreeSet::new());
    // Sidecars end last, because their tasks may need them until the end. The second round also finds what was just starting.
    for with_sidecars in [false, true] {
        let mut wave = Vec::new();
        for found in Running::all(data_dir, run_dir).await.map_err(Error::Runtime)? {
            match found {
                Ok(it) if is_sidecar(it.labels()) && !with_sidecars => {}
                Ok(it) => wave.extend(tried.insert(it.id().to_owned()).then_some(it)),
                Err(error) => _ = failures.insert(chain(&error)),
            }
        }
        let stopped: Vec<Result<(), shoal_runtime::Error>> = join_all(wave.iter().map(stop)).await;
        failures.extend(stopped.iter().filter_map(|it| it.as_ref().err()).map(|error| chain(error)));
    }
    if failures.is_empty() { Ok(()) } else { Err(Error::NotStopped(Vec::from_iter(failures))) }
}

/// A user may give a standalone container the label of a sidecar, but not that of a service.
fn is_sidecar(labels: &Labels) -> bool {
    [label::SERVICE, label::SIDECAR_OF].into_iter().all(|key| labels.contains_key(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::WorkloadId;
    use tokio::time::{Instant, sleep};

    /// Shuts down a host with one task. The managers answer after these times, in milliseconds from the beginning. Returns when
    /// the containers were stopped, and when the shutdown was over.
    async fn times(announced: u64, successor: u64) -> [u128; 2] {
        let (shutdown, began) = (Shutdown::default(), Instant::now());
        let (sender, assignments) = watch::channel(Arc::new(fixture::assignment(1, &[1])));
        shutdown.begin();
        let managers = async {
            sleep(Duration::from_millis(announced)).await;
            shutdown.note_announced();
            sleep(Duration::from_millis(1)).await;
            let mut next = fixture::assignment(2, &[]);
            sender.send_replace(Arc::new(next.clone()));
            sleep(Duration::from_millis(successor - announced - 1)).await;
            next.tasks.insert(WorkloadId(2), Arc::new(fixture::task(1)));
            sender.send_replace(Arc::new(next));
        };
        let host = async {
            let stopped = shutdown.around(assignments, async { began.elapsed() }).await;
            [stopped, began.elapsed()].map(|time| time.as_millis())
        };
        tokio::join!(host, managers).0
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_waits_for_its_announcement_and_for_successors_but_not_for_long() {
        assert_eq!(times(100, 300).await, [100, 300]);
        assert_eq!(times(100, 60_000).await, [100, 2_100]);
        assert_eq!(times(50_000, 60_000).await, [2_000, 2_000]);
    }
}
