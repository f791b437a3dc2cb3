//! Tries the data path port while the cluster waits to be encrypted ([`shoal_plan::trial`]).

use futures::future::join_all;
use shoal_common::{Vtep, assignment::Assignment, tunnel::TunnelDuty};
use shoal_plan::{Ns, trial::address};
use std::{collections::BTreeSet, time::Duration};
use tokio::{sync::watch, time::sleep};

use super::send::knock_from;
use crate::{
    Host,
    health::CLOSED_PORT,
    network::progress::{LinkFacts, Reached},
};

const PAUSE: Duration = Duration::from_secs(1);
/// After this many rounds in a row with a missing answer, the host reports that. Each report costs an entry of the log.
const FAILURES: u32 = 3;

/// Keeps [`LinkFacts::trial`] up to date. Never returns.
pub(crate) async fn run(host: Host, found: watch::Sender<LinkFacts>) {
    let report = |trial| found.send_if_modified(|it| std::mem::replace(&mut it.trial, trial) != trial);
    let (mut assignments, mut failures) = (host.assignments(), 0_u32);
    loop {
        let trial = trial(&assignments.borrow_and_update());
        let Some((port, hosts)) = trial else {
            report(None);
            failures = 0;
            if assignments.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
            continue;
        };
        let reached = reached(&host, port, &hosts).await;
        failures = if reached == Reached::All { 0 } else { failures.saturating_add(1) };
        if failures == 0 || failures >= FAILURES {
            report(Some(reached));
        }
        sleep(PAUSE).await;
    }
}

fn trial(assignment: &Assignment) -> Option<(u16, BTreeSet<Vtep>)> {
    let node = assignment.node.as_ref()?;
    if let TunnelDuty::Trial(hosts) = &node.tunnel { Some((node.data_path_port, hosts.clone())) } else { None }
}

async fn reached(host: &Host, port: u16, others: &BTreeSet<Vtep>) -> Reached {
    let mut answers = 0;
    if let Ok(from) = host.kernel().netns(Ns::Trial) {
        let knocks = others.iter().map(|other| knock_from(&from, (address(*other), CLOSED_PORT).into()));
        answers = join_all(Vec::from_iter(knocks)).await.iter().filter(|answer| matches!(answer, Ok(true))).count();
    }
    // The trial would pass beside such a link, and the tunnel could not listen. It may have come while a probe waited.
    if !matches!(host.kernel().foreign_vxlan(port).await, Ok(None)) {
        return Reached::Nobody;
    }
    match answers {
        all if all == others.len() => Reached::All,
        0 => Reached::Nobody,
        _ => Reached::Several,
    }
}
