//! Tells the managers whether the sidecars of a running task are failing. An update depends on that.
//!
//! A sidecar is failing from an exit or a failed health check until it has run for a while. So a crash loop costs one report.

use shoal_common::{
    WorkloadId,
    assignment::Assignment,
    container::{Phase, RestartMode},
    health::Health,
    task::TaskState,
};
use shoal_proto::convert::{Report, RunReport};
use shoal_runtime::ContainerState;
use tokio::time::Instant;

use super::{
    Tasks,
    assigned::Assigned,
    life::{Life, Stability},
    shared::Sharing,
};
use crate::{containers::Containers, host::TaskStates as _};

impl Tasks {
    /// Does nothing for a workload without sidecars.
    pub(super) fn report_sidecars(
        &mut self,
        task: WorkloadId,
        assignment: &Assignment,
        containers: &Containers,
        sharing: &Sharing,
    ) {
        let Some(others) = sharing.get(&task) else { return };
        let runs = |id: &WorkloadId| matches!(containers.get(id), Some(ContainerState::Running { .. }));
        let serves = runs(&task)
            && Assigned::find(assignment, task).is_some_and(Assigned::shall_run)
            && self.reports.state_of(task) == Some(TaskState::Running);
        for id in others.iter().filter(|id| Assigned::find(assignment, **id).is_some_and(Assigned::is_sidecar)) {
            let Some(life) = self.lives.get_mut(id) else { continue };
            if !serves {
                life.stability = None;
                continue;
            }
            let is_done = matches!(containers.get(id), Some(ContainerState::Exited(exit)) if exit.code == 0)
                && Assigned::find(assignment, *id).is_some_and(|it| it.restart() != RestartMode::Always);
            let is_failing = !is_done && is_failing(life, runs(id), Instant::now());
            self.reports.record(Report::Container(RunReport {
                container: *id,
                start: 1,
                phase: if is_failing { Phase::Restarting } else { Phase::Running },
                message: String::new(),
                exit_code: None,
                restarts: 0,
                health: None,
                unstarted: false,
            }));
        }
    }
}

/// Updates and returns whether a sidecar is failing. Exits before the first call do not count, because a sidecar starts first,
/// and may need its task's program.
fn is_failing(life: &mut Life, runs: bool, now: Instant) -> bool {
    // A restart is counted when it begins.
    let is_down = !runs && !life.busy;
    let exits = life.run.restarts + u32::from(is_down);
    let is_unhealthy = life.watch().is_some_and(|watch| watch.health() == Health::Unhealthy);
    if life.stability.is_none() {
        // Otherwise the pause after those exits could outlast the monitor time of an update, and hide a crash loop.
        life.run.end_pause(now);
    }
    let stability = life.stability.get_or_insert(Stability { exits, is_failing: false, recovers_at: None });
    stability.is_failing |= is_unhealthy || exits > stability.exits;
    stability.exits = stability.exits.max(exits);
    stability.recovers_at = life.run.stable_at().filter(|_| stability.is_failing && runs && !is_unhealthy);
    if stability.recovers_at.take_if(|at| now >= *at).is_some() {
        stability.is_failing = false;
    }
    stability.is_failing
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_sidecar_is_failing_from_an_exit_beside_its_running_task_until_it_is_stable() {
        let (mut life, now) = (Life::default(), Instant::now());
        (life.run.restarts, life.run.restart_at) = (9, Some(now + Duration::from_secs(60)));
        assert!(!is_failing(&mut life, false, now), "it has exited before its task ran");
        assert!(life.starts_now(true, now), "it gets another try at once");
        life.busy = true;
        assert!(!is_failing(&mut life, false, now));
        life.busy = false;
        assert!(is_failing(&mut life, false, now), "it has exited before a pass saw it run");

        life.run.restarts += 1;
        life.run.note_running(now);
        assert!(is_failing(&mut life, true, now));
        let stable = life.due().unwrap();
        assert!(!is_failing(&mut life, true, stable) && life.due().is_none());
    }
}
