//! The orderly end of a host: each container gets its stop signal and its grace period, and none is started.
//!
//! What the managers want does not change. So after the boot, the task loop starts the containers with a restart policy,
//! and reports the tasks as ended.

use futures::future::join_all;
use shoal_common::{WorkloadId, assignment::Assignment, chain, container::Kind, service::ContainerSpec};
use shoal_runtime::{ContainerState, Runtime};
use std::time::Duration;

use crate::containers::{self, Containers};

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
    use std::sync::Arc;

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
