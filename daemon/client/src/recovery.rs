//! Waits until replicas serve again after a drain, or a move or a restore of their data, has ended their tasks.
//!
//! [`crate::convergence`] judges a whole service against its newest version. Here only single slots count, whatever
//! their version is, so a paused update or a broken neighbour does not matter.

use shoal_common::{
    ServiceId, Timestamp,
    data::SlotName,
    service::RestartCondition,
    task::{Slot, TaskState},
};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tonic::{Code, Status};

use crate::{
    Client,
    convergence::{FAILURES, SETTLE, STUCK, monitor, restart, why_ended},
    services,
    state::TaskExt as _,
    wait::{self, Reconnects},
};

/// The longest time for which a new task is watched. A service's monitor time may be hours.
const MAX_WATCH: Duration = Duration::from_secs(60);
/// A pending task's reason is not shown before this time. Until a host has reported a moved volume, it seems to be lost.
const QUIET: Duration = Duration::from_secs(5);

/// Why a replica does not serve, as a sentence that names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outage {
    Failing(String),
    /// No host takes its task, and nothing changes.
    Unplaced(String),
}

#[derive(Debug)]
pub(crate) struct Recovery(BTreeMap<ServiceId, BTreeMap<u32, Replica>>);

/// What has been seen of one slot.
#[derive(Debug, Default)]
struct Replica {
    /// The tasks that had failed at the first observation.
    old_failures: Option<BTreeSet<u64>>,
    failures: BTreeSet<u64>,
    /// The task that serves, and since when.
    serving: Option<(u64, Timestamp)>,
    unplaced_since: Option<Timestamp>,
}

#[derive(Debug, PartialEq, Eq)]
enum Standing {
    /// It serves, or needs no task.
    Recovered,
    /// It is on its way. The sentence is empty if there is nothing to say.
    Waiting(String),
    Out(Outage),
}

/// Waits until these slots, such as `db.1`, serve. `progress` gets each reason for the wait once.
pub async fn of_slots<S: AsRef<str>>(
    client: &Client,
    slots: impl IntoIterator<Item = S>,
    progress: impl FnMut(&str),
) -> Result<Result<(), Outage>, Status> {
    let all = services::list(client, &[]).await?;
    let replicas = slots.into_iter().filter_map(|slot| {
        let SlotName { service, slot: Slot::Replica(n) } = slot.as_ref().parse().ok()? else { return None };
        let found = all.iter().find(|it| it.spec.as_ref().is_some_and(|spec| spec.name == service.as_str()))?;
        Some((ServiceId(found.id), n))
    });
    Recovery::of(replicas).wait(client, progress).await
}

impl Recovery {
    pub(crate) fn of(replicas: impl IntoIterator<Item = (ServiceId, u32)>) -> Self {
        let mut all: BTreeMap<ServiceId, BTreeMap<u32, Replica>> = BTreeMap::new();
        for (service, slot) in replicas {
            all.entry(service).or_default().insert(slot, Replica::default());
        }
        Self(all)
    }

    /// `progress` gets each reason for the wait once.
    pub(crate) async fn wait(
        mut self,
        client: &Client,
        mut progress: impl FnMut(&str),
    ) -> Result<Result<(), Outage>, Status> {
        let (mut said, mut reconnects) = (BTreeSet::new(), Reconnects::default());
        loop {
            for (id, replicas) in &mut self.0 {
                let name = id.to_string();
                let (service, tasks) =
                    match tokio::try_join!(services::one(client, &name), wait::tasks(client, &name, "")) {
                        Ok(found) => found,
                        Err(status) if status.code() == Code::NotFound => {
                            replicas.clear();
                            continue;
                        }
                        Err(status) if status.code() == Code::Unavailable && reconnects.remain() => {
                            reconnects.pause().await;
                            continue;
                        }
                        Err(status) => return Err(status),
                    };
                for (slot, mut replica) in std::mem::take(replicas) {
                    match replica.observe(&service, slot, &tasks, now()) {
                        Standing::Recovered => continue,
                        Standing::Waiting(why) if !why.is_empty() && said.insert(why.clone()) => progress(&why),
                        Standing::Waiting(_) => {}
                        Standing::Out(outage) => return Ok(Err(outage)),
                    }
                    replicas.insert(slot, replica);
                }
            }
            self.0.retain(|_, replicas| !replicas.is_empty());
            if self.0.is_empty() {
                return Ok(Ok(()));
            }
            wait::pause().await;
        }
    }
}

impl Replica {
    fn observe(&mut self, service: &pb::Service, slot: u32, all: &[pb::Task], now: Timestamp) -> Standing {
        let tasks = || all.iter().filter(|task| task.replica() == Some(slot));
        let newest = tasks().max_by_key(|task| task.id);
        let is_complete = newest.is_some_and(|task| task.state() == Some(TaskState::Complete));
        let is_job = service.spec.as_ref().is_some_and(|spec| spec.job.is_some());
        // A slot above the count keeps its number while a lower one is empty.
        let is_gone = slot > service.wanted && !tasks().any(|task| task.is_wanted());
        if is_job || is_gone || (is_complete && restart(service) != RestartCondition::Any) {
            return Standing::Recovered;
        }
        let failed = || tasks().filter(|task| matches!(task.state(), Some(TaskState::Failed | TaskState::Rejected)));
        let old = self.old_failures.get_or_insert_with(|| failed().map(|task| task.id).collect());
        self.failures.extend(failed().map(|task| task.id).filter(|id| !old.contains(id)));

        let (served, unplaced_since) = (self.serving.take(), self.unplaced_since.take());
        if let Some(task) = tasks().find(|task| task.serves()) {
            // The managers' clock may be ahead.
            let reported = || Timestamp(task.status.as_ref().map_or(0, |status| status.since_ms)).min(now);
            let since = served.filter(|(id, _)| *id == task.id).map_or_else(reported, |(_, since)| since);
            self.serving = Some((task.id, since));
            let has_lasted = now.since(since) >= monitor(service).clamp(SETTLE, MAX_WATCH);
            return if has_lasted { Standing::Recovered } else { Standing::Waiting(String::new()) };
        }
        if let Some(last) = failed().max_by_key(|task| task.id).filter(|_| self.failures.len() >= FAILURES) {
            return Standing::Out(Outage::Failing(format!("{} keeps failing: {}", last.name, why_ended(last))));
        }
        let Some(task) = newest else { return Standing::Waiting(String::new()) };
        let message = task.status.as_ref().map_or("", |status| status.message.as_str());
        let why = match task.state() {
            Some(state) if state.is_terminal() && task.is_blocked => {
                return Standing::Out(Outage::Failing(format!("{}: {}; {}", task.name, why_ended(task), task.reason)));
            }
            Some(TaskState::Failed | TaskState::Rejected) => {
                return Standing::Waiting(format!("{} has failed: {}", task.name, why_ended(task)));
            }
            Some(TaskState::Pending) if !message.is_empty() => format!("{} is pending: {message}", task.name),
            _ if task.is_blocked => format!("{}: {}", task.name, task.reason),
            _ => return Standing::Waiting(String::new()),
        };
        let since = *self.unplaced_since.insert(unplaced_since.unwrap_or(now));
        match now.since(since) {
            lasted if lasted >= STUCK => Standing::Out(Outage::Unplaced(why)),
            lasted if lasted >= QUIET => Standing::Waiting(why),
            _ => Standing::Waiting(String::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pb::TaskState as S;

    fn task(id: u64, state: S, since_ms: u64) -> pb::Task {
        let message = if state == S::Running { "" } else { "no" }.to_owned();
        pb::Task {
            id,
            name: "db.1".into(),
            slot: Some(pb::Slot { slot: Some(pb::slot::Slot::Replica(1)) }),
            desired: pb::DesiredState::Running.into(),
            status: Some(pb::TaskStatus { state: state.into(), message, since_ms, exit_code: None }),
            ..Default::default()
        }
    }

    /// The standing after these observations, each with its time in ms.
    fn after(wanted: u32, seen: &[(u64, pb::Task)]) -> Standing {
        let (service, mut replica) = (pb::Service { wanted, ..Default::default() }, Replica::default());
        let standings =
            seen.iter().map(|(ms, task)| replica.observe(&service, 1, std::slice::from_ref(task), Timestamp(*ms)));
        standings.collect::<Vec<_>>().pop().expect("there is an observation")
    }

    #[test]
    fn a_replica_has_recovered_once_one_task_has_served_for_the_monitor_time() {
        let waits = Standing::Waiting(String::new());
        let runs = |id, since_ms| task(id, S::Running, since_ms);
        assert_eq!(after(1, &[(0, runs(1, 0)), (4_999, runs(1, 0))]), waits);
        assert_eq!(after(1, &[(0, runs(1, 0)), (5_000, runs(1, 0))]), Standing::Recovered);
        assert_eq!(after(1, &[(0, runs(1, 0)), (5_000, runs(2, 3_000))]), waits);
        assert_eq!(after(1, &[(9_000, pb::Task { is_unknown: true, ..runs(1, 0) })]), waits);
        assert_eq!(after(0, &[(0, runs(1, 0))]), waits);
        let ended = pb::Task { desired: pb::DesiredState::Shutdown.into(), ..task(1, S::Shutdown, 0) };
        assert_eq!(after(0, &[(0, ended)]), Standing::Recovered, "it was scaled away");
    }

    #[test]
    fn a_replica_that_keeps_failing_or_finds_no_host_ends_the_wait() {
        let failures: Vec<_> = (1..=4).map(|id| (id, task(id, S::Failed, 0))).collect();
        assert_eq!(after(1, &failures[..3]), Standing::Waiting("db.1 has failed: no".into()), "the first is old");
        assert_eq!(after(1, &failures), Standing::Out(Outage::Failing("db.1 keeps failing: no".into())));
        let pending = [0, 4_999, 5_000, 10_000].map(|ms| (ms, task(1, S::Pending, 0)));
        assert_eq!(after(1, &pending[..2]), Standing::Waiting(String::new()));
        assert_eq!(after(1, &pending[..3]), Standing::Waiting("db.1 is pending: no".into()));
        assert_eq!(after(1, &pending), Standing::Out(Outage::Unplaced("db.1 is pending: no".into())));
    }
}
