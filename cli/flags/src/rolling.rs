//! How a service replaces its tasks: `--update-…`, and `--rollback-…` for going back to an earlier version.

use clap::Args;
use shoal_common::service::{FailureAction, FailureRatio, UpdateOrder, UpdatePolicy};
use std::time::Duration;

use crate::{set, units::duration};

#[derive(Debug, Default, Args)]
pub struct Rolling {
    /// Tasks updated at a time; 0: all at once (default: 1)
    #[arg(long)]
    pub update_parallelism: Option<u32>,
    /// Time between two batches of an update
    #[arg(long, value_parser = duration)]
    pub update_delay: Option<Duration>,
    /// stop-first (the old task of a slot ends before the new one starts) or start-first (the old task ends once the new
    /// one has run for the monitor time) (default: stop-first)
    #[arg(long)]
    pub update_order: Option<UpdateOrder>,
    /// A new task that ends within this time has failed; the next batch waits for it (default: 5s)
    #[arg(long, value_parser = duration)]
    pub update_monitor: Option<Duration>,
    /// If too many new tasks fail: pause, continue or rollback (default: pause)
    #[arg(long)]
    pub update_failure_action: Option<FailureAction>,
    /// The fraction of the tasks that may fail, from 0 to 1 (default: 0)
    #[arg(long)]
    pub update_max_failure_ratio: Option<FailureRatio>,
    /// A new task that does not run after this time has failed; 0: no limit (default: 10m)
    #[arg(long, value_parser = duration)]
    pub update_timeout: Option<Duration>,
    /// Like --update-parallelism, for a rollback
    #[arg(long)]
    pub rollback_parallelism: Option<u32>,
    /// Like --update-delay, for a rollback
    #[arg(long, value_parser = duration)]
    pub rollback_delay: Option<Duration>,
    /// Like --update-order, for a rollback
    #[arg(long)]
    pub rollback_order: Option<UpdateOrder>,
    /// Like --update-monitor, for a rollback
    #[arg(long, value_parser = duration)]
    pub rollback_monitor: Option<Duration>,
    /// If too many tasks of a rollback fail: pause or continue (default: pause)
    #[arg(long)]
    pub rollback_failure_action: Option<FailureAction>,
    /// Like --update-max-failure-ratio, for a rollback
    #[arg(long)]
    pub rollback_max_failure_ratio: Option<FailureRatio>,
    /// Like --update-timeout, for a rollback
    #[arg(long, value_parser = duration)]
    pub rollback_timeout: Option<Duration>,
}

impl Rolling {
    pub(crate) fn apply(&self, update: &mut UpdatePolicy, rollback: &mut UpdatePolicy) {
        set(&mut update.parallelism, self.update_parallelism);
        set(&mut update.delay, self.update_delay);
        set(&mut update.order, self.update_order);
        set(&mut update.monitor, self.update_monitor);
        set(&mut update.failure_action, self.update_failure_action);
        set(&mut update.max_failure_ratio, self.update_max_failure_ratio);
        set(&mut update.timeout, self.update_timeout);

        set(&mut rollback.parallelism, self.rollback_parallelism);
        set(&mut rollback.delay, self.rollback_delay);
        set(&mut rollback.order, self.rollback_order);
        set(&mut rollback.monitor, self.rollback_monitor);
        set(&mut rollback.failure_action, self.rollback_failure_action);
        set(&mut rollback.max_failure_ratio, self.rollback_max_failure_ratio);
        set(&mut rollback.timeout, self.rollback_timeout);
    }
}
