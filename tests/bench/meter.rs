//! Measures the managers' CPU time.

use std::{
    thread,
    time::{Duration, Instant},
};

use crate::{
    machine,
    stage::{Manager, Stage},
};

/// The managers are still busy for a moment after a large change. That must not count as their use at rest.
const SETTLES: Duration = Duration::from_secs(1);

/// CPU seconds of each manager since the meter was started, in the order of [`Stage::managers`].
pub(crate) struct Meter<'a> {
    stage: &'a Stage,
    begun: Instant,
    before: Vec<f64>,
}

impl<'a> Meter<'a> {
    pub(crate) fn start(stage: &'a Stage) -> anyhow::Result<Self> {
        Ok(Self { stage, begun: Instant::now(), before: seconds(stage)? })
    }

    pub(crate) fn each(&self) -> anyhow::Result<Vec<f64>> {
        Ok(seconds(self.stage)?.iter().zip(&self.before).map(|(now, before)| now - before).collect())
    }

    /// The sum of all managers, minus their use at rest.
    pub(crate) fn beyond(&self, rest: &Rest) -> anyhow::Result<f64> {
        let idle: f64 = rest.0.iter().sum::<f64>() * self.begun.elapsed().as_secs_f64();
        Ok((self.each()?.iter().sum::<f64>() - idle).max(0.0))
    }
}

fn seconds(stage: &Stage) -> anyhow::Result<Vec<f64>> {
    let of = |manager: &Manager| Ok(machine::cpu(stage.lab.daemon(&manager.name)?)?.as_secs_f64());
    stage.managers.iter().map(of).collect()
}

/// The cores that each manager uses while nothing changes, for heartbeats and Raft.
pub(crate) struct Rest(Vec<f64>);

impl Rest {
    pub(crate) fn measure(stage: &Stage, during: Duration) -> anyhow::Result<Self> {
        thread::sleep(SETTLES);
        let meter = Meter::start(stage)?;
        thread::sleep(during);
        let took = meter.begun.elapsed().as_secs_f64();
        Ok(Self(meter.each()?.into_iter().map(|cpu| cpu / took).collect()))
    }

    /// The use of the leader, and the average of its followers.
    pub(crate) fn leader_and_follower(&self, stage: &Stage) -> anyhow::Result<(f64, f64)> {
        let leader = stage.leader()?.node;
        let of = |leads: bool| {
            let cores = stage.managers.iter().zip(&self.0).filter(move |(m, _)| (m.node == leader) == leads);
            cores.map(|(_, cores)| *cores)
        };
        Ok((of(true).sum(), of(false).sum::<f64>() / of(false).count().max(1) as f64))
    }
}
