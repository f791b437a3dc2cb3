//! The daemon's in-memory state of one task or standalone container: all that the runtime cannot tell.

use shoal_common::{Generation, container::RestartMode, service::ContainerSpec};
use shoal_dns::Scope;
use shoal_rt::Backoff;
use shoal_runtime::{ContainerState, SetAside};
use std::{any::Any, collections::VecDeque, sync::Arc, time::Duration};
use tokio::time::Instant;

use super::{
    activity::Activity,
    assigned::Assigned,
    drain::Drain,
    health::HealthMonitor,
    mounts::Examined,
    names::Serving,
    step::{Image, Unstarted},
};
use crate::network::progress::Failure;

/// How long the setup of a task's network may keep failing before the task fails. Another host may do better.
const WIRE_TIMEOUT: Duration = Duration::from_secs(20);
/// The first and the longest pause before a failed step is tried again.
const RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// The first and the longest pause before the restart policy restarts a container, as in Docker.
const RESTART: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
/// A container that has run for this long resets its restart backoff, as in Docker.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// The in-memory state of one task or standalone container.
#[derive(Debug)]
pub(super) struct Life {
    pub(super) image: Image,
    pub(super) failure: Option<Unstarted>,
    /// Whether a failed start is retried. Restarts by policy are, because a path, device or address may appear late
    /// after a boot. A start by the user fails at once, with an error.
    pub(super) retries: bool,
    pub(super) serving: Option<Serving>,
    /// Whether a step is running.
    pub(super) busy: bool,
    /// What the running step is doing.
    pub(super) activity: Activity,
    /// When the task began to wait for its start.
    pub(super) unready_since: Option<Instant>,
    /// When to retry, if the last step failed.
    pub(super) retry_at: Option<Instant>,
    /// Why the last step failed.
    pub(super) last_error: String,
    pub(super) backoff: Backoff,
    /// When the setup of the container's network first failed.
    pub(super) unwired_since: Option<Instant>,
    /// Set while the task waits for hosts to stop sending it connections, before it is stopped.
    pub(super) drain: Option<Drain>,
    pub(super) health: Option<Checks>,
    /// When the daemon noticed that the container had ended by itself.
    pub(super) ended_at: Option<Instant>,
    /// Whether this host restarts the task without a manager ([`super::resume`]).
    pub(super) resumes: bool,
    /// When to decide on that again.
    pub(super) resumes_at: Option<Instant>,
    /// When the last of the exits happened that such restarts have followed, oldest first.
    pub(super) restarted: VecDeque<Instant>,
    /// What to tell the managers once the task runs again.
    pub(super) note: Option<String>,
    /// The time between the stop signal and SIGKILL. It is kept here, because the assignment may drop the task first.
    pub(super) grace: Duration,
    /// The sidecar that must run before this task starts.
    pub(super) waits_for: Option<String>,
    /// The last reported problem of one of this task's sidecars.
    pub(super) sidecar_problem: Option<String>,
    /// Set for a sidecar while its task runs.
    pub(super) stability: Option<Stability>,
    /// The restart state of a standalone container.
    pub(super) run: Run,
    pub(super) examined: Examined,
    /// Whether the last pass found nothing to do.
    pub(super) waits: bool,
    /// The state that the last pass saw, if it found nothing to do.
    pub(super) steady: Option<Steady>,
}

/// The state of a container that runs as assigned. Passes skip the container while this stays the same.
#[derive(Debug, Clone)]
pub(super) struct Steady {
    /// The assignment's rows of the container and of its network's owner. Pointers are compared: a changed row is a new `Arc`.
    pub(super) assigned: [Arc<dyn Any + Send + Sync>; 2],
    pub(super) started_at_ms: u64,
    /// Whether the container that owns the network runs.
    pub(super) owner_runs: bool,
    /// How many resolver processes had ended.
    pub(super) resolvers: u64,
}

impl PartialEq for Steady {
    fn eq(&self, other: &Self) -> bool {
        let rows = |it: &Self| it.assigned.each_ref().map(|row| Arc::as_ptr(row).cast::<()>());
        let seen = |it: &Self| (it.started_at_ms, it.owner_runs, it.resolvers);
        rows(self) == rows(other) && seen(self) == seen(other)
    }
}

/// The health checks of the container that runs, or ran last.
#[derive(Debug)]
pub(super) struct Checks {
    pub(super) started_at_ms: u64,
    /// `None` if the container has no health check, or must stop.
    pub(super) watch: Option<HealthMonitor>,
}

/// How a sidecar has fared since its task began to run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stability {
    /// How often it has exited, also before that.
    pub(super) exits: u32,
    pub(super) is_failing: bool,
    /// When it stops failing, if it goes on running.
    pub(super) recovers_at: Option<Instant>,
}

/// The restart state of a standalone container since the user last started it.
#[derive(Debug)]
pub(super) struct Run {
    /// The sequence number of the user's last start.
    pub(super) start: u64,
    /// How often the restart policy has restarted the container.
    pub(super) restarts: u32,
    pub(super) running_since: Option<Instant>,
    pub(super) pause: Backoff,
    /// How often the container has ended since it last ran for [`STABLE_AFTER`].
    pub(super) endings: u32,
    /// When to restart the container, if it has ended.
    pub(super) restart_at: Option<Instant>,
    /// Whether the user requested the last start, and it has not succeeded yet.
    pub(super) by_user: bool,
    /// The start time of the container whose `/etc/hosts` was written last, and the lines of that file.
    pub(super) hosts: Option<(u64, Vec<String>)>,
    /// The start time and the generation for which `/etc/hosts` is known to be correct.
    pub(super) hosts_right: Option<(u64, Generation)>,
    /// Whether its hostname is an earlier name. Its hosts file then depends on the names of others.
    pub(super) is_renamed: bool,
}

/// How the other containers on the same network stack affect one container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Tie {
    pub(super) end: Option<End>,
    /// The first sidecar that is not ready, and why if that is known.
    pub(super) waits_for: Option<String>,
    /// What is wrong with a sidecar of a task that runs.
    pub(super) sidecar_problem: Option<String>,
    /// Why a sidecar cannot start.
    pub(super) failure: Option<String>,
    /// Whether other containers still run on this container's network stack.
    pub(super) is_in_use: bool,
}

/// Why a container has to end, although its assignment says that it should run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The container is a sidecar, and its task is over. `by_itself` is true if nobody stopped the task.
    Over { by_itself: bool },
    /// The network stack that the container shares is gone, or is being removed.
    CutOff,
}

impl Default for Life {
    fn default() -> Self {
        Self {
            image: Image::default(),
            failure: None,
            retries: false,
            serving: None,
            busy: false,
            activity: Activity::default(),
            unready_since: None,
            retry_at: None,
            last_error: String::new(),
            backoff: Backoff::new(RETRY.0, RETRY.1),
            unwired_since: None,
            drain: None,
            health: None,
            ended_at: None,
            resumes: false,
            resumes_at: None,
            restarted: VecDeque::new(),
            note: None,
            grace: ContainerSpec::DEFAULT_STOP_GRACE,
            waits_for: None,
            sidecar_problem: None,
            stability: None,
            run: Run::new(0, 0),
            examined: Examined::default(),
            waits: false,
            steady: None,
        }
    }
}

impl Run {
    /// `restarts` is the count that an earlier daemon reported.
    pub(super) fn new(start: u64, restarts: u32) -> Self {
        let pause = Backoff::new(RESTART.0, RESTART.1);
        Self {
            start,
            restarts,
            running_since: None,
            pause,
            endings: 0,
            restart_at: None,
            by_user: false,
            hosts: None,
            hosts_right: None,
            is_renamed: false,
        }
    }

    pub(super) fn note_running(&mut self, now: Instant) {
        if now >= *self.running_since.get_or_insert(now) + STABLE_AFTER {
            self.endings = 0;
        }
    }

    pub(super) fn note_ended(&mut self, now: Instant) {
        if self.running_since.take().is_some_and(|since| now >= since + STABLE_AFTER) {
            self.pause.reset();
            self.endings = 0;
        }
    }

    /// When the running container counts as stable.
    pub(super) fn stable_at(&self) -> Option<Instant> {
        self.running_since.map(|since| since + STABLE_AFTER)
    }

    /// Lets a container that waits for its restart start now, and resets the backoff.
    pub(super) fn end_pause(&mut self, now: Instant) {
        self.pause.reset();
        self.restart_at = self.restart_at.map(|_| now);
    }

    /// Whether the container is in a crash loop.
    pub(super) fn keeps_ending(&self) -> bool {
        self.endings >= 3
    }

    /// Whether it is time to restart a container that has ended. If so, counts the restart.
    fn restarts_now(&mut self, now: Instant) -> bool {
        if !self.has_paused(now) {
            return false;
        }
        self.restarts += 1;
        self.endings += 1;
        true
    }

    /// Begins the pause before a restart if none is running. Returns whether the pause is over.
    fn has_paused(&mut self, now: Instant) -> bool {
        self.restart_at.get_or_insert_with(|| now + self.pause.delay());
        self.restart_at.take_if(|at| now >= *at).is_some()
    }
}

impl Life {
    /// Notes what is assigned, and whether the container runs.
    pub(super) fn observe(&mut self, assigned: Option<Assigned<'_>>, container: Option<&ContainerState>, now: Instant) {
        let has_ended = matches!(container, Some(ContainerState::Exited(_)));
        if let Some(assigned) = assigned {
            if self.run.start != assigned.start() {
                // The user has started the container again, so earlier failures do not count. If the container has
                // ended, its network namespace may be gone, so its resolver is not reused.
                let serving = self.serving.take().filter(|_| container.is_some() && !has_ended);
                let run = Run::new(assigned.start(), assigned.restarts());
                *self = Self { busy: self.busy, serving, run, ..Self::default() };
            }
            self.grace = assigned.stop_grace();
            if assigned.is_pod() {
                self.image = Image::Here;
            }
        } else {
            // The task is no longer assigned, so it waits for no network.
            self.unwired_since = None;
            self.stability = None;
        }
        match container {
            Some(ContainerState::Running { .. }) => self.run.note_running(now),
            Some(ContainerState::Created) => {}
            Some(ContainerState::Exited(_)) | None => self.run.note_ended(now),
        }
        if !self.resumes && assigned.map_or(has_ended, |assigned| assigned.loses_network(container)) {
            self.serving = None;
        }
        if has_ended
            && matches!(assigned, Some(task @ Assigned::Task(_)) if task.shall_run() && !task.is_between_starts(container))
        {
            self.ended_at.get_or_insert(now);
        }
    }

    /// When the next pass must check this container, even without an event. Not used while a step runs.
    pub(super) fn due(&self) -> Option<Instant> {
        let times = [
            self.retry_at,
            self.wire_deadline(),
            self.drain.map(|drain| drain.due()),
            self.run.restart_at,
            self.stability.and_then(|it| it.recovers_at),
            self.examined.again_at,
            self.watch().and_then(HealthMonitor::due),
        ];
        times.into_iter().flatten().min()
    }

    /// Whether a pass may skip this container, because it would find the same as the last one.
    pub(super) fn is_steady(&self, now: &Steady, at: Instant) -> bool {
        let may_skip = !self.busy && self.unready_since.is_none() && self.due().is_none_or(|due| at < due);
        may_skip && self.steady.as_ref() == Some(now)
    }

    pub(super) fn watch(&self) -> Option<&HealthMonitor> {
        self.health.as_ref()?.watch.as_ref()
    }

    pub(super) fn is_served(&self, scope: &Scope) -> bool {
        self.serving.as_ref().is_some_and(|serving| serving.is_alive(scope))
    }

    /// Notes whether the restart policy wants to start the container again.
    pub(super) fn note_restart_policy(&mut self, by_policy: bool) {
        self.run.by_user &= self.failure.is_some();
        self.retries = by_policy && !self.run.by_user;
    }

    /// Whether a failure blocks the start. A network failure is not retried here: the reconciler reports when it is
    /// over.
    pub(super) fn is_held_back(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| !self.retries || failure.unwired)
    }

    /// Whether it is time to start the container. Restarts by policy back off, and a retried one is counted only once.
    pub(super) fn starts_now(&mut self, by_policy: bool, now: Instant) -> bool {
        self.run.by_user = !by_policy;
        let is_time = match (by_policy, &self.failure) {
            (false, _) => true,
            (true, None) => self.run.restarts_now(now),
            (true, Some(_)) => self.run.has_paused(now),
        };
        if is_time {
            self.failure = None;
        }
        is_time
    }

    /// Fails a container that cannot have one of its published ports: another program has it, or this host lacks its
    /// address.
    pub(super) fn fail_without_port(&mut self, container: Option<&ContainerState>, closed: Option<&String>) {
        if matches!(container, None | Some(ContainerState::Exited(_))) && self.failure.is_none() {
            self.failure = closed.map(|why| Unstarted { unwired: self.retries, ..Unstarted::other(why) });
        }
    }

    /// Fails a container whose stored files cannot be read, because it would start without them.
    pub(super) fn fail_without_files(&mut self, there: bool, files: Option<&SetAside>) {
        if let Some(files) = files.filter(|_| !there && self.failure.is_none()) {
            self.failure = Some(Unstarted::other(files.to_string()));
        }
    }

    /// Updates this container's state from that of the other containers on its network stack.
    pub(super) fn note_tie(&mut self, tie: &Tie, container: Option<&ContainerState>, now: Instant) {
        if tie.end == Some(End::Over { by_itself: true }) {
            // A sidecar's log is kept as long as its task's.
            self.ended_at.get_or_insert(now);
        }
        self.waits_for.clone_from(&tie.waits_for);
        if tie.end == Some(End::CutOff) {
            self.grace = Duration::ZERO;
            let why = "the container, task or pod whose network it shares has ended";
            // This replaces any earlier failure, which might have been retried.
            self.failure = Some(Unstarted::other(why));
        }
        if let (Some(why), None, None) = (&tie.failure, container, &self.failure) {
            self.failure = Some(Unstarted::other(why));
        }
    }

    /// Schedules another attempt for a sidecar that failed to restart. Its task keeps running meanwhile.
    pub(super) fn retry_later(&mut self, now: Instant) {
        if let Some(failure) = self.failure.take() {
            tracing::warn!(why = failure.why, "a sidecar could not be started again");
            self.retry_at = Some(now + self.backoff.delay());
            self.last_error = failure.why;
        }
    }

    /// Clears the network failure of a container with a restart policy, once its network is ready.
    pub(super) fn recover_once_wired(&mut self, wired: bool, restart: RestartMode) {
        if wired && restart != RestartMode::No {
            self.failure.take_if(|failure| failure.unwired);
        }
    }

    pub(super) fn wire_deadline(&self) -> Option<Instant> {
        self.unwired_since.map(|since| since + WIRE_TIMEOUT)
    }

    /// Fails a task whose network cannot be wired: at once if the cause is permanent, otherwise after
    /// [`WIRE_TIMEOUT`].
    pub(super) fn fail_if_unwired(&mut self, wired: bool, failure: Option<Failure>, now: Instant) {
        match failure {
            Some(Failure { why, is_permanent }) if !wired && self.image == Image::Here && self.failure.is_none() => {
                self.unwired_since.get_or_insert(now);
                if is_permanent || self.wire_deadline().is_some_and(|at| now >= at) {
                    self.failure = Some(Unstarted::unwired(&why));
                    self.unwired_since = None;
                }
            }
            Some(_) | None => self.unwired_since = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause before the restart, after an end at `now`.
    fn rest(run: &mut Run, now: Instant) -> Duration {
        run.note_ended(now);
        assert!(!run.restarts_now(now));
        let at = run.restart_at.unwrap();
        assert!(run.restarts_now(at));
        at - now
    }

    #[test]
    fn a_failed_start_is_tried_again_if_it_was_one_by_the_policy() {
        let (mut life, mut now, mut pauses) = (Life::default(), Instant::now(), Vec::new());
        for _ in 0..12 {
            life.note_restart_policy(true);
            assert!(!life.is_held_back() && !life.starts_now(true, now));
            let at = life.due().unwrap();
            assert!(life.starts_now(true, at) && life.failure.is_none());
            pauses.push(at - now);
            (life.failure, now) = (Some(Unstarted::other("no such path")), at);
        }
        assert!(pauses[0] <= RESTART.0 && pauses[11] >= RESTART.1 / 2, "{pauses:?}");
        assert_eq!(life.run.restarts, 1);

        assert!(life.starts_now(false, now));
        life.failure = Some(Unstarted::other("no such path"));
        life.note_restart_policy(true);
        assert!(life.is_held_back());
    }

    #[test]
    fn a_restart_waits_for_its_port_and_a_start_by_the_user_does_not() {
        for by_policy in [true, false] {
            let mut life = Life::default();
            life.note_restart_policy(by_policy);
            life.fail_without_port(None, Some(&"no such address".to_owned()));
            assert!(life.is_held_back());
            life.recover_once_wired(true, RestartMode::Always);
            life.fail_without_port(None, None);
            assert_eq!(life.is_held_back(), !by_policy);
        }
    }

    #[test]
    fn restart_pauses_grow_until_a_container_has_run_for_a_while() {
        let mut run = Run::new(1, 0);
        let mut now = Instant::now();
        let mut pauses = Vec::new();
        for _ in 0..12 {
            run.note_running(now);
            pauses.push(rest(&mut run, now));
            now += Duration::from_secs(1);
        }
        assert!(pauses[0] <= RESTART.0 && pauses[4] >= RESTART.0 * 8, "{pauses:?}");
        assert!(pauses.iter().all(|rest| *rest <= RESTART.1) && pauses[11] >= RESTART.1 / 2, "{pauses:?}");
        assert_eq!(run.restarts, 12);
        run.note_running(now);
        assert!(rest(&mut run, now + STABLE_AFTER) <= RESTART.0);
    }
}
