//! Measures how long `service scale` takes for the user while the cluster is busy.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;

use super::REST;
use crate::{
    args::Size,
    hosts::{Hosts, Whole},
    meter::{Meter, Rest},
    stage::Stage,
    stats::percentile,
    table::Table,
};

const SCALES: usize = 100;
const PAUSE: Duration = Duration::from_millis(100);

pub(super) fn run(sizes: &[Size]) -> anyhow::Result<()> {
    let stage = Stage::new()?;
    let mut hosts = Hosts::new(&stage)?;
    let table = Table::begin(
        "scale: calls of `service scale` on a small service, ten a second; CPU of the leader for each, beyond its use at rest",
        &["hosts", "tasks", "p50 ms", "p99 ms", "max ms", "CPU ms", "lost"],
    );
    for size in sizes {
        hosts.grow_to(size.count)?;
        let leader = stage.leader()?;
        let cluster = stage.cluster(leader);
        cluster.create_service("many", size.load(), None)?;
        cluster.create_service("small", 1, None)?;
        let all = Whole { running: size.load() + 1, endpoints: 0 };
        hosts.whole(all, Instant::now())?;
        hosts.counts();
        let (at_rest, _) = Rest::measure(&stage, REST)?.leader_and_follower(&stage)?;
        let (begun, meter, mut calls) = (Instant::now(), Meter::start(&stage)?, Vec::new());
        for replicas in [2, 1].into_iter().cycle().take(SCALES) {
            let call = Instant::now();
            cluster.scale("small", replicas)?;
            calls.push(call.elapsed().as_secs_f64() * 1e3);
            thread::sleep(PAUSE.saturating_sub(call.elapsed()));
        }
        let took = begun.elapsed().as_secs_f64();
        let cpu = stage.managers.iter().zip(meter.each()?).find(|(manager, _)| manager.node == leader.node);
        table.row(&[
            hosts.len() as f64,
            size.load() as f64,
            percentile(&calls, 0.5),
            percentile(&calls, 0.99),
            percentile(&calls, 1.0),
            (cpu.context("the leader is a manager")?.1 - at_rest * took) * 1e3 / SCALES as f64,
            hosts.counts().lost() as f64,
        ]);
        cluster.remove_service("many")?;
        cluster.remove_service("small")?;
        let none = Whole { running: 0, endpoints: 0 };
        hosts.whole(none, Instant::now())?;
    }
    drop(hosts);
    stage.end()
}
