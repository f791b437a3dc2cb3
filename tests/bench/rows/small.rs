//! Measures what Shoal's processes take of a small server: memory and CPU at rest, and memory during and after a burst.

use std::{
    thread,
    time::{Duration, Instant},
};

use shoal_tests::{
    Lab, Shape,
    footprint::{anonymous, cpu, one_task_each, processes, scale},
};

use crate::{args::Size, table::Table};

/// After this time without work, idle threads have ended and the others have returned their free memory.
const SETTLE: Duration = Duration::from_secs(20);
const REST: Duration = Duration::from_secs(20);

pub(super) fn run(sizes: &[Size]) -> anyhow::Result<()> {
    for size in sizes {
        for shape in [Shape { managers: 1, workers: 2 }, Shape { managers: 3, workers: 0 }] {
            let lab = Lab::up(shape, None)?;
            measure(&lab, size.count)?;
            lab.down()?;
        }
    }
    Ok(())
}

fn measure(lab: &Lab, burst: usize) -> anyhow::Result<()> {
    let hosts: Vec<&str> = lab.hosts().collect();
    let memory = || {
        thread::sleep(SETTLE);
        hosts.iter().map(|host| Ok(anonymous(lab, host)? as f64)).collect::<anyhow::Result<Vec<f64>>>()
    };
    let used = || {
        let of = |host: &&str| processes(lab, host)?.into_iter().map(cpu).sum::<anyhow::Result<Duration>>();
        hosts.iter().map(of).collect::<anyhow::Result<Vec<_>>>()
    };
    let count = || hosts.iter().map(|host| Ok(processes(lab, host)?.len())).collect::<anyhow::Result<Vec<_>>>();
    one_task_each(lab, "node.platform.os==linux")?;
    let (one, few) = (memory()?, count()?);
    let (begun, before) = (Instant::now(), used()?);
    thread::sleep(REST);
    let (after, rested) = (used()?, begun.elapsed());
    scale(lab, burst)?;
    let (full, many) = (memory()?, count()?);
    scale(lab, 0)?;
    let emptied = memory()?;
    let table = Table::begin(
        &format!("small: anonymous memory of all of Shoal's processes on {}, with one task each", hosts.join(", ")),
        &["MiB", "% of a core", "more tasks", "KiB for each", "MiB afterwards"],
    );
    for n in 0..hosts.len() {
        let more = (many[n] - few[n]) as f64;
        let idle = (after[n] - before[n]).div_duration_f64(rested) * 100.0;
        table.row(&[one[n] / 1024.0, idle, more, (full[n] - one[n]) / more, emptied[n] / 1024.0]);
    }
    Ok(())
}
