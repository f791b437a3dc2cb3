//! The health of a container: the results of its probes so far, and when the next one is due.
//!
//! The rules are Docker's. The first probe is due one interval after the start. One success makes a container healthy
//! at once, and `retries` failures in a row make it unhealthy. Failures within the start period do not count before the
//! first success.
//!
//! Until its first success, a task is also probed in between, with growing pauses. These early probes can only succeed.

use shoal_common::{
    assignment::TaskAssignment,
    health::{CHECK_AWAITED, CHECK_FAILED, Health, HealthCheck, Probe},
};
use shoal_runtime::Runtime;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

use super::routed::{Reached, RouteWait};
use crate::probes::command::run_command;

/// The first and the longest pause between two early probes. Each is half as long again as the one before.
const EARLY_PAUSE: Duration = Duration::from_millis(100);
const EARLY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The checks of one container from one start to its end.
#[derive(Debug, Clone)]
pub(crate) struct HealthMonitor {
    probe: Probe,
    started: Instant,
    health: Health,
    /// The number of consecutive failures, without those of the start period.
    failures: u32,
    /// When the next probe is due. `None` while a probe runs.
    due: Option<Instant>,
    /// When the next probe is due whose failure counts.
    scheduled: Instant,
    /// Whether the running probe began before that.
    is_early: bool,
    /// The pause before the next early probe. `None`: there are none.
    early_pause: Option<Duration>,
    /// See [`shoal_common::health::StartChecks::grace`].
    pub(super) grace: Duration,
    why: String,
    routes: Option<RouteWait>,
}

/// The result of one probe: why it failed, if it did.
pub(crate) type Probed = Result<(), String>;

impl HealthMonitor {
    /// `known` is the health that an earlier daemon reported.
    pub(crate) fn new(probe: Probe, started: Instant, now: Instant, known: Health) -> Self {
        let mut watch = Self {
            probe,
            started,
            health: known,
            failures: 0,
            due: None,
            scheduled: now,
            is_early: false,
            early_pause: None,
            grace: Duration::ZERO,
            why: String::new(),
            routes: None,
        };
        watch.schedule(now);
        watch
    }

    /// Like [`Self::new`], for a task with or without a health check. `None` if there is nothing to check.
    pub(crate) fn of_task(
        task: &TaskAssignment,
        probe: Option<Probe>,
        started: Instant,
        now: Instant,
        known: Health,
    ) -> Option<Self> {
        let (checks, is_starting) = (&task.start_checks, known == Health::Starting);
        let Some(probe) = probe else {
            let (args, zero) = (Vec::new(), Duration::ZERO);
            let none =
                Probe { args, interval: zero, timeout: zero, start_period: zero, start_interval: zero, retries: 0 };
            let routes = Some(RouteWait::new(zero, now));
            let watch = Self { due: None, routes, ..Self::new(none, started, now, Health::Healthy) };
            return (is_starting && !task.route_ports.is_empty()).then_some(watch);
        };
        let routes = (is_starting && !task.route_ports.is_empty()).then(|| RouteWait::new(probe.start_period, now));
        let early_pause = (probe.start_interval == HealthCheck::DEFAULT_START_INTERVAL).then_some(EARLY_PAUSE);
        let mut watch = Self { routes, early_pause, grace: checks.grace, ..Self::new(probe, started, now, known) };
        watch.schedule(now);
        Some(watch)
    }

    pub(crate) fn health(&self) -> Health {
        let is_held = self.health == Health::Healthy && self.routes.is_some();
        if is_held { Health::Starting } else { self.health }
    }

    /// Why the container is unhealthy.
    pub(crate) fn why(&self) -> &str {
        if self.health == Health::Unhealthy { &self.why } else { "" }
    }

    /// What a starting container waits for.
    pub(crate) fn awaited(&self) -> String {
        match self.routes.as_ref().filter(|_| self.health == Health::Healthy) {
            Some(routes) => routes.why.clone(),
            None if self.why.is_empty() => CHECK_AWAITED.to_owned(),
            None => format!("{CHECK_AWAITED}: {}", self.why),
        }
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        self.due.into_iter().chain(self.routes.as_ref().and_then(|routes| routes.due)).min()
    }

    /// Returns the probe to run, if one is due.
    pub(crate) fn begin(&mut self, now: Instant) -> Option<Probe> {
        self.due.take_if(|due| now >= *due)?;
        self.is_early = self.early_pause.is_some() && now < self.scheduled;
        Some(self.probe.clone())
    }

    /// Whether an attempt to reach the task's routes is due.
    pub(super) fn begin_routes(&mut self, now: Instant) -> bool {
        self.routes.as_mut().and_then(|routes| routes.due.take_if(|due| now >= *due)).is_some()
    }

    pub(super) fn note_routes(&mut self, now: Instant, reached: Reached) {
        let Some(verdict) = self.routes.as_mut().and_then(|routes| routes.note(now, reached)) else { return };
        self.routes = None;
        if let Err(why) = verdict {
            (self.health, self.why, self.due) = (Health::Unhealthy, why, None);
        }
    }

    pub(crate) fn note(&mut self, now: Instant, probed: Probed) {
        match probed {
            Ok(()) => {
                self.failures = 0;
                self.health = Health::Healthy;
                self.why.clear();
            }
            Err(_) if self.is_early => return self.plan_next(now),
            Err(_) if self.is_excused(now) => {}
            // Only the first reason is kept, because each new one would cost an entry of the Raft log.
            Err(why) if self.health == Health::Starting && now < self.started + self.grace => {
                if self.why.is_empty() {
                    self.why = why;
                }
            }
            Err(why) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures >= self.probe.retries && self.health != Health::Unhealthy {
                    self.health = Health::Unhealthy;
                    self.why = format!("{CHECK_FAILED} {} times in a row: {why}", self.failures);
                }
            }
        }
        self.schedule(now);
    }

    fn schedule(&mut self, now: Instant) {
        self.scheduled = now + self.interval(now);
        self.plan_next(now);
    }

    fn plan_next(&mut self, now: Instant) {
        let pause = self.early_pause.filter(|_| self.health == Health::Starting);
        self.early_pause = pause.map(|pause| (pause * 3 / 2).min(EARLY_PAUSE_MAX));
        self.due = Some(pause.map_or(self.scheduled, |pause| self.scheduled.min(now + pause)));
    }

    /// Notes a probe that says nothing, because the container was frozen. A start period begins again.
    pub(crate) fn note_frozen(&mut self, now: Instant) {
        self.started = now;
        self.schedule(now);
    }

    /// Whether a failure does not count, because the container may still be getting ready.
    fn is_excused(&self, now: Instant) -> bool {
        self.health == Health::Starting && now < self.started + self.probe.start_period
    }

    fn interval(&self, now: Instant) -> Duration {
        if self.is_excused(now) { self.probe.start_interval } else { self.probe.interval }
    }
}

/// When a container started, on this process's clock. A start in the future counts as now.
pub(crate) fn started(at_ms: u64, now: Instant) -> Instant {
    let age = SystemTime::now().duration_since(UNIX_EPOCH + Duration::from_millis(at_ms)).unwrap_or_default();
    now.checked_sub(age).unwrap_or(now)
}

/// Runs one probe in a container. `None` if it has failed while the container was frozen, for want of a lease or for a
/// snapshot.
pub(crate) async fn probe(runtime: Runtime, container: String, probe: Probe) -> Option<Probed> {
    let begun = Instant::now();
    let probed = run_command(&runtime, &container, probe.args, probe.timeout).await;
    Some(probed).filter(|probed| probed.is_ok() || !runtime.was_frozen_since(&container, begun.into_std()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn example() -> Probe {
        Probe {
            args: vec!["probe".into()],
            interval: SECOND * 10,
            timeout: SECOND,
            start_period: Duration::ZERO,
            start_interval: SECOND,
            retries: 3,
        }
    }

    fn failed() -> Probed {
        Err("exit code 1".into())
    }

    #[test]
    fn enough_failures_in_a_row_make_it_unhealthy_and_one_success_healthy() {
        let now = Instant::now();
        let mut watch = HealthMonitor::new(example(), now, now, Health::Starting);
        for (probed, health) in [
            (failed(), Health::Starting),
            (failed(), Health::Starting),
            (Ok(()), Health::Healthy),
            (failed(), Health::Healthy),
            (failed(), Health::Healthy),
            (failed(), Health::Unhealthy),
            (failed(), Health::Unhealthy),
            (Ok(()), Health::Healthy),
        ] {
            watch.note(now, probed.clone());
            assert_eq!(watch.health(), health, "after {probed:?}");
            let why = "health check failed 3 times in a row: exit code 1";
            assert_eq!(watch.why(), if health == Health::Unhealthy { why } else { "" });
        }
        let mut never = HealthMonitor::new(example(), now, now, Health::Starting);
        (0..3).for_each(|_| never.note(now, failed()));
        assert_eq!(never.health(), Health::Unhealthy);
    }

    #[test]
    fn failures_within_the_start_period_count_after_the_first_success() {
        let now = Instant::now();
        let probe = Probe { start_period: SECOND * 60, retries: 1, ..example() };
        let mut watch = HealthMonitor::new(probe.clone(), now, now, Health::Starting);
        watch.note(now + SECOND * 59, failed());
        assert_eq!(watch.health(), Health::Starting);
        watch.note(now + SECOND * 60, failed());
        assert_eq!(watch.health(), Health::Unhealthy);

        let mut watch = HealthMonitor::new(probe, now, now, Health::Starting);
        watch.note(now + SECOND, Ok(()));
        watch.note(now + SECOND * 2, failed());
        assert_eq!(watch.health(), Health::Unhealthy);
    }

    #[test]
    fn probes_are_due_one_interval_apart_and_run_one_at_a_time() {
        let now = Instant::now();
        let mut watch =
            HealthMonitor::new(Probe { start_period: SECOND * 60, ..example() }, now, now, Health::Starting);
        assert_eq!(watch.due(), Some(now + SECOND), "the start interval");
        assert_eq!(watch.begin(now), None);
        assert!(watch.begin(now + SECOND).is_some());
        assert_eq!((watch.due(), watch.begin(now + SECOND * 100)), (None, None));
        watch.note(now + SECOND * 3, Ok(()));
        assert_eq!(watch.due(), Some(now + SECOND * 13), "the normal interval, after a success");
    }

    /// Runs the probes of a task as they fall due, until it is healthy or unhealthy. It is ready after `ready`.
    fn verdict(probe: Probe, grace: Duration, ready: Duration) -> (Health, Duration) {
        let (start, mut task) = (Instant::now(), crate::fixture::task(1));
        task.start_checks.grace = grace;
        let mut watch = HealthMonitor::of_task(&task, Some(probe), start, start, Health::Starting).unwrap();
        loop {
            let now = watch.due().unwrap();
            watch.begin(now).unwrap();
            watch.note(now, if now >= start + ready { Ok(()) } else { failed() });
            if watch.health() != Health::Starting {
                return (watch.health(), now - start);
            }
        }
    }

    #[test]
    fn a_ready_task_waits_for_no_interval_and_failures_count_on_dockers_schedule() {
        let usual = Probe { start_interval: HealthCheck::DEFAULT_START_INTERVAL, ..example() };
        let slow = Probe { interval: SECOND * 600, start_period: SECOND * 600, ..usual.clone() };
        assert_eq!(verdict(slow.clone(), Duration::ZERO, Duration::ZERO), (Health::Healthy, EARLY_PAUSE));
        assert!(verdict(slow, Duration::ZERO, SECOND).1 < SECOND * 2);
        assert_eq!(verdict(usual.clone(), Duration::ZERO, SECOND * 99), (Health::Unhealthy, SECOND * 30));
        assert_eq!(verdict(usual.clone(), SECOND * 600, SECOND * 99).0, Health::Healthy);
        assert_eq!(verdict(usual, SECOND * 600, SECOND * 999), (Health::Unhealthy, SECOND * 620));
    }

    #[test]
    fn the_health_from_an_earlier_daemon_holds_until_probes_change_it() {
        let now = Instant::now();
        let mut watch = HealthMonitor::new(example(), now, now, Health::Healthy);
        watch.note(now, failed());
        assert_eq!(watch.health(), Health::Healthy);
    }
}
