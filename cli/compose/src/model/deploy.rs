//! `deploy`: how many tasks a service has, where they run, and how they are replaced.

use std::{collections::BTreeMap, time::Duration};

use shoal_common::service::{EndpointMode, FailureAction, FailureRatio, ReplaceAfter, RestartCondition, UpdateOrder};

use crate::{
    Spanned,
    model::{Billionths, Bytes, Pids},
    read::{keys, words},
};

keys! {
    pub struct Deploy {
        pub mode: Spanned<Mode>,
        pub replicas: Option<Spanned<u32>>,
        pub endpoint_mode: Option<EndpointMode>,
        /// Labels of the service. Those of its containers are in `Service`.
        pub labels: BTreeMap<String, String>,
        pub placement: Placement,
        pub resources: Resources,
        pub restart_policy: Option<Spanned<RestartPolicy>>,
        pub update_config: Option<Spanned<UpdateConfig>>,
        pub rollback_config: Option<Spanned<UpdateConfig>>,
        /// When a job runs, in cron's form and in UTC.
        pub schedule: Option<Spanned<String>> as "x-shoal-schedule",
        /// How long a host may be silent before its tasks are replaced.
        pub replace_after: Option<ReplaceAfter> as "x-shoal-replace-after",
    }

    pub struct Placement {
        /// Such as `node.labels.disk==ssd`.
        pub constraints: Vec<Spanned<String>>,
        pub preferences: Vec<Spanned<Preference>>,
        pub max_replicas_per_node: Option<u32>,
        /// Whether tasks move to hosts that become available.
        pub rebalances: bool as "x-shoal-rebalance",
    }

    pub struct Preference {
        /// Such as `node.labels.zone`.
        pub spread: Spanned<String>,
    }

    pub struct Resources {
        pub limits: Limits,
        pub reservations: Reservations,
    }

    pub struct Limits {
        /// The number of cores.
        pub cpus: Option<Spanned<Billionths>>,
        pub memory: Option<Spanned<Bytes>>,
        pub pids: Option<Spanned<Pids>>,
    }

    pub struct Reservations {
        /// The number of cores.
        pub cpus: Option<Spanned<Billionths>>,
        pub memory: Option<Spanned<Bytes>>,
        /// Resources of a host, such as GPUs, that each task needs for itself.
        pub generic_resources: Vec<Spanned<GenericResource>>,
    }

    pub struct GenericResource {
        pub discrete_resource_spec: DiscreteResource,
    }

    pub struct DiscreteResource {
        pub kind: Spanned<String>,
        pub value: u32,
    }

    pub struct RestartPolicy {
        pub condition: Option<RestartCondition>,
        pub delay: Option<Duration>,
        pub max_attempts: Option<u32>,
        pub window: Option<Duration>,
    }

    /// The settings of an update or of a rollback.
    pub struct UpdateConfig {
        /// 0 means all tasks at once, and `None` means one at a time.
        pub parallelism: Option<u32>,
        pub delay: Option<Duration>,
        pub failure_action: FailureAction,
        pub monitor: Option<Duration>,
        /// From 0 to 1.
        pub max_failure_ratio: FailureRatio,
        pub order: UpdateOrder,
        /// How long a new task may take until it runs.
        pub timeout: Option<Duration> as "x-shoal-timeout",
    }
}

crate::read::parsed!(ReplaceAfter, None);

words! {
    pub enum Mode {
        Replicated = "replicated",
        Global = "global",
        ReplicatedJob = "replicated-job",
        GlobalJob = "global-job",
    }
}
