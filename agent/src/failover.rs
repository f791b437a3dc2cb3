//! The daemon's side of floating addresses ([`crate::floating`]). It passes the duties on, keeps a failover agent running
//! while there are any, and tells the managers which addresses the kernel has.

use std::{io, process::Stdio, time::Duration};
use tokio::{
    process::{Child, Command},
    sync::watch,
    time::sleep,
};

use crate::{
    Host,
    floating::{
        VERB,
        orders::{self, Duties},
    },
    surroundings::Surroundings,
};

/// How often the daemon checks the duties, the failover agent and the kernel.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Passes the duties on, and reports in `known` which addresses the kernel has. Never returns.
pub(crate) async fn run(host: Host, known: watch::Sender<Surroundings>) {
    let mut director = Director { host, ordered: None, keeper: None };
    let mut logged = None;
    loop {
        // Without an assignment, the orders of an earlier daemon stay.
        let duties = director.host.assignment().node.as_ref().map(|node| node.floating.clone());
        let failure = duties.and_then(|duties| director.direct(duties).err()).map(|error| error.to_string());
        if let Some(error) = failure.as_ref().filter(|_| failure != logged) {
            tracing::error!(error, "cannot run the keeper of floating addresses");
        }
        logged = failure;
        let is_idle = director.ordered.as_ref().is_some_and(Duties::is_empty) && known.borrow().floating.is_empty();
        if !is_idle && let Ok(held) = director.host.kernel().floating().await {
            known.send_if_modified(|known| std::mem::replace(&mut known.floating, held) != known.floating);
        }
        sleep(LOOK_EVERY).await;
    }
}

struct Director {
    host: Host,
    /// The duties that this daemon has written last.
    ordered: Option<Duties>,
    /// The failover agent, if this daemon has started it.
    keeper: Option<Child>,
}

impl Director {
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
        self.keeper.take_if(|keeper| !matches!(keeper.try_wait(), Ok(None)));
        if is_needed && self.keeper.is_none() && orders::lock(run_dir)?.is_some() {
            let mut command = Command::new(self.host.program());
            // With its own process group, a signal to the daemon's group does not end it.
            command.arg0("shoal").arg(VERB).arg(run_dir).stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
            self.keeper = Some(self.host.kernel().spawn(&mut command)?);
        }
        Ok(())
    }
}
