//! What a host, its containers and its routes have used in the last hour, and which containers are at a limit. It does no I/O.
//!
//! The figures stay in this host's memory until somebody asks, so they cost the managers nothing.

use shoal_common::{WorkloadId, condition::Condition, finding::Code};
use shoal_proto::pb;
use shoal_runtime::Stats;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use crate::health::WorkloadCondition;

pub(crate) const STEP: Duration = Duration::from_secs(15);
const STEPS: usize = 240;
/// A series takes about 1 KiB, so all take less than 8 MiB. That is enough for the most tasks that a host may have.
const MAX_SERIES: usize = 6144;
/// A container is at a limit if this many readings in a row say so.
const AT_LIMIT_STEPS: u8 = 2;
const MEMORY_PERCENT: u64 = 90;
const THROTTLED_PERCENT: u64 = 25;
/// The period in which the kernel enforces a CPU limit.
const CPU_PERIOD_MS: u128 = 100;

/// The counters and gauges of one instant.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reading {
    pub(crate) host: HostReading,
    /// By name, each with its id and its service.
    pub(crate) containers: BTreeMap<String, (WorkloadId, String, Stats)>,
    /// By route and service: all requests, and those with a status of 500 or more.
    pub(crate) routes: BTreeMap<(String, String), [u64; 2]>,
}

/// Each pair is a part and its whole.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct HostReading {
    pub(crate) processors: u32,
    pub(crate) ticks: (u64, u64),
    pub(crate) memory_bytes: (u64, u64),
    pub(crate) disk_bytes: (u64, u64),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    service: String,
    name: String,
    metric: &'static str,
}

#[derive(Debug, Default)]
struct Series {
    values: VecDeque<f32>,
    limit: f32,
    /// For how many steps its subject has been gone.
    absent: usize,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    series: BTreeMap<Key, Series>,
    last: Option<Reading>,
    /// For how many steps each container has been at a limit.
    at_limit: BTreeMap<(WorkloadId, Code), u8>,
    pub(crate) load: Option<pb::HostLoad>,
    pub(crate) conditions: Vec<WorkloadCondition>,
}

fn percent((part, whole): (u64, u64)) -> u32 {
    part.saturating_mul(100).checked_div(whole).map_or(0, |it| it.min(100) as u32)
}

impl History {
    /// Adds one step. `elapsed` is the time since the last reading. The first reading only sets the counters.
    pub(crate) fn note(&mut self, now: Reading, elapsed: Duration) {
        let Some(before) = self.last.replace(now.clone()) else { return };
        let (mut values, mut limited) = (BTreeMap::new(), Vec::new());
        let mut put = |service: &str, name: &str, metric, value: f32, limit: u64| {
            values.insert(Key { service: service.to_owned(), name: name.to_owned(), metric }, (value, limit as f32));
        };
        let HostReading { processors, ticks, memory_bytes, disk_bytes } = now.host;
        let ticks = (ticks.0.saturating_sub(before.host.ticks.0), ticks.1.saturating_sub(before.host.ticks.1));
        put("", "", "cpu", ticks.0 as f32 / ticks.1.max(1) as f32 * processors as f32, processors.into());
        put("", "", "memory", memory_bytes.0 as f32, memory_bytes.1);
        put("", "", "disk", disk_bytes.0 as f32, disk_bytes.1);
        let [cpu_percent, memory_percent, disk_percent] = [ticks, memory_bytes, disk_bytes].map(percent);
        self.load = Some(pb::HostLoad { cpu_percent, memory_percent, disk_percent });
        for (name, (id, service, stats)) in &now.containers {
            // The counters of a new container begin at zero.
            let old = before.containers.get(name).filter(|(old, _, it)| old == id && it.cpu_nanos <= stats.cpu_nanos);
            let old = old.map(|(.., it)| *it).unwrap_or_default();
            let rate = |now: u64, before: u64| now.saturating_sub(before) as f32 / elapsed.as_secs_f32();
            put(service, name, "cpu", rate(stats.cpu_nanos, old.cpu_nanos) / 1e9, 0);
            put(service, name, "memory", stats.memory_bytes as f32, stats.memory_limit_bytes.unwrap_or(0));
            put(service, name, "io", rate(stats.io_bytes, old.io_bytes), 0);
            limited.extend(limits(stats, &old, elapsed).map(|(code, message)| (*id, code, message)));
        }
        for (key @ (route, service), counts) in &now.routes {
            let old = before.routes.get(key).filter(|old| old[0] <= counts[0]).copied().unwrap_or_default();
            put(service, route, "requests", (counts[0] - old[0]) as f32, 0);
            put(service, route, "errors", counts[1].saturating_sub(old[1]) as f32, 0);
        }
        self.add(values);
        let steps = |key| self.at_limit.get(&key).map_or(1, |steps| steps.saturating_add(1));
        self.at_limit = limited.iter().map(|(id, code, _)| ((*id, *code), steps((*id, *code)))).collect();
        limited.retain(|(id, code, _)| self.at_limit[&(*id, *code)] >= AT_LIMIT_STEPS);
        let condition =
            |(id, code, text): (_, _, String)| WorkloadCondition::of_container(id, Condition::warning(code, &text));
        self.conditions = limited.into_iter().map(condition).collect();
    }

    fn add(&mut self, mut values: BTreeMap<Key, (f32, f32)>) {
        let is_full =
            self.series.len() + values.keys().filter(|key| !self.series.contains_key(key)).count() > MAX_SERIES;
        self.series.retain(|key, series| {
            let found = values.remove(key);
            series.absent = if found.is_some() { 0 } else { series.absent + 1 };
            let (value, limit) = found.unwrap_or((0.0, 0.0));
            series.values.drain(..(series.values.len() + 1).saturating_sub(STEPS));
            series.values.push_back(value);
            series.limit = limit;
            series.absent < if is_full { 1 } else { STEPS }
        });
        let new = values.into_iter().take(MAX_SERIES.saturating_sub(self.series.len()));
        self.series.extend(new.map(|(key, (value, limit))| (key, Series { values: [value].into(), limit, absent: 0 })));
    }

    /// The series of one service. With an empty name: those of the host, and of the containers that it has now.
    pub(crate) fn of(&self, service: &str) -> Vec<pb::Series> {
        let is_asked = |(key, series): &(&Key, &Series)| match service {
            "" => series.absent == 0 && !["requests", "errors"].contains(&key.metric),
            service => key.service == service,
        };
        let row = |(key, series): (&Key, &Series)| pb::Series {
            name: key.name.clone(),
            service: key.service.clone(),
            metric: key.metric.to_owned(),
            values: series.values.iter().copied().collect(),
            limit: series.limit,
        };
        self.series.iter().filter(is_asked).map(row).collect()
    }
}

/// The limits at which a container has been during one step.
fn limits(now: &Stats, before: &Stats, elapsed: Duration) -> impl Iterator<Item = (Code, String)> + use<> {
    let periods = u64::try_from(elapsed.as_millis() / CPU_PERIOD_MS).unwrap_or(u64::MAX);
    let throttled = percent((now.throttled_periods.saturating_sub(before.throttled_periods), periods));
    let (used, limit) = (now.unreclaimable_bytes, now.memory_limit_bytes.unwrap_or(0));
    let cpu = (u64::from(throttled) >= THROTTLED_PERCENT)
        .then(|| (Code::CpuThrottled, format!("it reaches its CPU limit {throttled} % of the time")));
    let memory = (u64::from(percent((used, limit))) >= MEMORY_PERCENT)
        .then(|| (Code::MemoryNearLimit, format!("it uses {} of its {} MiB", used >> 20, limit >> 20)));
    cpu.into_iter().chain(memory)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(tasks: impl IntoIterator<Item = (u64, Stats)>) -> Reading {
        let row = |(n, stats)| (format!("web.{n}"), (WorkloadId(n), "web".to_owned(), stats));
        Reading { containers: tasks.into_iter().map(row).collect(), ..Reading::default() }
    }

    #[test]
    fn the_history_is_bounded_whatever_comes_and_goes() {
        let mut history = History::default();
        for step in 0..2 * STEPS as u64 {
            history.note(reading((0..30).map(|n| (step * n, Stats::default()))), STEP);
            assert!(
                history.series.len() <= MAX_SERIES && history.series.values().all(|it| it.values.capacity() <= 256)
            );
        }
        assert!(history.of("web").iter().any(|it| it.name == "web.0" && it.values.len() == STEPS));
        (0..STEPS).for_each(|_| history.note(Reading::default(), STEP));
        assert_eq!((history.of("web").len(), history.of("").len()), (0, 3));
    }

    #[test]
    fn a_container_that_starts_again_has_no_negative_rate() {
        let mut history = History::default();
        for seconds in [0, 15, 45, 3] {
            history.note(reading([(1, Stats { cpu_nanos: seconds * 1_000_000_000, ..Stats::default() })]), STEP);
        }
        let percents = history.of("web").swap_remove(0).values.into_iter().map(|cores| (cores * 100.0).round() as u32);
        assert_eq!(Vec::from_iter(percents), [100, 200, 20]);
    }

    #[test]
    fn a_limit_counts_after_two_steps_and_a_cache_never() {
        let (mut history, mut throttled_periods) = (History::default(), 0);
        let steps = [(0, 0), (150, 95), (0, 10), (40, 95), (40, 95), (30, 50)].map(|(throttled, mib): (u64, u64)| {
            throttled_periods += throttled;
            let (memory_bytes, memory_limit_bytes) = (100 << 20, Some(100 << 20));
            let stats = Stats {
                memory_bytes,
                memory_limit_bytes,
                unreclaimable_bytes: mib << 20,
                throttled_periods,
                ..Stats::default()
            };
            history.note(reading([(1, stats)]), STEP);
            history.conditions.len()
        });
        assert_eq!(steps, [0, 0, 0, 0, 2, 0]);
    }
}
