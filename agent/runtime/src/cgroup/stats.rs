//! The resource usage of a container, from its cgroup (version 1 or 2).

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use crate::cgroup;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// CPU time since the container's start, over all CPUs.
    pub cpu_nanos: u64,
    /// The memory in use, without file cache that can be freed at once. Docker counts the same way.
    pub memory_bytes: u64,
    /// `None` if there is no limit.
    pub memory_limit_bytes: Option<u64>,
    /// The number of processes and threads.
    pub pids: u64,
    /// The part of the memory that is no cache of files at all, so that the kernel cannot free it without swap.
    pub unreclaimable_bytes: u64,
    /// In how many periods the container has reached its CPU limit, since its start.
    pub throttled_periods: u64,
    /// The bytes read from and written to block devices since its start. Version 1 does not count buffered writes.
    pub io_bytes: u64,
}

/// `None` if there is no such cgroup.
pub(crate) fn of(cgroup: &str) -> Option<Stats> {
    let dirs = cgroup::directories(cgroup);
    let cpu = number(&dirs, "cpuacct.usage").or_else(|| Some(field(&dirs, "cpu.stat", "usage_usec")? * 1000));
    let memory = number(&dirs, "memory.usage_in_bytes").or_else(|| number(&dirs, "memory.current"));
    let kinds = text(&dirs, "memory.stat").unwrap_or_default();
    let kind = |names: [&str; 2]| names.iter().find_map(|name| value(&kinds, name));
    let cache = kind(["total_inactive_file", "inactive_file"]);
    let unreclaimable = [["total_rss", "anon"], ["total_shmem", "shmem"]].into_iter().filter_map(kind);
    let limit = number(&dirs, "memory.limit_in_bytes").filter(|limit| *limit < UNLIMITED_BYTES);
    (!dirs.is_empty()).then(|| Stats {
        cpu_nanos: cpu.unwrap_or(0),
        memory_bytes: memory.unwrap_or(0).saturating_sub(cache.unwrap_or(0)),
        memory_limit_bytes: limit.or_else(|| number(&dirs, "memory.max")),
        pids: number(&dirs, "pids.current").unwrap_or_else(|| processes(cgroup).len() as u64),
        unreclaimable_bytes: unreclaimable.sum(),
        throttled_periods: field(&dirs, "cpu.stat", "nr_throttled").unwrap_or(0),
        io_bytes: field(&dirs, "blkio.throttle.io_service_bytes_recursive", "Total")
            .unwrap_or_else(|| transferred(&text(&dirs, "io.stat").unwrap_or_default())),
    })
}

/// Adds up `io.stat`, which has a line for each device.
fn transferred(devices: &str) -> u64 {
    let counts =
        devices.split_whitespace().filter_map(|word| word.strip_prefix("rbytes=").or(word.strip_prefix("wbytes=")));
    counts.filter_map(|count| count.parse::<u64>().ok()).sum()
}

/// Version 1 reports "no limit" as the largest number of whole pages.
const UNLIMITED_BYTES: u64 = 1 << 62;

/// The pids of all processes in the cgroup and those below it, as seen by this process.
pub(crate) fn processes(cgroup: &str) -> BTreeSet<i32> {
    let mut pids = BTreeSet::new();
    for dir in cgroup::directories(cgroup) {
        collect(&dir, &mut pids);
    }
    pids
}

fn collect(dir: &Path, pids: &mut BTreeSet<i32>) {
    let here = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    pids.extend(here.lines().filter_map(|pid| pid.parse().ok()).filter(|pid: &i32| *pid > 0));
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            collect(&entry.path(), pids);
        }
    }
}

/// Reads the number in a file, from the first hierarchy that has the file. The value `max` gives `None`.
fn number(dirs: &[PathBuf], file: &str) -> Option<u64> {
    text(dirs, file)?.trim().parse().ok()
}

fn field(dirs: &[PathBuf], file: &str, name: &str) -> Option<u64> {
    // In a hybrid system, two hierarchies have `cpu.stat`, with different fields.
    dirs.iter().find_map(|dir| value(&fs::read_to_string(dir.join(file)).ok()?, name))
}

fn value(fields: &str, name: &str) -> Option<u64> {
    fields.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

fn text(dirs: &[PathBuf], file: &str) -> Option<String> {
    dirs.iter().find_map(|dir| fs::read_to_string(dir.join(file)).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_of_cgroup_files_are_parsed() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("cpu.stat"), "usage_usec 5\nuser_usec 3\n").unwrap();
        fs::write(dir.path().join("memory.max"), "max\n").unwrap();
        fs::write(dir.path().join("memory.current"), "4096\n").unwrap();
        let dirs = [dir.path().join("none"), dir.path().to_owned()];
        assert_eq!(field(&dirs, "cpu.stat", "usage_usec"), Some(5));
        assert_eq!(field(&dirs, "cpu.stat", "usage"), None);
        assert_eq!((number(&dirs, "memory.max"), number(&dirs, "memory.current")), (None, Some(4096)));
    }
}
