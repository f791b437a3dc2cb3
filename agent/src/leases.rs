//! Renews the leases of single writers on shared storage, and passes the deadlines on to their supervisors.
//!
//! A deadline counts from before the request was sent. The managers count from a later moment, so a task is frozen before
//! they let another one have its data. A task's sidecars have its deadline.

use shoal_common::{
    WorkloadId,
    assignment::{Assignment, LeaseTerm, TaskAssignment},
    chain,
    task::HOST_NOTE,
};
use shoal_proto::pb;
use shoal_runtime::{BootTime, Runtime};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{containers, files::ManagerClient, session::report::Reports};

const RENEW_EVERY: Duration = Duration::from_secs(2);
/// The pause after a request that has not renewed all leases.
const RETRY: Duration = Duration::from_millis(250);
/// How long a manager may take to answer. It is a third of the shortest lease.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of its lease a task must have left to be started.
const START_MARGIN: Duration = Duration::from_secs(5);
/// How often to check whether a lease has run out. Only the daemon's log depends on it.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The managers' last word on a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    RunsUntil(BootTime),
    GivenUp,
}

/// Clones share the verdicts.
#[derive(Debug, Clone)]
pub(crate) struct Leases {
    runtime: Runtime,
    assignment: watch::Receiver<Arc<Assignment>>,
    verdicts: watch::Sender<BTreeMap<WorkloadId, Verdict>>,
    /// The number of each offered lease that the supervisors enforce, by task.
    accepted: watch::Sender<BTreeMap<u64, u64>>,
}

/// The container needs a lease, and has none that is long enough for a start.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unconfirmed;

impl Leases {
    pub(crate) fn new(runtime: Runtime, assignment: watch::Receiver<Arc<Assignment>>) -> Self {
        Self { runtime, assignment, verdicts: watch::Sender::default(), accepted: watch::Sender::default() }
    }

    /// The deadline with which a container may start now. `None` if it needs no lease.
    pub(crate) fn for_start(&self, id: WorkloadId) -> Result<Option<BootTime>, Unconfirmed> {
        let assignment = self.assignment.borrow().clone();
        let Some(task) = task_of(&assignment, id).filter(|task| assignment.tasks[task].lease.is_some()) else {
            return Ok(None);
        };
        match self.verdicts.borrow().get(&task) {
            Some(&Verdict::RunsUntil(deadline)) if BootTime::now().after(START_MARGIN) < deadline => Ok(Some(deadline)),
            Some(Verdict::RunsUntil(_) | Verdict::GivenUp) | None => Err(Unconfirmed),
        }
    }

    /// Waits until the container may start, or is no longer `wanted`.
    pub(crate) async fn wait_for_start(&self, id: WorkloadId, wanted: impl Fn() -> bool) {
        let mut verdicts = self.verdicts.subscribe();
        while self.for_start(id).is_err() && wanted() {
            let _ = timeout(RETRY, verdicts.changed()).await;
        }
    }

    /// Never returns.
    pub(crate) async fn run(self, manager: watch::Receiver<ManagerClient>, reports: Reports) {
        tokio::join!(self.renew(manager), self.pass_on(&reports));
    }

    async fn renew(&self, mut manager: watch::Receiver<ManagerClient>) {
        let mut assignment = self.assignment.clone();
        loop {
            let (tasks, sent) = (leased(&assignment.borrow_and_update()), BootTime::now());
            let accepted = self.accepted.borrow().clone();
            let request = pb::RenewLeasesRequest { tasks: tasks.iter().map(|task| task.0).collect(), accepted };
            let reply = match tasks.is_empty() {
                true => None,
                false => timeout(ANSWER_TIMEOUT, ask(&mut manager, request)).await.ok().flatten(),
            };
            let pb::RenewLeasesReply { renewed_ms, ended } = reply.unwrap_or_default();
            let pause = if renewed_ms.len() + ended.len() < tasks.len() { RETRY } else { RENEW_EVERY };
            self.verdicts.send_modify(|verdicts| {
                let until = |ms| Verdict::RunsUntil(sent.after(Duration::from_millis(ms)));
                verdicts.extend(renewed_ms.into_iter().map(|(task, ms)| (WorkloadId(task), until(ms))));
                verdicts.extend(ended.into_iter().map(|task| (WorkloadId(task), Verdict::GivenUp)));
                verdicts.retain(|task, _| tasks.contains(task));
            });
            let other_tasks = async { assignment.wait_for(|assignment| leased(assignment) != tasks).await.is_ok() };
            tokio::select! {
                goes_on = other_tasks => if !goes_on { return std::future::pending().await },
                () = sleep(pause), if !tasks.is_empty() => {}
            }
        }
    }

    /// Gives each container the deadline of its task, and kills a frozen one whose task was given up. The task loop
    /// kills those that are no longer assigned.
    async fn pass_on(&self, reports: &Reports) {
        let (mut verdicts, mut containers) = (self.verdicts.subscribe(), self.runtime.changes());
        let mut frozen = BTreeSet::new();
        loop {
            let (assignment, held) = (self.assignment.borrow().clone(), self.runtime.leases());
            frozen.retain(|id| held.iter().any(|(other, _)| other == id));
            for (container, deadline) in &held {
                let Ok(id) = container.parse() else { continue };
                if deadline.has_passed() && frozen.insert(container.clone()) {
                    let since = Duration::from_secs(deadline.elapsed().as_secs());
                    tracing::warn!(container, ?since, "no manager has renewed a container's lease, so it is frozen");
                }
                let verdict = task_of(&assignment, id).and_then(|task| {
                    in_effect(&assignment.tasks[&task], verdicts.borrow().get(&task).copied(), *deadline)
                });
                match self.follow(id, *deadline, verdict).await {
                    Ok(true) if frozen.remove(container) => {
                        tracing::info!(container, "a frozen container runs again");
                        let seconds = deadline.elapsed().as_secs().max(1);
                        reports.warn(
                            id,
                            &format!("{HOST_NOTE}frozen it for {seconds}s, because no manager renewed its lease"),
                        );
                    }
                    Ok(_) => {}
                    Err(error) => tracing::warn!(container, error = chain(&error), "cannot update a lease"),
                }
            }
            self.accepted.send_replace(self.enforced_offers(&assignment));
            tokio::select! {
                _ = verdicts.changed() => {}
                _ = containers.changed() => {}
                () = sleep(CHECK_EVERY), if !held.is_empty() => {}
            }
        }
    }

    /// The offers for whose tasks each running container has a deadline. Only [`Self::pass_on`] waives one, so this stays
    /// true until the managers waive the lease again.
    fn enforced_offers(&self, assignment: &Assignment) -> BTreeMap<u64, u64> {
        let is_enforced = |task: WorkloadId| {
            let bound = BTreeMap::from_iter(self.runtime.leases());
            containers::of(&self.runtime).into_iter().all(|(id, state)| {
                containers::task_of(assignment, id) != task
                    || !containers::is_alive(&state)
                    || bound.get(&containers::id(id)).is_some_and(|deadline| *deadline != BootTime::WAIVED)
            })
        };
        let offers = assignment.tasks.iter().filter_map(|(id, task)| match task.lease_term {
            LeaseTerm::Offered(offer) => is_enforced(*id).then_some((id.0, offer.0)),
            LeaseTerm::Enforced | LeaseTerm::Waived => None,
        });
        offers.collect()
    }

    /// Returns whether the container has got a new deadline.
    async fn follow(
        &self,
        id: WorkloadId,
        held: BootTime,
        verdict: Option<Verdict>,
    ) -> Result<bool, shoal_runtime::Error> {
        match verdict {
            Some(Verdict::RunsUntil(deadline))
                if (held < deadline || held == BootTime::WAIVED) && held != deadline && !deadline.has_passed() =>
            {
                self.runtime.renew_lease(&containers::id(id), deadline).map(|()| true)
            }
            Some(Verdict::GivenUp) if held.has_passed() => {
                self.runtime.kill(&containers::id(id), nix::libc::SIGKILL).await.map(|()| false)
            }
            Some(Verdict::RunsUntil(_) | Verdict::GivenUp) | None => Ok(false),
        }
    }
}

/// What holds for a container of the task, whose present deadline is `held`.
fn in_effect(task: &TaskAssignment, verdict: Option<Verdict>, held: BootTime) -> Option<Verdict> {
    let deadline = match (task.lease, task.lease_term) {
        (None, _) => BootTime::NEVER,
        (Some(_), LeaseTerm::Waived) if verdict != Some(Verdict::GivenUp) => BootTime::WAIVED,
        // The managers rely on the lease only from a later moment, when they have heard of this.
        (Some(lease), LeaseTerm::Offered(_)) if held == BootTime::WAIVED => BootTime::now().after(lease),
        (Some(_), _) => return verdict,
    };
    Some(Verdict::RunsUntil(deadline))
}

/// The assigned task to which a container belongs: it is the task's own, or one of its sidecars.
fn task_of(assignment: &Assignment, id: WorkloadId) -> Option<WorkloadId> {
    Some(containers::task_of(assignment, id)).filter(|task| assignment.tasks.contains_key(task))
}

fn leased(assignment: &Assignment) -> BTreeSet<WorkloadId> {
    assignment.tasks.iter().filter(|(_, task)| task.lease.is_some()).map(|(id, _)| *id).collect()
}

/// Returns `None` if the call fails, or if the session ends first.
async fn ask(
    manager: &mut watch::Receiver<ManagerClient>,
    request: pb::RenewLeasesRequest,
) -> Option<pb::RenewLeasesReply> {
    let mut client = manager.wait_for(Option::is_some).await.ok()?.clone()?;
    let reply = tokio::select! {
        reply = client.renew_leases(request) => reply,
        _ = manager.changed() => return None,
    };
    let reply = reply.inspect_err(|status| tracing::debug!(error = status.message(), "cannot renew leases"));
    reply.ok().map(tonic::Response::into_inner)
}
