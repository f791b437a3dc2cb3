//! Measures everything at once: many tasks, a large overlay among them, and a user who scales a small service meanwhile.

use std::{
    env, process,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use shoal_proto::pb::service_spec::Mode;

use super::overlay::SUBNET;
use crate::{
    args::Size,
    cluster::Cluster,
    hosts::{Hosts, Whole},
    machine,
    meter::Meter,
    plot,
    stage::Stage,
    stats::percentile,
    table::Table,
};

/// Endpoints of the overlay for each host.
const ENDPOINTS: usize = 2;
/// How many replicas are added one by one.
const ADDED: usize = 5;
/// Managers delay a change that concerns many hosts, and an audit compares only what has arrived.
const DELIVERY: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);

pub(super) fn run(sizes: &[Size]) -> anyhow::Result<()> {
    let stage = Stage::new()?;
    let mut hosts = Hosts::new(&stage)?;
    stage.cluster(stage.leader()?).create_overlay("blue", SUBNET)?;
    let table = Table::begin(
        "together: created, until all run and all hosts know all endpoints; calls of `service scale` meanwhile",
        &[
            "hosts",
            "tasks",
            "endpoints",
            "create s",
            "managers CPU s",
            "hosts CPU s",
            "p50 ms",
            "p99 ms",
            "leader MiB",
            "rm s",
            "lost",
            "down",
            "wrong",
            "+1 port B",
            "+1 route B",
        ],
    );
    let (mut counts, mut times, mut memories) = (Vec::new(), Vec::new(), Vec::new());
    for size in sizes {
        hosts.grow_to(size.count)?;
        let before = hosts.ready()?;
        let leader = stage.leader()?;
        let cluster = stage.cluster(leader);
        let endpoints = ENDPOINTS * size.count;
        let others = size.load().checked_sub(endpoints + 1).context("there are two tasks for each host, and more")?;
        cluster.create_service("small", 1, None)?;
        hosts.counts();

        let (meter, own) = (Meter::start(&stage)?, machine::cpu(process::id())?);
        let (begun, is_done) = (Instant::now(), AtomicBool::new(false));
        let (services, took, calls) = thread::scope(|scope| {
            let scaling = scope.spawn(|| scale(&cluster, &is_done));
            let created = (|| {
                cluster.create_service("web", endpoints, Some("blue"))?;
                let services = cluster.create_services(others)?;
                // The small service has one replica half of the time.
                let took = hosts.whole(Whole { running: size.load(), endpoints }, begun)?;
                anyhow::Ok((services, took))
            })();
            is_done.store(true, Ordering::Relaxed);
            let calls = scaling.join().unwrap_or_else(|panicked| std::panic::resume_unwind(panicked))?;
            let (services, took) = created?;
            anyhow::Ok((services, took, calls))
        })?;
        let (of_managers, of_hosts) = (meter.each()?.iter().sum(), machine::cpu(process::id())? - own);
        let resident = machine::resident(stage.lab.daemon(&leader.name)?)?;
        let created = hosts.counts();

        let begun = Instant::now();
        let all = services.iter().map(String::as_str).chain(["web", "small"]);
        all.into_iter().try_for_each(|service| cluster.remove_service(service))?;
        let gone = hosts.whole(Whole { running: 0, endpoints: 0 }, begun)?;
        let removed = hosts.counts();
        table.row(&[
            hosts.len() as f64,
            size.load() as f64,
            endpoints as f64,
            took.as_secs_f64(),
            of_managers,
            of_hosts.as_secs_f64(),
            percentile(&calls, 0.5),
            percentile(&calls, 0.99),
            resident,
            gone.as_secs_f64(),
            (created.lost() + removed.lost()) as f64,
            before.fallen(&cluster.ready()?) as f64,
            (created.wrong + removed.wrong) as f64,
            one_more(&cluster, &hosts, false)?,
            one_more(&cluster, &hosts, true)?,
        ]);
        counts.push(hosts.len() as f64);
        times.push(took.as_secs_f64());
        memories.push(resident);
    }
    if sizes.len() > 1 {
        let path = env::current_exe()?.with_file_name("together.svg");
        plot::draw(&path, &counts, &[("seconds until all tasks run", times), ("MiB of the leader", memories)])?;
        println!("plot: {}", path.display());
    }
    drop(hosts);
    stage.end()
}

/// The bytes that each host gets for one more replica of a service that has one on every host, and a port or a route.
fn one_more(cluster: &Cluster<'_>, hosts: &Hosts<'_>, has_route: bool) -> anyhow::Result<f64> {
    let wait = |running| hosts.whole(Whole { running, endpoints: 0 }, Instant::now()).map(|_| thread::sleep(PAUSE));
    cluster.create_server("server", Mode::Replicas(u32::try_from(hosts.len())?), has_route)?;
    wait(hosts.len())?;
    audit(hosts)?;
    for replicas in hosts.len() + 1..=hosts.len() + ADDED {
        cluster.scale("server", replicas)?;
        wait(replicas)?;
    }
    let bytes = audit(hosts)?;
    cluster.remove_service("server")?;
    wait(0).map(|()| bytes as f64 / (hosts.len() * ADDED) as f64)
}

/// Waits until no more changes arrive, and checks that they add up. Returns how many bytes have arrived since the last count.
fn audit(hosts: &Hosts<'_>) -> anyhow::Result<u64> {
    hosts.settle(DELIVERY)?;
    let before = hosts.counts();
    hosts.audit()?;
    anyhow::ensure!(before.wrong + hosts.counts().wrong == 0, "the patches do not add up to the whole rows");
    Ok(before.bytes)
}

/// Scales the small service up and down until all is done. Returns how long each call took, in ms.
fn scale(cluster: &Cluster<'_>, is_done: &AtomicBool) -> anyhow::Result<Vec<f64>> {
    let mut calls = Vec::new();
    for replicas in [2, 1].into_iter().cycle() {
        let call = Instant::now();
        cluster.scale("small", replicas)?;
        calls.push(call.elapsed().as_secs_f64() * 1e3);
        if is_done.load(Ordering::Relaxed) {
            break;
        }
        thread::sleep(PAUSE.saturating_sub(call.elapsed()));
    }
    Ok(calls)
}
