//! Measures a global service with a published port. Every host learns of every other as a backend.

use std::{
    process,
    time::{Duration, Instant},
};

use shoal_proto::pb::service_spec::Mode;

use crate::{
    args::Size,
    hosts::{Hosts, Whole},
    machine,
    meter::Meter,
    stage::Stage,
    table::Table,
};

/// Longer than the longest pause of a busy manager between two messages to a host.
const QUIET: Duration = Duration::from_secs(6);

pub(super) fn run(sizes: &[Size]) -> anyhow::Result<()> {
    let stage = Stage::new()?;
    let mut hosts = Hosts::new(&stage)?;
    let table = Table::begin(
        "global: a service with a port is created, until all tasks run and all hosts know all backends",
        &["hosts", "create s", "managers CPU s", "hosts CPU s", "MB", "leader MiB", "lost", "down", "wrong"],
    );
    for size in sizes {
        hosts.grow_to(size.count)?;
        let before = hosts.ready()?;
        let leader = stage.leader()?;
        let cluster = stage.cluster(leader);
        hosts.counts();
        let (begun, meter, own) = (Instant::now(), Meter::start(&stage)?, machine::cpu(process::id())?);
        cluster.create_server("server", Mode::Global(true), false)?;
        hosts.whole(Whole { running: hosts.len(), endpoints: 0 }, begun)?;
        let took = hosts.know_backends(hosts.len(), begun)?;
        let (of_managers, of_hosts) = (meter.each()?.iter().sum(), machine::cpu(process::id())? - own);
        let (resident, created) = (machine::resident(stage.lab.daemon(&leader.name)?)?, hosts.counts());
        hosts.settle(QUIET)?;
        hosts.audit()?;
        table.row(&[
            hosts.len() as f64,
            took.as_secs_f64(),
            of_managers,
            of_hosts.as_secs_f64(),
            created.megabytes(),
            resident,
            created.lost() as f64,
            before.fallen(&cluster.ready()?) as f64,
            (created.wrong + hosts.counts().wrong) as f64,
        ]);
        cluster.remove_service("server")?;
        hosts.whole(Whole { running: 0, endpoints: 0 }, Instant::now())?;
    }
    drop(hosts);
    stage.end()
}
