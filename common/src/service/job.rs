//! Services whose tasks run until they are complete.

use serde::{Deserialize, Serialize};

use super::{Mode, RestartCondition, ServiceSpec, UpdatePolicy};
use crate::Invalid;

/// Makes a service a job: each slot runs one task, or with a restart policy until one has ended with exit code 0. The slots
/// run again only when the task spec changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    /// How many tasks run at the same time; 0 means all.
    pub max_concurrent: u32,
    /// A cron expression, in UTC. A job with a schedule runs only when it is due, or when a user starts it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
}

impl<N> ServiceSpec<N> {
    /// Whether this is a job without restarts. Its task may have done half of its work, so nothing but a user repeats it.
    pub fn starts_once(&self) -> bool {
        self.job.is_some() && self.restart.condition == RestartCondition::None
    }

    /// Whether this looks like a migration that no service waits for: it is no job and no server, and has one replica without
    /// restarts.
    pub fn may_be_migration(&self) -> bool {
        self.job.is_none()
            && self.restart.condition == RestartCondition::None
            && self.mode == (Mode::Replicated { replicas: 1 })
            && !self.is_server()
    }

    /// For a user who has given a part of a restart policy, but no condition.
    pub fn allow_restarts(&mut self) {
        if self.starts_once() {
            self.restart.condition = RestartCondition::OnFailure;
        }
    }

    /// Refuses settings that mean nothing for a job.
    pub(super) fn check_job(&self) -> Result<(), Invalid> {
        let Some(job) = &self.job else { return Ok(()) };
        if job.max_concurrent > 0 && self.mode == Mode::Global {
            let reason = "a global job always has one task on every host";
            return Err(Invalid::because("max-concurrent", job.max_concurrent, reason));
        }
        if self.restart.condition == RestartCondition::Any {
            let expected = "none or on-failure, because a job does not restart a completed task";
            return Err(Invalid::new("restart-condition", self.restart.condition, expected));
        }
        for (field, policy) in [("update", self.update), ("rollback", self.rollback)] {
            if policy != UpdatePolicy::default() {
                let reason = "a job has no such settings: a change stops its tasks and runs all of them again";
                return Err(Invalid::because(field, format!("--{field}-…"), reason));
            }
        }
        Ok(())
    }
}
