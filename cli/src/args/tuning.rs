//! Less common options of containers and services, with Docker's names.

use clap::Args;
use shoal_common::service::{Device, Ulimit};

use crate::units::{KeyValue, bytes, key_value, setting};

/// Options of `run`, `create` and `service create`.
#[derive(Debug, Default, Args)]
pub(crate) struct Tuning {
    /// Limit of each process: NAME=SOFT[:HARD], such as nofile=1024:2048; -1: no limit; repeatable
    #[arg(long)]
    pub(crate) ulimit: Vec<Ulimit>,
    /// Kernel setting of the container: NAME=VALUE, such as net.core.somaxconn=1024; repeatable
    #[arg(long, value_parser = setting)]
    pub(crate) sysctl: Vec<KeyValue>,
    /// Device of the host: SOURCE[:TARGET][:rwm]; a directory stands for all devices in it; repeatable
    #[arg(long)]
    pub(crate) device: Vec<Device>,
    #[command(flatten)]
    pub(crate) single: Single,
}

/// Options with one value. `service update` has them too.
#[derive(Debug, Default, Args)]
pub(crate) struct Single {
    /// Run a small init as first process, which passes on signals and collects ended children
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) init: Option<bool>,
    /// Size of /dev/shm, such as 256m [default: 64m]
    #[arg(long, value_parser = bytes)]
    pub(crate) shm_size: Option<u64>,
    /// no-new-privileges, seccomp=unconfined, or apparmor=PROFILE; repeatable
    #[arg(long)]
    pub(crate) security_opt: Vec<String>,
    /// How soon the kernel ends the container if memory runs out, from -1000 (never) to 1000
    #[arg(long, allow_negative_numbers = true)]
    pub(crate) oom_score_adj: Option<i32>,
    /// json-file, local, or none
    #[arg(long)]
    pub(crate) log_driver: Option<String>,
    /// max-size=SIZE, or max-file=NUMBER; repeatable
    #[arg(long, value_parser = key_value)]
    pub(crate) log_opt: Vec<KeyValue>,
}

/// What `service update` adds and removes.
#[derive(Debug, Default, Args)]
pub(crate) struct Changes {
    /// Limit to add, or to replace: NAME=SOFT[:HARD]; repeatable
    #[arg(long)]
    pub(crate) ulimit_add: Vec<Ulimit>,
    /// Limit to remove: NAME; repeatable
    #[arg(long, value_name = "NAME")]
    pub(crate) ulimit_rm: Vec<String>,
    /// Kernel setting to add, or to replace: NAME=VALUE; repeatable
    #[arg(long, value_parser = setting)]
    pub(crate) sysctl_add: Vec<KeyValue>,
    /// Kernel setting to remove: NAME; repeatable
    #[arg(long, value_name = "NAME")]
    pub(crate) sysctl_rm: Vec<String>,
    /// Device to add: SOURCE[:TARGET][:rwm]; repeatable
    #[arg(long)]
    pub(crate) device_add: Vec<Device>,
    /// Device to remove, by its path in the containers; repeatable
    #[arg(long, value_name = "TARGET")]
    pub(crate) device_rm: Vec<String>,
    /// Further group of the user to add, by name or number; repeatable
    #[arg(long)]
    pub(crate) group_add: Vec<String>,
    /// Further group of the user to remove; repeatable
    #[arg(long)]
    pub(crate) group_rm: Vec<String>,
    #[command(flatten)]
    pub(crate) single: Single,
}
