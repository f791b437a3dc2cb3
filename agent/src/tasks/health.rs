//! The health of a container: the results of its probes so far, and when the next one is due.
//!
//! The rules are Docker's. The first probe is due one interval after the start. One success makes a container healthy
//! at once, and `retries` failures in a row make it unhealthy. Failures within the start period do not count before the
//! first success.

use futures::StreamExt;
use shoal_common::{
    WorkloadId, chain,
    health::{CHECK_FAILED, Health, Probe},
};
use shoal_runtime::{ExecConfig, Runtime};
use std::{
    net::{IpAddr, Ipv4Addr},
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::time::Instant;

use crate::{Host, probes};

/// How much of a probe's output is kept, as in Docker.
const OUTPUT_BYTES: usize = 4096;
/// How long after its timeout a probe may take to be killed. Then it counts as failed.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// The first pause between two checks of routed ports, for how long that holds, and the later pause.
const PORT_CHECKS: (Duration, Duration, Duration) =
    (Duration::from_millis(50), Duration::from_secs(5), Duration::from_millis(500));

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
    why: String,
    /// Whether it only waits for the routed ports of a task that has no health check.
    awaits_ports: bool,
}

/// The result of one probe: why it failed, if it did.
pub(crate) type Probed = Result<(), String>;

impl HealthMonitor {
    /// `known` is the health that an earlier daemon reported.
    pub(crate) fn new(probe: Probe, started: Instant, now: Instant, known: Health) -> Self {
        let mut watch =
            Self { probe, started, health: known, failures: 0, due: None, why: String::new(), awaits_ports: false };
        watch.due = Some(now + watch.interval(now));
        watch
    }

    /// The task counts as starting until its routed ports accept connections. It is not checked after that.
    pub(crate) fn of_ports(now: Instant) -> Self {
        let (start_interval, start_period, interval) = PORT_CHECKS;
        let probe =
            Probe { args: Vec::new(), interval, timeout: interval, start_period, start_interval, retries: u32::MAX };
        Self { awaits_ports: true, why: "its routed ports".to_owned(), ..Self::new(probe, now, now, Health::Starting) }
    }

    pub(crate) fn awaits_ports(&self) -> bool {
        self.awaits_ports
    }

    pub(crate) fn health(&self) -> Health {
        self.health
    }

    /// Why the container is unhealthy, or what is wrong with the port that it awaits.
    pub(crate) fn why(&self) -> &str {
        &self.why
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the probe to run, if one is due.
    pub(crate) fn begin(&mut self, now: Instant) -> Option<Probe> {
        self.due.take_if(|due| now >= *due).map(|_| self.probe.clone())
    }

    pub(crate) fn note(&mut self, now: Instant, probed: Probed) {
        match probed {
            Ok(()) => {
                self.failures = 0;
                self.health = Health::Healthy;
                self.why.clear();
            }
            Err(why) if self.awaits_ports => self.why = why,
            Err(_) if self.is_excused(now) => {}
            Err(why) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures >= self.probe.retries && self.health != Health::Unhealthy {
                    self.health = Health::Unhealthy;
                    self.why = format!("{CHECK_FAILED} {} times in a row: {why}", self.failures);
                }
            }
        }
        self.due = (!self.awaits_ports || self.health == Health::Starting).then(|| now + self.interval(now));
    }

    /// Notes a probe that says nothing, because the container was frozen. A start period begins again.
    pub(crate) fn note_frozen(&mut self, now: Instant) {
        self.started = now;
        self.due = Some(now + self.interval(now));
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

/// Connects to each routed port of a task, from inside its network namespace.
pub(crate) async fn probe_ports(host: Host, id: WorkloadId, limit: Duration) -> Option<Probed> {
    let task = host.assignment().tasks.get(&id).cloned()?;
    let own = task.endpoints.iter().flat_map(|it| it.addresses()).find(IpAddr::is_ipv4)?;
    let ns = probes::namespace(&host, Some(id)).ok()?;
    for &port in task.route_ports.keys() {
        if ns.tcp_stream((own, port).into(), limit).await.is_err() {
            let is_inside = ns.tcp_stream((Ipv4Addr::LOCALHOST, port).into(), limit).await.is_ok();
            let state =
                if is_inside { "it listens only at 127.0.0.1, and should at 0.0.0.0" } else { "nothing listens there" };
            return Some(Err(format!("its routed port {port}: {state}")));
        }
    }
    Some(Ok(()))
}

/// Runs one probe in a container. `None` if it has failed while the container was frozen, for want of a lease or for a
/// snapshot.
pub(crate) async fn probe(runtime: Runtime, container: String, probe: Probe) -> Option<Probed> {
    let begun = Instant::now();
    let probed = run_command(&runtime, &container, probe.args, probe.timeout).await;
    Some(probed).filter(|probed| probed.is_ok() || !runtime.was_frozen_since(&container, begun.into_std()))
}

/// Runs a command in a container. The error has its exit code, and the beginning of its output.
pub(crate) async fn run_command(runtime: &Runtime, container: &str, args: Vec<String>, limit: Duration) -> Probed {
    let begun = Instant::now();
    let config = ExecConfig { args, time_limit: Some(limit), ..ExecConfig::default() };
    let too_long = || format!("it took longer than {}", humantime::format_duration(limit));
    let run = async {
        let mut session = runtime.exec(container, config).await.map_err(|e| chain(&e))?;
        let mut output = Vec::new();
        while let Some((_, piece)) = session.output.next().await {
            let free_bytes = OUTPUT_BYTES.saturating_sub(output.len());
            output.extend_from_slice(&piece[..piece.len().min(free_bytes)]);
        }
        let code = session.exit.await.map_err(|e| chain(&e))?;
        Ok::<_, String>((code, String::from_utf8_lossy(&output).trim().to_owned()))
    };
    match tokio::time::timeout(limit + KILL_TIMEOUT, run).await {
        Ok(Ok((0, _))) => Ok(()),
        Ok(Ok(_)) if begun.elapsed() >= limit => Err(too_long()),
        Ok(Ok((code, said))) if said.is_empty() => Err(format!("exit code {code}")),
        Ok(Ok((code, said))) => Err(format!("exit code {code}: {said}")),
        Ok(Err(why)) => Err(why),
        Err(_) => Err(too_long()),
    }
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

    #[test]
    fn the_health_from_an_earlier_daemon_holds_until_probes_change_it() {
        let now = Instant::now();
        let mut watch = HealthMonitor::new(example(), now, now, Health::Healthy);
        watch.note(now, failed());
        assert_eq!(watch.health(), Health::Healthy);
    }
}
