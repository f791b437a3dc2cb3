//! Simulated hosts. Each joins with its own key, keeps a session with a manager, and holds its assignment.

mod held;
mod ingress;
mod join;
mod networks;
mod session;
mod tally;
mod wire;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use shoal_common::NodeId;
use shoal_rt::JoinToken;
use tokio::task::JoinSet;

use crate::{cluster::Ready, stage::Stage};
use held::Shown;
use networks::Changes;
use session::Host;
use tally::Tally;

pub(crate) use tally::Counts;

/// The prefix of the simulated hosts' names.
pub(crate) const NAME: &str = "simulated-";
/// How many hosts join at the same time.
const JOINING: usize = 16;
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);
/// The row gives up if nothing changes for this time.
const TIMEOUT: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// The pause after a look is at least this multiple of its time. A look at a million tasks takes the managers' cores.
const LOOKS_APART: u32 = 50;
const PROGRESS_EVERY: Duration = Duration::from_secs(30);
/// How many hosts compare their assignment with a full one.
const AUDITED: usize = 10;
const AUDIT_TIMEOUT: Duration = Duration::from_secs(10);

/// What all simulated hosts share.
struct Common {
    token: JoinToken,
    managers: BTreeMap<NodeId, SocketAddr>,
    changes: Changes,
    tally: Tally,
    heartbeats: tokio::runtime::Handle,
}

pub(crate) struct Hosts<'a> {
    stage: &'a Stage,
    common: Arc<Common>,
    hosts: Vec<Arc<Host>>,
}

/// The state to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Whole {
    /// The sum over all hosts of running tasks whose reports were acknowledged.
    pub(crate) running: usize,
    /// Every host with a task must know this many endpoints, all serving; other hosts none.
    pub(crate) endpoints: usize,
}

impl<'a> Hosts<'a> {
    pub(crate) fn new(stage: &'a Stage) -> anyhow::Result<Self> {
        let token = stage.cluster(stage.leader()?).join_token()?.parse()?;
        let managers = stage.managers.iter().map(|m| (m.node, m.addr)).collect();
        let heartbeats = stage.heartbeats.handle().clone();
        let common = Common { token, managers, changes: Changes::default(), tally: Tally::default(), heartbeats };
        Ok(Self { stage, common: Arc::new(common), hosts: Vec::new() })
    }

    pub(crate) fn len(&self) -> usize {
        self.hosts.len()
    }

    /// Lets hosts join until there are this many, and waits until all have a session. Returns how long that took.
    pub(crate) fn grow_to(&mut self, count: usize) -> anyhow::Result<Duration> {
        let begun = Instant::now();
        let (common, present) = (Arc::clone(&self.common), self.len());
        let joining = self.stage.runtime.spawn(async move {
            let (mut joining, mut joined) = (JoinSet::new(), Vec::new());
            for number in present..count {
                if joining.len() == JOINING {
                    joined.extend(joining.join_next().await);
                }
                joining.spawn(join::join(number, Arc::clone(&common)));
            }
            joined.extend(joining.join_all().await.into_iter().map(Ok));
            joined
        });
        for joined in self.stage.runtime.block_on(joining)? {
            self.hosts.push(joined??);
        }
        self.wait(JOIN_TIMEOUT, |hosts| hosts.iter().all(|host| host.is_connected()))
            .with_context(|| format!("{count} hosts are not connected within {JOIN_TIMEOUT:?}"))?;
        Ok(begun.elapsed())
    }

    /// Waits until all hosts are ready, and returns them.
    pub(crate) fn ready(&self) -> anyhow::Result<Ready> {
        let cluster = self.stage.cluster(self.stage.leader()?);
        shoal_tests::eventually("every simulated host is ready", JOIN_TIMEOUT, || {
            let ready = cluster.ready()?;
            ensure!(ready.len() == self.len(), "{} of {} are", ready.len(), self.len());
            Ok(ready)
        })
    }

    /// Waits until all hosts have reached this state, and returns how long after `begun` the last one did. The error
    /// says how far they came.
    pub(crate) fn whole(&self, whole: Whole, begun: Instant) -> anyhow::Result<Duration> {
        let last_change = || self.common.tally.last_change().max(begun);
        let mut next_progress = PROGRESS_EVERY;
        loop {
            let looked = Instant::now();
            if is_whole(whole, self.hosts.iter().map(|host| host.shown())) {
                return Ok(last_change().duration_since(begun));
            }
            thread::sleep(LOOK_EVERY.max(looked.elapsed() * LOOKS_APART));
            if last_change().elapsed() >= TIMEOUT {
                let progress = self.progress(whole);
                bail!("nothing has changed for {TIMEOUT:?}: {progress}; {} sessions were lost", self.counts().lost());
            }
            if begun.elapsed() >= next_progress {
                eprintln!("after {} s: {}", begun.elapsed().as_secs(), self.progress(whole));
                next_progress += PROGRESS_EVERY;
            }
        }
    }

    /// Waits until every host knows this many backends of published ports, and returns how long after `begun` that was.
    pub(crate) fn know_backends(&self, count: usize, begun: Instant) -> anyhow::Result<Duration> {
        self.wait(JOIN_TIMEOUT, |hosts| hosts.iter().all(|host| host.backends() == count))
            .with_context(|| format!("some hosts lack backends after {JOIN_TIMEOUT:?}"))?;
        Ok(begun.elapsed())
    }

    /// Waits until nothing has changed on any host for `quiet`. Bytes cannot tell that, because heartbeats go on.
    pub(crate) fn settle(&self, quiet: Duration) -> anyhow::Result<()> {
        let begun = Instant::now();
        self.wait(TIMEOUT, |_| self.common.tally.last_change().max(begun).elapsed() >= quiet)
            .with_context(|| format!("changes still arrive after {TIMEOUT:?}"))
    }

    fn progress(&self, whole: Whole) -> String {
        let shown: Vec<Shown> = self.hosts.iter().map(|host| host.shown()).collect();
        format!(
            "{} tasks are assigned and {} of {} run, {} of {} hosts have a session, and those with tasks know {} to {} of \
             {} endpoints",
            shown.iter().map(|host| host.tasks).sum::<usize>(),
            shown.iter().map(|host| host.running).sum::<usize>(),
            whole.running,
            self.hosts.iter().filter(|host| host.is_connected()).count(),
            self.len(),
            shown.iter().filter(|host| host.tasks > 0).map(|host| host.serving).min().unwrap_or_default(),
            shown.iter().map(|host| host.serving).max().unwrap_or_default(),
            whole.endpoints,
        )
    }

    /// Waits until all hosts have a session.
    pub(crate) fn connected(&self) -> anyhow::Result<()> {
        self.wait(TIMEOUT, |hosts| hosts.iter().all(|host| host.is_connected()))
            .with_context(|| format!("some hosts have no session after {TIMEOUT:?}"))
    }

    fn wait(&self, within: Duration, mut is_so: impl FnMut(&[Arc<Host>]) -> bool) -> Option<()> {
        let begun = Instant::now();
        while !is_so(&self.hosts) {
            if begun.elapsed() > within {
                return None;
            }
            thread::sleep(LOOK_EVERY);
        }
        Some(())
    }

    /// The counts since the last call.
    pub(crate) fn counts(&self) -> Counts {
        self.common.tally.take()
    }

    /// Lets some hosts start a new session while nothing changes. The full assignment that they get must equal the one
    /// that they built from changes. If not, [`Counts::wrong`] increases.
    pub(crate) fn audit(&self) -> anyhow::Result<()> {
        let some = self.hosts.iter().step_by((self.len() / AUDITED).max(1));
        let audited: Vec<&Arc<Host>> = some.inspect(|host| host.begin_audit()).collect();
        self.wait(AUDIT_TIMEOUT, |_| audited.iter().all(|host| host.is_audited()))
            .with_context(|| format!("no new session within {AUDIT_TIMEOUT:?}"))
    }
}

fn is_whole(whole: Whole, hosts: impl Iterator<Item = Shown>) -> bool {
    let mut running = 0;
    for host in hosts {
        let endpoints = if host.tasks == 0 { 0 } else { whole.endpoints };
        if (host.endpoints, host.serving) != (endpoints, endpoints) || host.running != host.tasks {
            return false;
        }
        running += host.running;
    }
    running == whole.running
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_tasks_must_run_and_all_hosts_must_know_all_endpoints() {
        let shown = |tasks, running, endpoints, serving| Shown { tasks, running, endpoints, serving };
        let whole = |endpoints, hosts: &[Shown]| is_whole(Whole { running: 3, endpoints }, hosts.iter().copied());
        assert!(whole(3, &[shown(2, 2, 3, 3), shown(1, 1, 3, 3), shown(0, 0, 0, 0)]));
        assert!(whole(0, &[shown(2, 2, 0, 0), shown(1, 1, 0, 0)]));
        for wrong in [
            [shown(2, 2, 3, 3), shown(0, 0, 0, 0)],
            [shown(2, 2, 3, 3), shown(1, 0, 3, 3)],
            [shown(2, 2, 3, 3), shown(1, 1, 3, 2)],
            [shown(2, 2, 3, 3), shown(1, 1, 4, 3)],
            [shown(3, 3, 3, 3), shown(0, 0, 3, 3)],
        ] {
            assert!(!whole(3, &wrong), "{wrong:?}");
        }
    }
}
