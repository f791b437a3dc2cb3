//! Measures a failover: kills the leader while hosts are connected.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};

use crate::{
    args::Size,
    hosts::{Hosts, Whole},
    stage::Stage,
    table::Table,
    throttle::Throttle,
};

/// The row gives up after this long without an acknowledged write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The verdicts of a new leader take a node timeout, which is 25 s with 10,000 hosts.
const VERDICTS_TIMEOUT: Duration = Duration::from_secs(35);

/// If the managers `are_slow`, the load of a size is the percentage of a core that each has, and each host has one task.
pub(super) fn run(sizes: &[Size], are_slow: bool) -> anyhow::Result<()> {
    let stage = Stage::new()?;
    let mut hosts = Hosts::new(&stage)?;
    let table = Table::begin(
        "failover: from `kill -9` of the leader until a write is acknowledged, and until all hosts have a session",
        &["hosts", "tasks", "write s", "sessions s", "lost with it", "with others", "down", "connections"],
    );
    for size in sizes {
        let tasks = if are_slow { size.count } else { size.load() };
        hosts.grow_to(size.count)?;
        let leader = stage.leader()?;
        let other = stage.cluster(stage.followers(leader).next().context("there are followers")?);
        let services = other.create_services(tasks)?;
        other.create_service("empty", 0, None)?;
        let all = Whole { running: tasks, endpoints: 0 };
        hosts.whole(all, Instant::now())?;
        let before = hosts.ready()?;
        let slow = stage.followers(leader).filter(|_| are_slow);
        let slow = slow.map(|manager| Throttle::new(stage.lab.daemon(&manager.name)?, size.load()));
        let throttles = slow.collect::<anyhow::Result<Vec<_>>>()?;
        hosts.counts();

        let begun = Instant::now();
        let pid = Pid::from_raw(stage.lab.daemon(&leader.name)?.cast_signed()).context("a daemon has a number")?;
        kill_process(pid, Signal::KILL)?;
        // A manager gives up a write after 5 s, so try again.
        while other.scale("empty", 0).is_err() && begun.elapsed() < WRITE_TIMEOUT {}
        let write = begun.elapsed();
        // Hosts of the killed manager notice its end before the write is done.
        hosts.connected()?;
        let sessions = begun.elapsed();
        thread::sleep(VERDICTS_TIMEOUT);
        let counts = hosts.counts();
        drop(throttles);
        let with_leader = counts.lost.get(&leader.node).copied().unwrap_or_default();
        table.row(&[
            hosts.len() as f64,
            tasks as f64,
            write.as_secs_f64(),
            sessions.as_secs_f64(),
            with_leader as f64,
            (counts.lost() - with_leader) as f64,
            before.fallen(&other.ready()?) as f64,
            counts.connections as f64,
        ]);

        stage.lab.lab(["start", &leader.name])?.success()?;
        services.iter().map(String::as_str).chain(["empty"]).try_for_each(|service| other.remove_service(service))?;
        let none = Whole { running: 0, endpoints: 0 };
        hosts.whole(none, Instant::now())?;
    }
    drop(hosts);
    stage.end()
}
