//! Reads a service and its tasks as the managers report them.

use shoal_common::{
    Timestamp,
    service::{RestartCondition, UpdatePolicy},
    task::TaskState,
};
use shoal_proto::pb;
use std::time::Duration;

use crate::state::TaskExt as _;

/// The longest wait for the next health check of a task that runs on unhealthy.
const NEXT_CHECK_MAX: Duration = Duration::from_secs(40);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Slot {
    Replica(u32),
    Node(u64),
}

pub(super) fn next_check(service: &pb::Service) -> Duration {
    let interval_ms = || Some(service.spec.as_ref()?.container.as_ref()?.health.as_ref()?.interval_ms);
    interval_ms().filter(|ms| *ms > 0).map_or(NEXT_CHECK_MAX, Duration::from_millis).min(NEXT_CHECK_MAX)
}

/// A task with its enums parsed. A task in a state that this version does not know is ignored.
#[derive(Debug)]
pub(super) struct ParsedTask<'a> {
    pub(super) task: &'a pb::Task,
    pub(super) slot: Slot,
    pub(super) state: TaskState,
    pub(super) wanted: bool,
}

impl<'a> ParsedTask<'a> {
    pub(super) fn of(task: &'a pb::Task) -> Option<Self> {
        let slot = match task.slot?.slot? {
            pb::slot::Slot::Replica(n) => Slot::Replica(n),
            pb::slot::Slot::Node(n) => Slot::Node(n),
        };
        Some(Self { task, slot, state: task.state()?, wanted: task.is_wanted() })
    }

    pub(super) fn message(&self) -> &'a str {
        self.task.status.as_ref().map_or("", |s| &s.message)
    }

    pub(super) fn since(&self) -> Timestamp {
        Timestamp(self.task.status.as_ref().map_or(0, |s| s.since_ms))
    }
}

pub fn why_ended(task: &pb::Task) -> String {
    let status = task.status.clone().unwrap_or_default();
    match (status.message.as_str(), status.exit_code) {
        ("", Some(code)) => format!("ended with exit code {code}"),
        ("", None) => task.state().map(|state| state.to_string()).unwrap_or_default(),
        (message, _) => message.to_owned(),
    }
}

/// How long a new task of the service is watched for failure.
pub(crate) fn monitor(service: &pb::Service) -> Duration {
    let monitor = service.spec.as_ref().and_then(|spec| spec.update.as_ref()).and_then(|update| update.monitor_ms);
    monitor.map_or(UpdatePolicy::default().monitor, Duration::from_millis)
}

pub(crate) fn restart(service: &pb::Service) -> RestartCondition {
    let policy = service.spec.as_ref().and_then(|spec| spec.restart.as_ref());
    policy.and_then(|policy| policy.condition.parse().ok()).unwrap_or(RestartCondition::Any)
}
