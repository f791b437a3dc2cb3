//! Measures how long a load of real containers takes on lab hosts, for Shoal and, on the same hosts, for Docker Swarm.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::ensure;
use shoal_tests::{Lab, control, eventually};
use tokio::runtime::Builder;

use super::REST;
use crate::{
    cluster::Cluster,
    machine,
    stats::median,
    swarm::{self, Swarm},
    table::Table,
};

const ROUNDS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The directory with the network namespaces of a host's tasks.
const NETNS: &str = "/run/shoal/netns";

type Act<'a> = &'a dyn Fn() -> anyhow::Result<()>;

/// How to create so many tasks, and how to remove them.
pub(super) struct Load<'a> {
    pub(super) tasks: usize,
    pub(super) create: Act<'a>,
    pub(super) remove: Act<'a>,
}

/// What one round of one system took.
#[derive(Debug, Clone, Copy)]
struct Took {
    create: f64,
    /// CPU time of the whole machine for each task, beyond its use at rest.
    cpu_ms: f64,
    remove: f64,
}

impl Took {
    const NOTHING: Took = Took { create: f64::NAN, cpu_ms: f64::NAN, remove: f64::NAN };
}

pub(super) fn begin(title: &str) -> Table {
    Table::begin(
        &format!(
            "{title}, on an overlay of 5 hosts, until all run; CPU of the machine for each; removed, until nothing is left"
        ),
        &["tasks", "Shoal s", "CPU ms", "rm s", "Swarm s", "CPU ms", "rm s", "ratio s", "ratio CPU"],
    )
}

/// Prints a line for each round. The systems take turns.
pub(super) fn compare(
    table: &Table,
    lab: &Lab,
    own: &Load<'_>,
    other: Option<(&Swarm<'_>, &Load<'_>)>,
) -> anyhow::Result<()> {
    // A command for each look would take a fifth of the machine.
    let (runtime, socket) = (Builder::new_current_thread().enable_all().build()?, lab.dir("m1")?.join("shoal.sock"));
    let cluster = Cluster::new(runtime.block_on(async { control(&socket) }), &runtime);
    let mut ratios = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let shoal = measure(lab, own, NETNS, &|| cluster.running())?;
        let swarm = other.map(|(swarm, load)| measure(lab, load, swarm::NETNS, &|| swarm.running())).transpose()?;
        let swarm = swarm.unwrap_or(Took::NOTHING);
        let ratio = (swarm.create / shoal.create, swarm.cpu_ms / shoal.cpu_ms);
        ratios.0.push(ratio.0);
        ratios.1.push(ratio.1);
        let figures = [shoal, swarm].map(|took| [took.create, took.cpu_ms, took.remove]);
        table.row(&[&[own.tasks as f64], &figures[0][..], &figures[1], &[ratio.0, ratio.1]].concat());
    }
    if other.is_some() {
        println!("medians: {:.1} times the time, {:.1} times the CPU", median(&ratios.0), median(&ratios.1));
    }
    Ok(())
}

fn measure(
    lab: &Lab,
    load: &Load<'_>,
    netns: &str,
    running: &dyn Fn() -> anyhow::Result<usize>,
) -> anyhow::Result<Took> {
    let before = namespaces(lab, netns)?;
    let (begun, busy) = (Instant::now(), machine::busy()?);
    thread::sleep(REST);
    let idle = (machine::busy()? - busy) / begun.elapsed().as_secs_f64();

    let (begun, busy) = (Instant::now(), machine::busy()?);
    (load.create)()?;
    while running()? < load.tasks {
        ensure!(begun.elapsed() < TIMEOUT, "{} of {} tasks run after {TIMEOUT:?}", running()?, load.tasks);
        // Each look costs CPU time, and the result is still right within 2 %.
        thread::sleep(LOOK_EVERY.max(begun.elapsed() / 50));
    }
    let took = begun.elapsed().as_secs_f64();
    let cpu_ms = (machine::busy()? - busy - idle * took) * 1e3 / load.tasks as f64;

    let begun = Instant::now();
    (load.remove)()?;
    eventually("no network namespace is left", TIMEOUT, || {
        let left = namespaces(lab, netns)?;
        ensure!(left <= before, "{left}, not {before}");
        Ok(())
    })?;
    Ok(Took { create: took, cpu_ms, remove: begun.elapsed().as_secs_f64() })
}

/// The number of entries in this directory on all hosts.
fn namespaces(lab: &Lab, dir: &str) -> anyhow::Result<usize> {
    let count = |host| Ok(lab.exec(host, ["ls", dir])?.success()?.lines().count());
    lab.hosts().map(count).sum()
}
