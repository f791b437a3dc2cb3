//! The loop that reads the counters for the host's [history](crate::history).

use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::{
    Host,
    history::{HostReading, Reading, STEP},
    memory::HostMemory,
};

/// The first step is short, so that a new daemon soon has figures.
const FIRST_STEP: Duration = Duration::from_secs(3);

/// Never returns.
pub(crate) async fn run(host: Host) {
    host.history().send_replace(Default::default());
    let (mut steps, mut last) = (interval_at(Instant::now() + FIRST_STEP, STEP), Instant::now());
    steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let reading = read(&host).await;
        let elapsed = std::mem::replace(&mut last, Instant::now()).elapsed();
        host.history().send_modify(|history| history.note(reading, elapsed));
        steps.tick().await;
    }
}

async fn read(host: &Host) -> Reading {
    let usage = host.usage().await;
    let disk_bytes = usage.disk.map(|disk| (disk.total_bytes.saturating_sub(disk.free_bytes), disk.total_bytes));
    let containers = usage.containers.into_iter().filter_map(|(name, it)| Some((name, (it.id, it.service, it.stats?))));
    let routes = usage.proxy.into_iter().flat_map(|counts| counts.routes);
    Reading {
        host: HostReading {
            disk_bytes: disk_bytes.unwrap_or_default(),
            ..parse(&std::fs::read_to_string("/proc/stat").unwrap_or_default(), HostMemory::read().unwrap_or_default())
        },
        containers: containers.collect(),
        routes: routes.map(|it| ((it.route, it.service), [it.classes.iter().sum(), it.classes[4]])).collect(),
    }
}

/// Reads proc_stat(5).
fn parse(stat: &str, memory: HostMemory) -> HostReading {
    let numbers = |line: &str| Vec::from_iter(line.split_whitespace().filter_map(|word| word.parse::<u64>().ok()));
    // The fourth and fifth times are idle. Those after the eighth are parts of the others.
    let times = stat.lines().find(|line| line.starts_with("cpu ")).map(numbers).unwrap_or_default();
    let (all, idle): (u64, u64) = (times.iter().take(8).sum(), times.iter().skip(3).take(2).sum());
    let processors = stat.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu ")).count();
    HostReading {
        processors: u32::try_from(processors).unwrap_or(u32::MAX),
        ticks: (all - idle, all),
        memory_bytes: (memory.total_bytes.saturating_sub(memory.available_bytes), memory.total_bytes),
        disk_bytes: (0, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_disks_and_the_cache_count_as_free() {
        let stat = "cpu  10 0 20 60 10 0 0 0 5 0\ncpu0 1 2 3\ncpu1 1 2 3\nintr 7\n";
        let read = parse(stat, HostMemory { total_bytes: 1000, available_bytes: 750 });
        assert_eq!((read.processors, read.ticks, read.memory_bytes), (2, (30, 100), (250, 1000)));
    }
}
