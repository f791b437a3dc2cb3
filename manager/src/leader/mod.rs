//! The leader's duties: track live nodes, decide on tasks, and keep the Raft group as wanted.
//!
//! Each loop compares the state with what is wanted and proposes changes. All loops end with the leadership, and start
//! from zero on the next leader.

mod announce;
mod certificates;
mod driver;
mod floating;
mod forward;
mod jobs;
mod liveness;
mod membership;
mod notify;
mod orchestrate;
mod orders;
mod releases;
mod replaced;
mod rotation;
mod snapshots;
mod split_brain;
mod transport;
mod uploads;

use shoal_control::snapshots::upkeep::Lane;
use shoal_rt::{Backoff, Tasks, apart, clock};
use shoal_state::{Command, Proposal, command::Hook};
use std::time::Duration;
use tokio::runtime::Handle;

use crate::{Heard, Manager, ManagerHandle, api::diagnosis::Diagnosis, raise, snapshots::Storage};

const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_LIMIT: Duration = Duration::from_secs(2);
/// The pause between two checks of the state, for duties that nobody waits for.
const PAUSE: Duration = Duration::from_millis(100);
/// How long duties may take to end when the leadership changes. They end at their next await.
const DUTIES_END: Duration = Duration::from_secs(1);

/// Runs the leader's duties while this member leads. Otherwise it forwards heartbeats to the leader. Both wait for the
/// [raise] of an old cluster.
///
/// Each loop has its own task, so that a long decision or a proposal on a slow disk delays no heartbeat.
pub async fn run(
    manager: Manager,
    handle: ManagerHandle,
    heard: Heard,
    storage: Storage,
    raft_threads: Handle,
    tasks: Tasks,
) {
    let mut leadership = manager.consensus.leadership();
    let shutdown = tasks.shutdown();
    if shutdown.run_until_cancelled(raise::run(&manager)).await.is_none() {
        return;
    }
    loop {
        let (leads, term) = {
            let now = leadership.borrow_and_update();
            (now.is_self, now.term)
        };
        let duties = tasks.part();
        if leads {
            tracing::info!(term, "this manager leads");
            begin(&duties, "leader: liveness", liveness::run(manager.clone(), heard.clone()));
            begin(&duties, "leader: leases", liveness::confirm_silence(manager.clone()));
            begin(&duties, "leader: deadlines", liveness::enforce_deadlines(manager.clone(), heard.clone()));
            begin(&duties, "leader: its address", announce::run(manager.clone()));
            begin(&duties, "leader: orchestration", orchestrate::run(manager.clone()));
            begin(&duties, "leader: releases", releases::run(manager.clone()));
            begin(&duties, "leader: jobs", jobs::run(manager.clone()));
            begin(&duties, "leader: transport", transport::run(manager.clone()));
            begin(&duties, "leader: floating addresses", floating::run(manager.clone()));
            begin(&duties, "leader: rotation of the CA", rotation::run(manager.clone()));
            begin(&duties, "leader: uploads", uploads::run(manager.clone()));
            begin(&duties, "leader: certificates", certificates::run(manager.clone()));
            begin(&duties, "leader: orders of certificates", orders::run(manager.clone()));
            begin(&duties, "leader: times of renewals", orders::reschedule(manager.clone()));
            begin(&duties, "leader: orders of snapshots", snapshots::order(manager.clone(), storage.clone()));
            for lane in [Lane::Cluster, Lane::NewServices, Lane::Services] {
                begin(&duties, "leader: repositories", snapshots::look_after(manager.clone(), storage.clone(), lane));
            }
            for hook in [Hook::Notify, Hook::Heartbeat] {
                let diagnosis = Diagnosis::new(handle.clone());
                begin(&duties, "leader: notifications", notify::run(manager.clone(), diagnosis, hook));
            }
            begin(&duties, "leader: other histories", split_brain::run(manager.clone(), handle.clone()));
            begin(&duties, "leader: replaced nodes", replaced::run(manager.clone()));
            begin(&duties, "leader: membership", membership::run(manager.clone()));
        } else {
            // On the main threads, it would wait behind the handshakes of hosts.
            let forwarding = apart::on(&raft_threads, forward::run(manager.clone(), heard.clone()));
            begin(&duties, "forwarding of heartbeats", forwarding);
        }
        let turned = async {
            while leadership.changed().await.is_ok() {
                let now = leadership.borrow();
                // A new term also counts as a change: another member may have led, and received the heartbeats, in between.
                if now.is_self != leads || (leads && now.term != term) {
                    return true;
                }
            }
            false
        };
        let goes_on = tokio::select! {
            () = shutdown.cancelled() => return,
            goes_on = turned => goes_on,
        };
        // Wait before starting the next duties: two loops that take heartbeats would lose some.
        let late = duties.end(DUTIES_END).await;
        if !late.is_empty() {
            tracing::warn!(?late, "duties of a manager did not end within {DUTIES_END:?}");
        }
        if !goes_on {
            return;
        }
    }
}

fn begin(duties: &Tasks, name: &'static str, duty: impl Future<Output = ()> + Send + 'static) {
    let shutdown = duties.shutdown();
    duties.forever(name, async move { shutdown.run_until_cancelled(duty).await.unwrap_or(()) });
}

fn retry() -> Backoff {
    Backoff::new(RETRY_FIRST, RETRY_LIMIT)
}

/// Returns whether the command was applied. A failure is logged, and the caller tries again later. The proposal is
/// never forwarded, because the next leader may decide differently, above all on which nodes are alive.
async fn propose(manager: &Manager, command: Command) -> bool {
    let proposal = Proposal { by: None, at: clock::now(), request: None, command };
    match manager.consensus.propose_leading(proposal).await {
        Ok((_, Ok(_))) => true,
        Ok((_, Err(rejection))) => {
            tracing::warn!(%rejection, "the leader's own proposal was refused");
            false
        }
        Err(error) => {
            tracing::info!(%error, "the leader's proposal failed");
            false
        }
    }
}
