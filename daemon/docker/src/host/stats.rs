//! The resource usage of a container, in the shape from which Docker's clients compute their percentages.

use serde::Serialize;
use shoal_proto::pb;
use std::collections::BTreeMap;

use crate::{
    Empty,
    text::{NEVER, rfc3339},
};

/// One measurement of a running container.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sample {
    pub at_ms: u64,
    /// The time on the host's monotonic clock.
    pub at_nanos: u64,
    pub usage: pb::ContainerStats,
    /// The text of the container's `/proc/net/dev`. It is empty if the container is on another host.
    pub links: String,
}

/// What all measurements of a container have in common.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Subject {
    pub id: String,
    pub name: String,
    pub cpus: u64,
    /// The host's memory, which is shown as the limit of a container that has none.
    pub host_memory_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Stats {
    id: String,
    name: String,
    read: String,
    preread: String,
    cpu_stats: Cpu,
    precpu_stats: Cpu,
    memory_stats: Memory,
    pids_stats: Pids,
    blkio_stats: BlockIo,
    networks: BTreeMap<String, Link>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct Cpu {
    cpu_usage: CpuUsage,
    /// The CPU time that was available on all cores together.
    system_cpu_usage: u64,
    online_cpus: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct CpuUsage {
    total_usage: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct Memory {
    /// The usage without the file cache. The field `stats` stays empty, or clients would subtract the cache a second time.
    usage: u64,
    limit: u64,
    stats: Empty,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct Pids {
    current: u64,
}

/// Always empty, because hosts do not measure block I/O.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct BlockIo {
    io_service_bytes_recursive: [Empty; 0],
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct Link {
    rx_bytes: u64,
    rx_packets: u64,
    rx_errors: u64,
    rx_dropped: u64,
    tx_bytes: u64,
    tx_packets: u64,
    tx_errors: u64,
    tx_dropped: u64,
}

impl Subject {
    /// A sample is `None` while the container does not run.
    pub fn stats(&self, before: Option<&Sample>, now: Option<&Sample>) -> Stats {
        let time = |sample: Option<&Sample>| sample.map_or_else(|| NEVER.to_owned(), |sample| rfc3339(sample.at_ms));
        let cpu = |sample: &Sample| Cpu {
            cpu_usage: CpuUsage { total_usage: sample.usage.cpu_nanos },
            system_cpu_usage: sample.at_nanos.saturating_mul(self.cpus),
            online_cpus: self.cpus,
        };
        let memory = |Sample { usage, .. }: &Sample| Memory {
            usage: usage.memory_bytes,
            limit: if usage.memory_limit_bytes == 0 { self.host_memory_bytes } else { usage.memory_limit_bytes },
            stats: Empty {},
        };
        Stats {
            id: self.id.clone(),
            name: format!("/{}", self.name),
            read: time(now),
            preread: time(before),
            cpu_stats: now.map(cpu).unwrap_or_default(),
            precpu_stats: before.map(cpu).unwrap_or_default(),
            memory_stats: now.map(memory).unwrap_or_default(),
            pids_stats: Pids { current: now.map_or(0, |now| now.usage.pids) },
            blkio_stats: BlockIo::default(),
            networks: now.iter().flat_map(|now| now.links.lines()).filter_map(link).collect(),
        }
    }
}

/// Parses a line of `/proc/net/dev`. Returns `None` unless the link belongs to one of the container's networks.
fn link(line: &str) -> Option<(String, Link)> {
    let (name, counters) = line.trim_start().split_once(':').filter(|(name, _)| name.starts_with("eth"))?;
    let counters: Vec<u64> = counters.split_whitespace().map_while(|counter| counter.parse().ok()).collect();
    let [rx_bytes, rx_packets, rx_errors, rx_dropped, _, _, _, _, tx_bytes, tx_packets, tx_errors, tx_dropped] =
        *counters.first_chunk()?;
    let link = Link { rx_bytes, rx_packets, rx_errors, rx_dropped, tx_bytes, tx_packets, tx_errors, tx_dropped };
    Some((name.to_owned(), link))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_formula_gives_the_share_of_one_core() {
        let sample = |at_nanos, cpu_nanos| Sample {
            at_nanos,
            usage: pb::ContainerStats { cpu_nanos, ..Default::default() },
            links: "Inter-|\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  eth0: 10 1 0 0 0 0 0 0 20 2 0 0 0 0 0 0\n"
                .into(),
            at_ms: 1,
        };
        let subject = Subject { cpus: 4, host_memory_bytes: 9, ..Subject::default() };
        let Stats { cpu_stats: now, precpu_stats: before, networks, memory_stats, .. } =
            subject.stats(Some(&sample(1000, 100)), Some(&sample(2000, 600)));
        let busy = now.cpu_usage.total_usage - before.cpu_usage.total_usage;
        assert_eq!(100 * busy * now.online_cpus / (now.system_cpu_usage - before.system_cpu_usage), 50);
        assert_eq!((networks.len(), networks["eth0"].rx_bytes, networks["eth0"].tx_bytes), (1, 10, 20));
        assert_eq!(memory_stats.limit, 9);
    }
}
