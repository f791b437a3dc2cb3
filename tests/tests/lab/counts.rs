//! Compares counts that do not depend on the machine's speed with those in `testdata/counts.json`, so that a change which
//! makes Shoal heavier is seen. The counts are of a debug build.

use std::{
    collections::BTreeMap,
    fs,
    process::{Child, Command},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use rustix::{
    process::{Pid, Signal, kill_process},
    thread::{CpuSet, sched_getaffinity, sched_setaffinity},
};
use shoal_proto::pb;
use shoal_tests::{
    Lab, Shape, control, eventually,
    footprint::{anonymous, one_task_each, scale},
    in_lab,
};

const RECORDED: &str = include_str!("../../testdata/counts.json");
/// A count may exceed the recorded one by so many percent.
const TOLERANCE: u64 = 15;
const CONTAINERS: u64 = 40;
const WRITES: u64 = 400;
/// Free memory goes back to the kernel well within this time.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often threads wait for each other, and return memory, depends on the machine.
const UNCOUNTED: &str = "trace=!futex,sched_yield,madvise,?epoll_wait,epoll_pwait,restart_syscall";

#[test]
fn slow_memory_and_system_calls_are_as_recorded() -> anyhow::Result<()> {
    use_two_cores()?;
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let mut counts = BTreeMap::new();
        // A count that stays too high fails the test only at its end, when all counts are known.
        let mut settled = |name: &'static str, count: &dyn Fn() -> anyhow::Result<u64>| {
            let low = eventually("free memory is returned", SETTLE_TIMEOUT, || compare(name, count()?));
            low.or_else(|_| count()).inspect(|count| _ = counts.insert(name, *count))
        };
        one_task_each(lab, "node.hostname==w1")?;
        settled("KiB of a manager with one task", &|| anonymous(lab, "m1"))?;
        let worker = settled("KiB of a worker with one task", &|| anonymous(lab, "w1"))?;
        let starts = system_calls(lab, "w1", || scale(lab, CONTAINERS as usize))?;
        settled("KiB for each further task", &|| Ok(anonymous(lab, "w1")?.saturating_sub(worker) / CONTAINERS))?;
        scale(lab, 0)?;
        settled("KiB of a worker after these tasks", &|| anonymous(lab, "w1"))?;
        let begun = Instant::now();
        let writing = system_calls(lab, "m1", || write(lab))?;
        // On a slow machine, more of the daemon's periodic work falls into that time.
        let took = begun.elapsed();
        let resting = system_calls(lab, "m1", || {
            thread::sleep(took);
            Ok(())
        })?;
        counts.insert("system calls to start a task", starts / CONTAINERS);
        counts.insert("system calls for a write", writing.saturating_sub(resting) / WRITES);
        eprintln!("{}", serde_json::to_string_pretty(&counts)?);
        counts.into_iter().try_for_each(|(name, count)| compare(name, count).map(drop))
    })
}

/// A daemon starts threads for each core. The lab inherits this limit.
fn use_two_cores() -> anyhow::Result<()> {
    let (allowed, mut two) = (sched_getaffinity(None)?, CpuSet::new());
    (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).take(2).for_each(|core| two.set(core));
    Ok(sched_setaffinity(None, &two)?)
}

fn compare(name: &str, count: u64) -> anyhow::Result<u64> {
    let recorded: BTreeMap<String, u64> = serde_json::from_str(RECORDED)?;
    let recorded = recorded.get(name).with_context(|| format!("{name:?} is not recorded"))?;
    ensure!(
        count * 100 <= recorded * (100 + TOLERANCE),
        "{name}: {count}, and {recorded} is recorded. If that is intended, change tests/testdata/counts.json"
    );
    Ok(count)
}

/// Creates and removes networks, one after another.
fn write(lab: &Lab) -> anyhow::Result<()> {
    let socket = lab.dir("m1")?.join("shoal.sock");
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut control = control(&socket);
        for _ in 0..WRITES / 2 {
            let spec = pb::NetworkSpec { name: "brief".into(), driver: "overlay".into(), ..Default::default() };
            control.create_network(pb::CreateNetworkRequest { spec: Some(spec), ..Default::default() }).await?;
            control.remove_network(pb::RemoveNetworkRequest { network: "brief".into(), ..Default::default() }).await?;
        }
        Ok(())
    })
}

/// A running strace. SIGINT makes it detach and write its summary.
struct Tracer(Child);

impl Drop for Tracer {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::INT);
        let _ = self.0.wait();
    }
}

/// Counts the system calls that the host's daemon and its new processes make during `work`.
fn system_calls(lab: &Lab, host: &str, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<u64> {
    let (pid, summary) = (lab.daemon(host)?, tempfile::NamedTempFile::new()?);
    let mut strace = Command::new("strace");
    strace.args(["-f", "-qq", "-c", "-U", "calls,name", "-e", UNCOUNTED, "-p", &pid.to_string(), "-o"]);
    let tracer = Tracer(strace.arg(summary.path()).spawn().context("run strace")?);
    eventually("all threads of the daemon are traced", SETTLE_TIMEOUT, || {
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            ensure!(!fs::read_to_string(thread?.path().join("status"))?.contains("TracerPid:\t0\n"), "one is not");
        }
        Ok(())
    })?;
    work()?;
    drop(tracer);
    let summary = fs::read_to_string(summary.path())?;
    let total = summary.lines().find_map(|line| line.strip_suffix("total")?.trim().parse().ok());
    total.with_context(|| format!("strace has no total: {summary}"))
}
