//! The next step of a container: a function of its present state, and of nothing that happened before. No manager is
//! needed, because the host has stored the assignment.

use shoal_common::container::RestartMode;
use shoal_runtime::{ContainerState, Exit, Fault};

/// The state that a container should reach. `T` is its assignment, which some steps need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal<T> {
    /// The container runs.
    Run(T),
    /// The container does not run. Once it has ended, it is kept: its end has to be reported, and its user may start it
    /// again.
    Stop,
    /// Nothing is left of the container on this host.
    Remove,
}

/// The present state of one container. `H` stands for the lines of its `/etc/hosts`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View<'a, T, H> {
    pub(crate) goal: Goal<T>,
    /// The container, if it exists, and the sequence number of the start that created it.
    pub(crate) container: Option<(&'a ContainerState, u64)>,
    /// The sequence number of the user's last start. A container from an earlier start must be restarted.
    pub(crate) start: u64,
    pub(crate) restart: Restart,
    pub(crate) image: &'a Image,
    /// Whether the container's network is ready, or it needs none.
    pub(crate) wired: bool,
    /// Whether the resolver listens for the container, or it needs no resolver.
    pub(crate) named: bool,
    /// The lines of the container's `/etc/hosts`, if they are not written yet.
    pub(crate) unwritten: Option<H>,
    /// Whether the container runs with outdated secrets or configs.
    pub(crate) stale: bool,
    /// Whether the container's start has failed.
    pub(crate) has_failed: bool,
    /// Whether the container has ended, and is kept for a while so that its log can be read.
    pub(crate) kept: bool,
}

/// Whether a container's image is on this host, as far as the daemon knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Image {
    #[default]
    Unknown,
    Here,
    /// The image cannot be fetched, for this reason.
    Missing(String),
}

/// Why a container could not be started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unstarted {
    pub(crate) why: String,
    pub(crate) fault: Fault,
    /// Whether the cause is the container's network, which may become ready later.
    pub(crate) unwired: bool,
}

impl Unstarted {
    /// A failure that the container's program did not cause.
    pub(crate) fn other(why: impl Into<String>) -> Self {
        Self { why: why.into(), fault: Fault::Other, unwired: false }
    }

    pub(crate) fn unwired(why: &str) -> Self {
        Self { unwired: true, ..Self::other(format!("its network cannot be set up on this host: {why}")) }
    }
}

/// The restart policy, and how often it has restarted the container since the user's last start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Restart {
    pub(crate) mode: RestartMode,
    pub(crate) count: u32,
}

impl Restart {
    /// Whether the container is started again after it has ended with this exit code.
    pub(crate) fn follows(self, exit_code: i32) -> bool {
        match self.mode {
            RestartMode::No => false,
            RestartMode::OnFailure { most } => exit_code != 0 && (most == 0 || self.count < most),
            RestartMode::Always | RestartMode::UnlessStopped => true,
        }
    }

    /// Whether a container restarts after this exit. After a shutdown of the host, every policy but `no` restarts it.
    pub(crate) fn follows_exit(self, exit: &Exit) -> bool {
        if exit.is_by_shutdown() { self.mode != RestartMode::No } else { self.follows(exit.code) }
    }
}

/// The next thing to do for a container. A step that needs the container's assignment carries it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step<T, H> {
    /// Do nothing until the state changes.
    Wait,
    FetchImage(T),
    /// Open the sockets at which the resolver answers the container.
    ServeNames,
    Start(T),
    /// Update the `/etc/hosts` of a running container.
    WriteHosts(H),
    /// Give a running container new versions of its secrets and configs.
    RenewFiles(T),
    Stop,
    /// Remove what is left of the container.
    Remove,
    /// Drop the container's in-memory state, because nothing else is left of it.
    Forget,
}

impl<T, H> Step<T, H> {
    /// Suppresses starts and stops while the host shuts down. The shutdown stops the containers itself, and a second
    /// stop signal makes some programs abort their orderly exit.
    pub(crate) fn during_shutdown(self) -> Self {
        match self {
            Self::FetchImage(_) | Self::Start(_) | Self::Stop => Self::Wait,
            Self::Wait | Self::ServeNames | Self::WriteHosts(_) | Self::RenewFiles(_) | Self::Remove | Self::Forget => {
                self
            }
        }
    }
}

pub(crate) fn next<T: Copy, H: Copy>(view: &View<'_, T, H>) -> Step<T, H> {
    match (view.goal, view.container) {
        (Goal::Run(of), None) => beginning(view, of),
        (Goal::Run(_), Some((ContainerState::Created, _))) => names_or(Step::Wait, view),
        (Goal::Run(_), Some((ContainerState::Running { .. }, start))) if start < view.start => Step::Stop,
        (Goal::Run(of), Some((ContainerState::Running { .. }, _))) if view.stale && view.named => Step::RenewFiles(of),
        (Goal::Run(_), Some((ContainerState::Running { .. }, _))) => {
            names_or(view.unwritten.map_or(Step::Wait, Step::WriteHosts), view)
        }
        (Goal::Run(of), Some((ContainerState::Exited(exit), start))) => {
            if start < view.start || view.restart.follows_exit(exit) { beginning(view, of) } else { Step::Wait }
        }
        // A container that is being started cannot be stopped yet. It will run or fail in a moment.
        (Goal::Stop | Goal::Remove, Some((ContainerState::Created, _))) => Step::Wait,
        (Goal::Stop | Goal::Remove, Some((ContainerState::Running { .. }, _))) => Step::Stop,
        // The container stays until the managers know of its end: a report that is not sent yet must survive a restart
        // of the daemon.
        (Goal::Stop, Some((ContainerState::Exited(_), _)) | None) => Step::Wait,
        (Goal::Remove, Some((ContainerState::Exited(_), _))) if view.kept => Step::Wait,
        (Goal::Remove, Some((ContainerState::Exited(_), _))) => Step::Remove,
        (Goal::Remove, None) => Step::Forget,
    }
}

/// The next step of a pod, which has no program: it runs once its network is there.
pub(crate) fn of_pod<T, H>(view: &View<'_, T, H>) -> Step<T, H> {
    match view.goal {
        Goal::Run(_) if view.wired && !view.named && !view.has_failed => Step::ServeNames,
        Goal::Run(_) | Goal::Stop => Step::Wait,
        Goal::Remove => Step::Forget,
    }
}

/// The next step of a container that has to be started.
fn beginning<T, H>(view: &View<'_, T, H>, of: T) -> Step<T, H> {
    match view.image {
        _ if view.has_failed => Step::Wait,
        Image::Missing(_) => Step::Wait,
        Image::Unknown => Step::FetchImage(of),
        Image::Here if !view.wired => Step::Wait,
        Image::Here if !view.named => Step::ServeNames,
        Image::Here => Step::Start(of),
    }
}

fn names_or<T, H>(step: Step<T, H>, view: &View<'_, T, H>) -> Step<T, H> {
    if view.named { step } else { Step::ServeNames }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNNING: ContainerState = ContainerState::Running { pid: 1, started_at_ms: 1 };
    const CREATED: ContainerState = ContainerState::Created;

    fn exited(code: i32) -> ContainerState {
        ContainerState::Exited(Exit { code, signal: None, oom: false, finished_at_ms: 1, reason: None })
    }

    fn view<'a>(goal: Goal<()>, container: Option<(&'a ContainerState, u64)>) -> View<'a, (), ()> {
        View {
            goal,
            container,
            start: 2,
            restart: Restart { mode: RestartMode::No, count: 0 },
            image: &Image::Here,
            wired: true,
            named: true,
            unwritten: None,
            stale: false,
            has_failed: false,
            kept: false,
        }
    }

    #[test]
    fn a_container_is_prepared_wired_and_named_before_it_starts() {
        let view = || view(Goal::Run(()), None);
        let missing = Image::Missing("no such image".to_owned());
        for (view, step) in [
            (View { image: &Image::Unknown, wired: false, named: false, ..view() }, Step::FetchImage(())),
            (View { wired: false, named: false, ..view() }, Step::Wait),
            (View { named: false, ..view() }, Step::ServeNames),
            (view(), Step::Start(())),
            // After a failure, the start is not tried again.
            (View { image: &missing, ..view() }, Step::Wait),
            (View { has_failed: true, ..view() }, Step::Wait),
        ] {
            assert_eq!(next(&view), step, "{view:?}");
        }
    }

    #[test]
    fn a_container_does_what_is_wanted() {
        let ended = exited(0);
        for (goal, container, step) in [
            (Goal::Run(()), Some((&CREATED, 2)), Step::Wait),
            (Goal::Run(()), Some((&RUNNING, 2)), Step::Wait),
            (Goal::Run(()), Some((&ended, 2)), Step::Wait),
            // The user has started it again, and the existing container belongs to the earlier start.
            (Goal::Run(()), Some((&RUNNING, 1)), Step::Stop),
            (Goal::Run(()), Some((&ended, 1)), Step::Start(())),
            (Goal::Stop, None, Step::Wait),
            (Goal::Stop, Some((&CREATED, 2)), Step::Wait),
            (Goal::Stop, Some((&RUNNING, 2)), Step::Stop),
            (Goal::Stop, Some((&ended, 2)), Step::Wait),
            (Goal::Remove, None, Step::Forget),
            (Goal::Remove, Some((&CREATED, 2)), Step::Wait),
            (Goal::Remove, Some((&RUNNING, 2)), Step::Stop),
            (Goal::Remove, Some((&ended, 2)), Step::Remove),
        ] {
            assert_eq!(next(&view(goal, container)), step, "{goal:?} {container:?}");
        }
        let kept = View { kept: true, ..view(Goal::Remove, Some((&ended, 2))) };
        assert_eq!(next(&kept), Step::Wait);
    }

    #[test]
    fn a_running_container_gets_its_resolver_and_then_its_hosts_file() {
        let running = View { named: false, unwritten: Some(()), ..view(Goal::Run(()), Some((&RUNNING, 2))) };
        assert_eq!(next(&running), Step::ServeNames);
        assert_eq!(next(&View { named: true, ..running }), Step::WriteHosts(()));
        assert_eq!(next(&View { stale: true, ..running }), Step::ServeNames);
        assert_eq!(next(&View { stale: true, named: true, ..running }), Step::RenewFiles(()));
        assert_eq!(next(&View { unwritten: Some(()), ..view(Goal::Stop, Some((&RUNNING, 2))) }), Step::Stop);
    }

    #[test]
    fn the_restart_policy_decides_about_a_restart() {
        let (failed, fine) = (exited(1), exited(0));
        let reason = Some(Exit::SHUTDOWN.to_owned());
        let shut_down = ContainerState::Exited(Exit { code: 0, signal: None, oom: false, finished_at_ms: 1, reason });
        for (mode, count, exit, step) in [
            (RestartMode::No, 0, &failed, Step::Wait),
            (RestartMode::Always, 7, &fine, Step::Start(())),
            (RestartMode::UnlessStopped, 7, &failed, Step::Start(())),
            (RestartMode::OnFailure { most: 0 }, 99, &failed, Step::Start(())),
            (RestartMode::OnFailure { most: 0 }, 0, &fine, Step::Wait),
            (RestartMode::OnFailure { most: 3 }, 2, &failed, Step::Start(())),
            (RestartMode::OnFailure { most: 3 }, 3, &failed, Step::Wait),
            (RestartMode::OnFailure { most: 3 }, 3, &shut_down, Step::Start(())),
            (RestartMode::No, 0, &shut_down, Step::Wait),
        ] {
            let restart = Restart { mode, count };
            assert_eq!(next(&View { restart, ..view(Goal::Run(()), Some((exit, 2))) }), step, "{restart:?} {exit:?}");
            // A container that its user has stopped stays stopped.
            assert_eq!(next(&View { restart, ..view(Goal::Stop, Some((exit, 2))) }), Step::Wait);
        }
    }
}
