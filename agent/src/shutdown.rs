//! The orderly end of a host: each container gets its stop signal and its grace period, and none is started.
//!
//! The managers hear of the shutdown before they hear of an end. Otherwise the ends would make this the emptiest host, and it would
//! get the successors. Only those that fit nowhere else come here, and they start after the boot, with or without a manager.
//!
//! What the managers want does not change. So after the boot, the task loop starts the containers with a restart policy,
//! and reports the ends that they lack.

use futures::future::join_all;
use shoal_common::{
    WorkloadId, assignment::Assignment, chain, container::Kind, service::ContainerSpec, task::DesiredState,
};
use shoal_runtime::{ContainerState, Runtime};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

use crate::containers::{self, Containers};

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

/// Containers that are stopped at the same time, with their grace periods.
type Wave = Vec<(WorkloadId, Duration)>;

/// Returns when the containers that run now have ended. A failure does not stop the rest; returns all failures.
pub(crate) async fn stop_all(runtime: &Runtime, assignment: &Assignment) -> Vec<String> {
    let stop = async |(id, grace): (WorkloadId, Duration)| {
        let stopped = runtime.stop_for_shutdown(&containers::id(id), grace).await;
        let exit = stopped.map_err(|error| format!("container {id}: {}", chain(&error)))?;
        tracing::info!(container = %id, code = exit.code, "stopped for the shutdown");
        Ok(())
    };
    let mut failures = Vec::new();
    for wave in waves(assignment, &containers::of(runtime)) {
        failures.extend(join_all(wave.into_iter().map(stop)).await.into_iter().filter_map(Result::err));
    }
    failures
}

/// Sidecars end last, because their tasks may need them until the end.
fn waves(assignment: &Assignment, containers: &Containers) -> [Wave; 2] {
    let (mut first, mut sidecars) = (Wave::new(), Wave::new());
    for (&id, _) in containers.iter().filter(|(_, state)| matches!(state, ContainerState::Running { .. })) {
        match (assignment.tasks.get(&id), assignment.containers.get(&id)) {
            (Some(task), _) => first.push((id, task.container.stop_grace)),
            (None, Some(container)) if container.spec.kind == Kind::Sidecar => {
                sidecars.push((id, container.stop_grace))
            }
            (None, Some(container)) => first.push((id, container.stop_grace)),
            (None, None) => first.push((id, ContainerSpec::DEFAULT_STOP_GRACE)),
        }
    }
    [first, sidecars]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::assignment::ContainerAssignment;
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

    #[test]
    fn each_running_container_has_its_own_grace_period_and_sidecars_end_last() {
        let seconds = Duration::from_secs;
        let mut assignment = fixture::assignment(1, &[1, 5]);
        let task = Arc::make_mut(assignment.tasks.get_mut(&WorkloadId(1)).unwrap());
        Arc::make_mut(&mut task.container).stop_grace = seconds(90);
        let mut sidecar = ContainerAssignment { stop_grace: seconds(2), ..fixture::container(2) };
        sidecar.spec.kind = Kind::Sidecar;
        let standalone = ContainerAssignment { stop_grace: seconds(3), ..fixture::container(3) };
        assignment.containers = [(WorkloadId(2), Arc::new(sidecar)), (WorkloadId(3), Arc::new(standalone))].into();
        // 4 is no longer assigned, and 5 has no container yet.
        let running = [1, 2, 3, 4].map(|id| (WorkloadId(id), ContainerState::Running { pid: 1, started_at_ms: 1 }));

        let [first, last] = waves(&assignment, &running.into());
        let default = ContainerSpec::DEFAULT_STOP_GRACE;
        assert_eq!(first, [(WorkloadId(1), seconds(90)), (WorkloadId(3), seconds(3)), (WorkloadId(4), default)]);
        assert_eq!(last, [(WorkloadId(2), seconds(2))]);
    }
}
