//! The daemon's side of floating addresses ([`crate::floating`]). It tells the failover agent which addresses to hold or to stand
//! by for (its duties), keeps that process running, and reports to the managers which addresses the kernel has.

use shoal_rt::clock::tick;
use std::{io, time::Duration};
use tokio::{process::Child, sync::watch};

use crate::{
    Host,
    floating::{
        VERB,
        orders::{self, Duties},
    },
    helper,
    surroundings::Surroundings,
};

/// How often the daemon checks the duties, the failover agent and the kernel.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The same, on a host without duties and without floating addresses.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(4);

/// Passes the duties to the failover agent, and reports in `known` which floating addresses the kernel has. Never returns.
pub(crate) async fn run(host: Host, known: watch::Sender<Surroundings>) {
    let mut launcher = Launcher { host, ordered: None, agent: None };
    let mut logged = None;
    loop {
        let mut assignments = launcher.host.assignments();
        assignments.mark_unchanged();
        // Without an assignment, the failover agent keeps the duties that an earlier daemon wrote.
        let duties = launcher.host.assignment().node.as_ref().map(|node| node.floating.clone());
        let failure = duties.and_then(|duties| launcher.direct(duties).err()).map(|error| error.to_string());
        if let Some(error) = failure.as_ref().filter(|_| failure != logged) {
            tracing::error!(error, "cannot run the failover agent of floating addresses");
        }
        logged = failure;
        let is_idle = launcher.ordered.as_ref().is_some_and(Duties::is_empty) && known.borrow().floating.is_empty();
        if !is_idle && let Ok(held) = launcher.host.kernel().floating().await {
            known.send_if_modified(|known| std::mem::replace(&mut known.floating, held) != known.floating);
        }
        tick(CHECK_EVERY).await;
        if is_idle && logged.is_none() {
            // The limit is needed because the next agent of this host has another channel.
            tokio::select! {
                Ok(()) = assignments.changed() => {}
                () = tick(IDLE_CHECK_EVERY) => {}
            }
        }
    }
}

struct Launcher {
    host: Host,
    /// The duties that this daemon has written last.
    ordered: Option<Duties>,
    /// The failover agent, if this daemon has started it.
    agent: Option<Child>,
}

impl Launcher {
    fn direct(&mut self, mut duties: Duties) -> io::Result<()> {
        let run_dir = self.host.run_dir();
        if self.host.shuts_down() {
            duties.clear();
        }
        let is_needed = !duties.is_empty();
        if self.ordered.as_ref() != Some(&duties) {
            orders::write(run_dir, &duties)?;
            self.ordered = Some(duties);
        }
        self.agent.take_if(|agent| !matches!(agent.try_wait(), Ok(None)));
        if is_needed && self.agent.is_none() && orders::lock(run_dir)?.is_some() {
            self.agent = Some(self.host.kernel().spawn(helper::command(self.host.program(), VERB).arg(run_dir))?);
        }
        Ok(())
    }
}
