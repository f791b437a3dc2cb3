//! What to report to the managers about a container. The report depends only on the container's present state.

use shoal_common::{
    container::{Phase, Wanted},
    health::Health,
    task::{DesiredState, OVER_MEMORY_LIMIT, TaskState},
};
use shoal_runtime::{ContainerState, Exit};

use super::step::{Image, Restart, Unstarted};
use crate::containers::is_unstarted;

/// What to report. `S` is the [`TaskState`] of a task, or the [`Phase`] of a standalone container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Status<S> {
    pub(super) state: S,
    pub(super) message: String,
    pub(super) exit_code: Option<i32>,
    /// The container could not be started: the message says why.
    pub(super) unstarted: bool,
}

impl<S> Status<S> {
    fn plain(state: S) -> Option<Self> {
        Self::because(state, "")
    }

    fn because(state: S, message: impl Into<String>) -> Option<Self> {
        Some(Self { state, message: message.into(), exit_code: None, unstarted: false })
    }

    fn ended(state: S, exit: &Exit) -> Option<Self> {
        Some(Self { state, message: cause(exit), exit_code: Some(exit.code), unstarted: false })
    }

    fn failed(state: S, Unstarted { why, fault, .. }: &Unstarted) -> Option<Self> {
        Some(Self { state, message: why.clone(), exit_code: Some(fault.exit_code()), unstarted: true })
    }
}

impl Status<TaskState> {
    /// The status to report while other containers still use the task's network. A terminal state would free its
    /// addresses, so it is withheld. A failed task is reported as unhealthy, so that it gets no connections.
    pub(super) fn before_the_end(self) -> Option<Self> {
        match self.state {
            TaskState::Failed => Some(Self { state: TaskState::Unhealthy, exit_code: None, ..self }),
            state if state.is_terminal() => None,
            _ => Some(self),
        }
    }
}

/// Why a container ended, for users.
pub(super) fn cause(exit: &Exit) -> String {
    let how = match (exit.code, exit.signal) {
        (0, _) => return exit.reason.clone().unwrap_or_default(),
        (_, Some(signal)) => format!("ended by signal {signal}"),
        (code, None) => format!("exit code {code}"),
    };
    let why = match (&exit.reason, exit.oom) {
        (Some(reason), false) => format!(": {reason}"),
        (Some(reason), true) => format!(": {reason}; {OVER_MEMORY_LIMIT}"),
        (None, true) => format!(": {OVER_MEMORY_LIMIT} (--limit-memory)"),
        (None, false) => String::new(),
    };
    how + &why
}

/// Whether a container that was asked to stop has ended by SIGINT, SIGQUIT or SIGTERM, which is no error.
fn has_obeyed(exit: &Exit) -> bool {
    [130, 131, 143].contains(&exit.code) && exit.reason.is_none() && !exit.oom
}

/// What this host knows about the container.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observation<'a> {
    /// The container, if it exists, and the sequence number of the start that created it.
    pub(super) container: Option<(&'a ContainerState, u64)>,
    pub(super) image: &'a Image,
    pub(super) failure: Option<&'a Unstarted>,
    /// The result of the container's health checks, if it has any, and the reason.
    pub(super) health: Option<(Health, &'a str)>,
    /// Whether a failed start is retried.
    pub(super) retries: bool,
    /// Whether the next step starts the container.
    pub(super) starts: bool,
    /// Whether this daemon is the first one since the host has booted.
    pub(super) has_booted: bool,
}

/// The status of a task. `known` is the state that the managers have on record.
pub(super) fn of_task(desired: DesiredState, known: TaskState, seen: &Observation<'_>) -> Option<Status<TaskState>> {
    match (desired, seen.container.map(|(state, _)| state)) {
        (DesiredState::Shutdown, Some(ContainerState::Exited(exit))) => {
            let ended = Status::ended(TaskState::Shutdown, exit)?;
            Some(if has_obeyed(exit) { Status { message: String::new(), ..ended } } else { ended })
        }
        (DesiredState::Shutdown, Some(ContainerState::Created | ContainerState::Running { .. })) => None,
        (DesiredState::Shutdown, None) => Status::plain(TaskState::Shutdown),
        (DesiredState::Running, Some(ContainerState::Exited(exit))) if exit.is_by_reboot() => {
            Status::because(TaskState::Shutdown, Exit::REBOOTED)
        }
        // A task that the host's shutdown has ended is not complete, even if its exit code is 0.
        (DesiredState::Running, Some(ContainerState::Exited(exit))) if exit.is_by_shutdown() => {
            Status::ended(TaskState::Shutdown, exit)
        }
        (DesiredState::Running, Some(ContainerState::Exited(exit))) => {
            // An unhealthy task has failed, whatever its exit code is.
            let is_fine = exit.code == 0 && known != TaskState::Unhealthy;
            Status::ended(if is_fine { TaskState::Complete } else { TaskState::Failed }, exit)
        }
        (DesiredState::Running, Some(ContainerState::Created)) => Status::plain(TaskState::Starting),
        (DesiredState::Running, Some(ContainerState::Running { .. })) => match seen.health {
            _ if known == TaskState::Unhealthy => None,
            Some((Health::Unhealthy, why)) => Status::because(TaskState::Unhealthy, why),
            Some((Health::Starting, _)) if known < TaskState::Running => Status::plain(TaskState::Starting),
            Some((Health::Starting | Health::Healthy, _)) | None => Status::plain(TaskState::Running),
        },
        (DesiredState::Running, None) => match (seen.failure, seen.image) {
            _ if known >= TaskState::Running && seen.has_booted => Status::because(TaskState::Shutdown, Exit::REBOOTED),
            (Some(failure), _) => Status::because(TaskState::Failed, &failure.why),
            (None, _) if known >= TaskState::Running => {
                Status::because(TaskState::Failed, "its container is gone from the host")
            }
            (None, Image::Missing(why)) => Status::because(TaskState::Rejected, why),
            (None, Image::Unknown | Image::Here) => {
                Status::plain(if seen.starts { TaskState::Starting } else { TaskState::Preparing })
            }
        },
    }
}

/// The status of a task that a user has restarted, until it runs again. `start` is the number of that restart.
pub(super) fn of_restart(start: u64, seen: &Observation<'_>) -> Option<Status<TaskState>> {
    match (seen.container, seen.failure, seen.image) {
        (Some((ContainerState::Exited(_), _)), Some(Unstarted { why, .. }), _)
        | (Some((ContainerState::Exited(_), _)), None, Image::Missing(why)) => Status::because(TaskState::Failed, why),
        (Some((_, of)), ..) if of < start => Status::plain(TaskState::Starting),
        // If the daemon was killed during the start, the exit is that of the earlier process, and its code 0 completes nothing.
        (Some((ContainerState::Exited(exit), _)), ..) if exit.code == 0 => {
            Status::because(TaskState::Failed, "it has ended during its restart")
        }
        _ => of_task(DesiredState::Running, TaskState::Starting, seen),
    }
}

/// The status of a standalone container. `start` is the number of the user's last start, and `known` is the phase that
/// the managers have on record for it.
pub(super) fn of_container(
    wanted: Wanted,
    start: u64,
    known: Phase,
    restart: Restart,
    seen: &Observation<'_>,
) -> Option<Status<Phase>> {
    match (wanted, seen.container.filter(|(state, _)| wanted == Wanted::Removed || !is_unstarted(state))) {
        (Wanted::Created, None) => None,
        (Wanted::Removed, None) => Status::plain(Phase::Removed),
        (Wanted::Removed, Some(_)) => None,
        (Wanted::Stopped, None) => match seen.failure {
            Some(failure) => Status::failed(Phase::Exited, failure),
            // An earlier daemon has already reported why the container did not start.
            None if known == Phase::Exited => None,
            None => Status::plain(Phase::Exited),
        },
        (Wanted::Created | Wanted::Stopped, Some((ContainerState::Exited(exit), _))) => ended(seen, exit),
        (_, Some((ContainerState::Created, _))) => None,
        (Wanted::Created | Wanted::Stopped, Some((ContainerState::Running { .. }, _))) => None,
        (Wanted::Running, Some((ContainerState::Running { .. }, of))) => {
            Status::plain(Phase::Running).filter(|_| of >= start)
        }
        (Wanted::Running, Some((ContainerState::Exited(exit), of))) if of >= start => {
            match restart.follows_exit(exit) {
                true => unstarted(restart, seen).or_else(|| Status::ended(Phase::Restarting, exit)),
                false => ended(seen, exit),
            }
        }
        (Wanted::Running, Some((ContainerState::Exited(_), _)) | None) => unstarted(restart, seen),
    }
}

/// The status of a pod. `is_ready` says that its network is set up.
pub(super) fn of_pod(wanted: Wanted, is_ready: bool, failure: Option<&Unstarted>) -> Option<Status<Phase>> {
    match (wanted, failure) {
        (Wanted::Created, _) => None,
        (Wanted::Removed, _) => Status::plain(Phase::Removed),
        (Wanted::Stopped | Wanted::Running, Some(failure)) => Status::failed(Phase::Exited, failure),
        (Wanted::Stopped, None) => Status::plain(Phase::Exited),
        (Wanted::Running, None) => Status::plain(Phase::Running).filter(|_| is_ready),
    }
}

/// The status of an ended container. A failure of the last start takes precedence, because the exit belongs to an earlier one.
fn ended(seen: &Observation<'_>, exit: &Exit) -> Option<Status<Phase>> {
    match seen.failure {
        Some(failure) => Status::failed(Phase::Exited, failure),
        None => Status::ended(Phase::Exited, exit),
    }
}

/// Reports why a container that should start has not started.
fn unstarted(restart: Restart, seen: &Observation<'_>) -> Option<Status<Phase>> {
    match (seen.failure, seen.image) {
        (Some(failure), _) => {
            // With a restart policy, the container waits for its network.
            let waits = seen.retries || (failure.unwired && restart.follows(failure.fault.exit_code()));
            Status::failed(if waits { Phase::Restarting } else { Phase::Exited }, failure)
        }
        (None, Image::Missing(why)) => Status::failed(Phase::Exited, &Unstarted::other(why)),
        (None, Image::Unknown | Image::Here) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::container::RestartMode;
    use shoal_runtime::Fault;

    const EXIT: Exit = Exit { code: 0, signal: None, oom: false, finished_at_ms: 1, reason: None };
    const RUNNING: ContainerState = ContainerState::Running { pid: 1, started_at_ms: 1 };
    const NOTHING: Observation<'static> = Observation {
        container: None,
        image: &Image::Here,
        failure: None,
        health: None,
        retries: false,
        starts: false,
        has_booted: false,
    };
    const NEVER: Restart = Restart { mode: RestartMode::No, count: 0 };

    fn exited(code: i32) -> ContainerState {
        ContainerState::Exited(Exit { code, ..EXIT })
    }

    /// State, message and exit code.
    fn said<S>(status: Option<Status<S>>) -> Option<(S, String, Option<i32>)> {
        status.map(|status| (status.state, status.message, status.exit_code))
    }

    fn plain<S>(state: S) -> Option<(S, String, Option<i32>)> {
        Some((state, String::new(), None))
    }

    #[test]
    fn a_task_that_has_not_started_says_why() {
        let of = |known, seen: Observation<'_>| said(of_task(DesiredState::Running, known, &seen));
        let because = |state, why: &str| Some((state, why.to_owned(), None));
        let (missing, failure) = (Image::Missing("no such image".to_owned()), Unstarted::other("no such file"));
        assert_eq!(of(TaskState::Assigned, NOTHING), plain(TaskState::Preparing));
        assert_eq!(of(TaskState::Assigned, Observation { starts: true, ..NOTHING }), plain(TaskState::Starting));
        let status = of(TaskState::Assigned, Observation { image: &missing, ..NOTHING });
        assert_eq!(status, because(TaskState::Rejected, "no such image"));
        let status = of(TaskState::Assigned, Observation { failure: Some(&failure), ..NOTHING });
        assert_eq!(status, because(TaskState::Failed, "no such file"));
        let status = of(TaskState::Running, NOTHING);
        assert_eq!(status, because(TaskState::Failed, "its container is gone from the host"));
    }

    #[test]
    fn a_reboot_is_no_failure_but_the_death_of_a_supervisor_is() {
        let of = |seen: Observation<'_>| of_task(DesiredState::Running, TaskState::Running, &seen).map(|it| it.state);
        for (reason, state) in [(Exit::REBOOTED, TaskState::Shutdown), (Exit::LOST, TaskState::Failed)] {
            let ended =
                ContainerState::Exited(Exit { code: 137, signal: Some(9), reason: Some(reason.to_owned()), ..EXIT });
            assert_eq!(of(Observation { container: Some((&ended, 0)), has_booted: true, ..NOTHING }), Some(state));
        }
        assert_eq!(of(Observation { has_booted: true, ..NOTHING }), Some(TaskState::Shutdown));
    }

    #[test]
    fn a_task_counts_as_running_once_it_is_healthy() {
        let of = |known, health| {
            let seen = Observation { container: Some((&RUNNING, 0)), health, ..NOTHING };
            said(of_task(DesiredState::Running, known, &seen))
        };
        let unhealthy = Some((TaskState::Unhealthy, "why".to_owned(), None));
        for (known, health, status) in [
            (TaskState::Assigned, None, plain(TaskState::Running)),
            (TaskState::Starting, Some(Health::Starting), plain(TaskState::Starting)),
            (TaskState::Starting, Some(Health::Healthy), plain(TaskState::Running)),
            (TaskState::Running, Some(Health::Starting), plain(TaskState::Running)),
            (TaskState::Starting, Some(Health::Unhealthy), unhealthy.clone()),
            // The task keeps running until the managers know: they first send clients to other tasks.
            (TaskState::Running, Some(Health::Unhealthy), unhealthy),
            (TaskState::Unhealthy, Some(Health::Healthy), None),
        ] {
            assert_eq!(of(known, health.map(|health| (health, "why"))), status, "{known} {health:?}");
        }
    }

    #[test]
    fn the_end_of_a_task_is_reported_with_its_code_and_cause() {
        let by_oom = Exit { code: 137, signal: Some(9), oom: true, ..EXIT };
        for (desired, known, exit, state, message) in [
            (DesiredState::Running, TaskState::Running, EXIT, TaskState::Complete, ""),
            (DesiredState::Running, TaskState::Unhealthy, EXIT, TaskState::Failed, ""),
            (DesiredState::Running, TaskState::Running, Exit { code: 3, ..EXIT }, TaskState::Failed, "exit code 3"),
            (DesiredState::Running, TaskState::Running, Exit { code: 255, ..EXIT }, TaskState::Failed, "exit code 255"),
            (
                DesiredState::Running,
                TaskState::Running,
                Exit { code: 143, signal: Some(15), ..EXIT },
                TaskState::Failed,
                "ended by signal 15",
            ),
            (
                DesiredState::Running,
                TaskState::Running,
                by_oom,
                TaskState::Failed,
                "ended by signal 9: it was over its memory limit (--limit-memory)",
            ),
            (
                DesiredState::Running,
                TaskState::Running,
                Exit { code: 137, signal: Some(9), reason: Some("lost".to_owned()), ..EXIT },
                TaskState::Failed,
                "ended by signal 9: lost",
            ),
            (DesiredState::Shutdown, TaskState::Running, EXIT, TaskState::Shutdown, ""),
        ] {
            let code = exit.code;
            let ended = ContainerState::Exited(exit);
            let status = of_task(desired, known, &Observation { container: Some((&ended, 0)), ..NOTHING });
            assert_eq!(said(status), Some((state, message.to_owned(), Some(code))));
        }
        let shutdown = |container| {
            said(of_task(DesiredState::Shutdown, TaskState::Running, &Observation { container, ..NOTHING }))
        };
        assert_eq!(shutdown(None), plain(TaskState::Shutdown));
        assert_eq!(shutdown(Some((&RUNNING, 0))), None);
    }

    #[test]
    fn the_stop_of_a_restart_is_no_end_and_only_the_new_process_counts() {
        let (killed, fine, failure) = (exited(137), exited(0), Unstarted::other("no such file"));
        for (container, health, failure, state) in [
            ((&RUNNING, 0), None, None, TaskState::Starting),
            ((&killed, 0), None, None, TaskState::Starting),
            ((&fine, 0), None, None, TaskState::Starting),
            ((&fine, 0), None, Some(&failure), TaskState::Failed),
            ((&RUNNING, 7), Some((Health::Starting, "")), None, TaskState::Starting),
            ((&RUNNING, 7), Some((Health::Healthy, "")), None, TaskState::Running),
            ((&RUNNING, 7), None, None, TaskState::Running),
            ((&killed, 7), None, None, TaskState::Failed),
            ((&fine, 7), None, None, TaskState::Failed),
        ] {
            let seen = Observation { container: Some(container), health, failure, ..NOTHING };
            assert_eq!(of_restart(7, &seen).map(|it| it.state), Some(state), "{seen:?}");
        }
    }

    fn phase(wanted: Wanted, restart: Restart, seen: Observation<'_>) -> Option<Phase> {
        of_container(wanted, 2, Phase::Created, restart, &seen).map(|status| status.state)
    }

    #[test]
    fn a_containers_phase_is_that_of_the_users_last_start() {
        let (failed, fine) = (exited(1), exited(0));
        let only_files = ContainerState::Exited(Exit { reason: Some(Exit::UNSTARTED.to_owned()), ..EXIT });
        for (wanted, container, status) in [
            (Wanted::Created, None, None),
            (Wanted::Created, Some((&only_files, 0)), None),
            (Wanted::Running, Some((&only_files, 0)), None),
            (Wanted::Removed, Some((&only_files, 0)), None),
            (Wanted::Running, None, None),
            (Wanted::Running, Some((&RUNNING, 2)), Some(Phase::Running)),
            (Wanted::Running, Some((&RUNNING, 1)), None),
            (Wanted::Running, Some((&failed, 1)), None),
            (Wanted::Running, Some((&failed, 2)), Some(Phase::Exited)),
            (Wanted::Stopped, Some((&RUNNING, 2)), None),
            (Wanted::Stopped, Some((&fine, 2)), Some(Phase::Exited)),
            (Wanted::Stopped, None, Some(Phase::Exited)),
            (Wanted::Removed, Some((&fine, 2)), None),
            (Wanted::Removed, None, Some(Phase::Removed)),
        ] {
            assert_eq!(phase(wanted, NEVER, Observation { container, ..NOTHING }), status, "{wanted} {container:?}");
        }
        let always = Restart { mode: RestartMode::Always, count: 0 };
        let ended = Observation { container: Some((&failed, 2)), ..NOTHING };
        assert_eq!(phase(Wanted::Running, always, ended), Some(Phase::Restarting));
        assert_eq!(phase(Wanted::Stopped, always, ended), Some(Phase::Exited));
        // After its own restart, the daemon does not know why the container was not started, and reports nothing.
        assert_eq!(of_container(Wanted::Stopped, 2, Phase::Exited, NEVER, &NOTHING), None);
    }

    #[test]
    fn a_failed_start_is_reported_and_not_the_exit_of_an_earlier_one() {
        let failure = Unstarted { why: "no such file".to_owned(), fault: Fault::NotFound, unwired: false };
        let failed =
            Status { state: Phase::Exited, message: failure.why.clone(), exit_code: Some(127), unstarted: true };
        let earlier = exited(137);
        for wanted in [Wanted::Running, Wanted::Stopped] {
            for container in [None, Some((&earlier, 1)), Some((&earlier, 2))] {
                let seen = Observation { container, failure: Some(&failure), ..NOTHING };
                let status = of_container(wanted, 2, Phase::Created, NEVER, &seen);
                assert_eq!(status.as_ref(), Some(&failed), "{wanted} {container:?}");
            }
        }
        // A container with a restart policy starts when its network becomes ready.
        let unwired = Unstarted::unwired("no link nosuch0");
        for (mode, status) in [
            (RestartMode::No, Phase::Exited),
            (RestartMode::OnFailure { most: 3 }, Phase::Restarting),
            (RestartMode::Always, Phase::Restarting),
        ] {
            let seen = Observation { failure: Some(&unwired), ..NOTHING };
            assert_eq!(phase(Wanted::Running, Restart { mode, count: 0 }, seen), Some(status), "{mode}");
        }
        let missing = Image::Missing("no such image".to_owned());
        let status =
            of_container(Wanted::Running, 2, Phase::Created, NEVER, &Observation { image: &missing, ..NOTHING });
        assert_eq!(said(status), Some((Phase::Exited, "no such image".to_owned(), Some(125))));
    }
}
