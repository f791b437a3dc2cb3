//! What the daemon keeps in memory about one task or standalone container, because it cannot be looked up.

use shoal_common::{Generation, container::RestartMode, service::ContainerSpec};
use shoal_dns::Scope;
use shoal_rt::Backoff;
use shoal_runtime::{ContainerState, SetAside};
use std::{any::Any, sync::Arc, time::Duration};
use tokio::time::Instant;

use super::{
    assigned::Assigned,
    doing::Doing,
    drain::Drain,
    health::Watch,
    names::Serving,
    shared::{End, Tie},
    step::{Image, Unstarted},
};
use crate::network::progress::Failure;

/// How long wiring a task's network may fail before the task fails. Another host may do better.
const WIRE_TIMEOUT: Duration = Duration::from_secs(20);
/// The first and the longest pause before a failed step is tried again.
const RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// The same between a container's end and its restart by its restart policy, as in Docker.
const RESTART: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
/// After running for this long, a container restarts with the first pause again, as in Docker.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// One task or standalone container.
#[derive(Debug)]
pub(super) struct Life {
    pub(super) image: Image,
    pub(super) failure: Option<Unstarted>,
    /// A start that fails is tried again, because it is one by the restart policy. After a boot, a path, device or address
    /// may come late. A start by the user fails for good, with an error.
    pub(super) retries: bool,
    pub(super) serving: Option<Serving>,
    /// A step is under way.
    pub(super) busy: bool,
    /// What the step under way is doing.
    pub(super) doing: Doing,
    /// Since when it should run and does not.
    pub(super) unready_since: Option<Instant>,
    /// The last step failed, and the next one is tried then.
    pub(super) rest_until: Option<Instant>,
    /// Why it failed.
    pub(super) rests_because: String,
    pub(super) backoff: Backoff,
    /// Since when it waits for a network that cannot be wired.
    pub(super) unwired_since: Option<Instant>,
    /// It shall end, and hosts stop sending it connections.
    pub(super) drain: Option<Drain>,
    pub(super) health: Option<Checks>,
    /// When it was seen to have ended by itself.
    pub(super) ended_at: Option<Instant>,
    /// It is a task that a reboot has ended, and that this host starts again ([`super::resume`]).
    pub(super) resumes: bool,
    /// Between the stop signal and SIGKILL. Needed even after the managers have removed the task.
    pub(super) grace: Duration,
    /// The sidecar that has to run before it starts.
    pub(super) waits_for: Option<String>,
    /// What is wrong with one of its sidecars, as reported last.
    pub(super) trouble: Option<String>,
    /// For a standalone container.
    pub(super) run: Run,
    /// The last pass found nothing to do.
    pub(super) waits: bool,
    /// What was true in that pass.
    pub(super) rest: Option<Rest>,
}

/// The state of a container that runs as assigned. While all of this stays the same, the container is skipped.
#[derive(Debug, Clone)]
pub(super) struct Rest {
    /// Its row in the assignment, and that of the container whose network it has. A row that changes is a new allocation.
    pub(super) assigned: [Arc<dyn Any + Send + Sync>; 2],
    pub(super) started_at_ms: u64,
    /// Whether that other container runs.
    pub(super) owner_runs: bool,
    /// How many resolver processes had ended.
    pub(super) resolvers: u64,
}

impl PartialEq for Rest {
    fn eq(&self, other: &Self) -> bool {
        let rows = |rest: &Self| rest.assigned.each_ref().map(|row| Arc::as_ptr(row).cast::<()>());
        let seen = |rest: &Self| (rest.started_at_ms, rest.owner_runs, rest.resolvers);
        rows(self) == rows(other) && seen(self) == seen(other)
    }
}

/// The health checks of the container that runs, or ran last.
#[derive(Debug)]
pub(super) struct Checks {
    pub(super) started_at_ms: u64,
    /// `None` if it has no health check, or shall not run any more.
    pub(super) watch: Option<Watch>,
}

/// For a standalone container.
#[derive(Debug)]
pub(super) struct Run {
    /// The number of the user's start that the other fields are about.
    pub(super) start: u64,
    /// Restarts by policy since that start.
    pub(super) restarts: u32,
    pub(super) running_since: Option<Instant>,
    pub(super) pause: Backoff,
    /// How often it has ended since it last ran for a while.
    pub(super) endings: u32,
    /// It has ended, and is restarted then.
    pub(super) restart_at: Option<Instant>,
    /// The last attempt to start it was its user's, and is not known to have worked.
    pub(super) by_user: bool,
    /// The lines last written to its `/etc/hosts`, and when the container with that file started.
    pub(super) hosts: Option<(u64, Vec<String>)>,
    /// When the container started whose `/etc/hosts` was found correct, and with which assignment. It is checked again
    /// only if one of them changes.
    pub(super) hosts_right: Option<(u64, Generation)>,
}

impl Default for Life {
    fn default() -> Self {
        Self {
            image: Image::default(),
            failure: None,
            retries: false,
            serving: None,
            busy: false,
            doing: Doing::default(),
            unready_since: None,
            rest_until: None,
            rests_because: String::new(),
            backoff: Backoff::new(RETRY.0, RETRY.1),
            unwired_since: None,
            drain: None,
            health: None,
            ended_at: None,
            resumes: false,
            grace: ContainerSpec::DEFAULT_STOP_GRACE,
            waits_for: None,
            trouble: None,
            run: Run::new(0, 0),
            waits: false,
            rest: None,
        }
    }
}

impl Run {
    /// `restarts`: the number on record, from the time of an earlier daemon.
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
        }
    }

    pub(super) fn is_seen_running(&mut self, now: Instant) {
        if now >= *self.running_since.get_or_insert(now) + STABLE_AFTER {
            self.endings = 0;
        }
    }

    pub(super) fn is_seen_ended(&mut self, now: Instant) {
        if self.running_since.take().is_some_and(|since| now >= since + STABLE_AFTER) {
            self.pause.reset();
            self.endings = 0;
        }
    }

    /// Whether it has ended several times since it last ran for a while.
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

    /// Begins a pause, or ends it if it is over.
    fn has_paused(&mut self, now: Instant) -> bool {
        self.restart_at.get_or_insert_with(|| now + self.pause.delay());
        self.restart_at.take_if(|at| now >= *at).is_some()
    }
}

impl Life {
    /// Notes what is assigned, and whether the container runs.
    pub(super) fn see(&mut self, assigned: Option<Assigned<'_>>, container: Option<&ContainerState>, now: Instant) {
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
            // It needs no network any more.
            self.unwired_since = None;
        }
        match container {
            Some(ContainerState::Running { .. }) => self.run.is_seen_running(now),
            Some(ContainerState::Created) => {}
            Some(ContainerState::Exited(_)) | None => self.run.is_seen_ended(now),
        }
        if !self.resumes && assigned.map_or(has_ended, |assigned| assigned.loses_network(container)) {
            self.serving = None;
        }
        if has_ended && matches!(assigned, Some(task @ Assigned::Task(_)) if task.shall_run()) {
            self.ended_at.get_or_insert(now);
        }
    }

    /// When it must be checked next, even if nothing happens. Not used while a step is under way.
    pub(super) fn due(&self) -> Option<Instant> {
        let times = [
            self.rest_until,
            self.out_of_patience_at(),
            self.drain.map(|drain| drain.due()),
            self.run.restart_at,
            self.watch().and_then(Watch::due),
        ];
        times.into_iter().flatten().min()
    }

    /// Whether another check would find the same as the last one.
    pub(super) fn rests(&self, now: &Rest, at: Instant) -> bool {
        let may_rest = !self.busy && self.unready_since.is_none() && self.due().is_none_or(|due| at < due);
        may_rest && self.rest.as_ref() == Some(now)
    }

    pub(super) fn watch(&self) -> Option<&Watch> {
        self.health.as_ref()?.watch.as_ref()
    }

    pub(super) fn is_served(&self, scope: &Scope) -> bool {
        self.serving.as_ref().is_some_and(|serving| serving.is_alive(scope))
    }

    /// Notes whether its restart policy wants to start the container again.
    pub(super) fn is_restarted(&mut self, by_policy: bool) {
        self.run.by_user &= self.failure.is_some();
        self.retries = by_policy && !self.run.by_user;
    }

    /// Whether a failure keeps it from being started. A network that is not ready says so itself when it is.
    pub(super) fn is_held_back(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| !self.retries || failure.unwired)
    }

    /// Whether it is time to start the container. Starts by its policy come after growing pauses, and one that is tried
    /// again counts only once.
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
    pub(super) fn without_port(&mut self, container: Option<&ContainerState>, closed: Option<&String>) {
        if matches!(container, None | Some(ContainerState::Exited(_))) && self.failure.is_none() {
            self.failure = closed.map(|why| Unstarted { unwired: self.retries, ..Unstarted::other(why) });
        }
    }

    /// Fails a container whose files on this host cannot be read: it would start without them.
    pub(super) fn without_files(&mut self, there: bool, files: Option<&SetAside>) {
        if let Some(files) = files.filter(|_| !there && self.failure.is_none()) {
            self.failure = Some(Unstarted::other(files.to_string()));
        }
    }

    /// Notes what the other containers with its network stack mean for it.
    pub(super) fn is_tied(&mut self, tie: &Tie, container: Option<&ContainerState>, now: Instant) {
        if tie.end == Some(End::Over { by_itself: true }) {
            // Its log is kept as long as that of its task.
            self.ended_at.get_or_insert(now);
        }
        self.waits_for.clone_from(&tie.waits_for);
        if tie.end == Some(End::CutOff) {
            self.grace = Duration::ZERO;
            let why = "the container, task or pod whose network it shares has ended";
            // Whatever it failed of before, it does not wait for that any more.
            self.failure = Some(Unstarted::other(why));
        }
        if let (Some(why), None, None) = (&tie.failure, container, &self.failure) {
            self.failure = Some(Unstarted::other(why));
        }
    }

    /// A sidecar that cannot be started again is tried again later. Its task goes on meanwhile.
    pub(super) fn tries_again(&mut self, now: Instant) {
        if let Some(failure) = self.failure.take() {
            tracing::warn!(why = failure.why, "a sidecar could not be started again");
            self.rest_until = Some(now + self.backoff.delay());
            self.rests_because = failure.why;
        }
    }

    /// A container with a restart policy starts after all, once its network is ready.
    pub(super) fn come_back(&mut self, wired: bool, restart: RestartMode) {
        if wired && restart != RestartMode::No {
            self.failure.take_if(|failure| failure.unwired);
        }
    }

    pub(super) fn out_of_patience_at(&self) -> Option<Instant> {
        self.unwired_since.map(|since| since + WIRE_TIMEOUT)
    }

    /// Fails a task whose network cannot be wired: at once if the cause is permanent, otherwise after
    /// [`WIRE_TIMEOUT`].
    pub(super) fn patience(&mut self, wired: bool, failure: Option<Failure>, now: Instant) {
        match failure {
            Some(Failure { why, stays }) if !wired && self.image == Image::Here && self.failure.is_none() => {
                self.unwired_since.get_or_insert(now);
                if stays || self.out_of_patience_at().is_some_and(|at| now >= at) {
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
        run.is_seen_ended(now);
        assert!(!run.restarts_now(now));
        let at = run.restart_at.unwrap();
        assert!(run.restarts_now(at));
        at - now
    }

    #[test]
    fn a_failed_start_is_tried_again_if_it_was_one_by_the_policy() {
        let (mut life, mut now, mut pauses) = (Life::default(), Instant::now(), Vec::new());
        for _ in 0..12 {
            life.is_restarted(true);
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
        life.is_restarted(true);
        assert!(life.is_held_back());
    }

    #[test]
    fn a_restart_waits_for_its_port_and_a_start_by_the_user_does_not() {
        for by_policy in [true, false] {
            let mut life = Life::default();
            life.is_restarted(by_policy);
            life.without_port(None, Some(&"no such address".to_owned()));
            assert!(life.is_held_back());
            life.come_back(true, RestartMode::Always);
            life.without_port(None, None);
            assert_eq!(life.is_held_back(), !by_policy);
        }
    }

    #[test]
    fn restart_pauses_grow_until_a_container_has_run_for_a_while() {
        let mut run = Run::new(1, 0);
        let mut now = Instant::now();
        let mut rests = Vec::new();
        for _ in 0..12 {
            run.is_seen_running(now);
            rests.push(rest(&mut run, now));
            now += Duration::from_secs(1);
        }
        assert!(rests[0] <= RESTART.0 && rests[4] >= RESTART.0 * 8, "{rests:?}");
        assert!(rests.iter().all(|rest| *rest <= RESTART.1) && rests[11] >= RESTART.1 / 2, "{rests:?}");
        assert_eq!(run.restarts, 12);
        run.is_seen_running(now);
        assert!(rest(&mut run, now + STABLE_AFTER) <= RESTART.0);
    }
}
