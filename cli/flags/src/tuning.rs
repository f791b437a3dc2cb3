//! Less common options of containers and services, with Docker's names.

use clap::Args;
use shoal_common::{
    parse::byte_limit,
    service::{self, Device, HostNamespaces, LogPolicy, Ulimit},
};

use crate::{
    Usage, map, remove, set,
    units::{KeyValue, bytes, key_value, setting},
};

/// Options of `run`, `create` and `service create`.
#[derive(Debug, Default, Args)]
pub struct Tuning {
    /// Limit of each process: NAME=SOFT[:HARD], such as nofile=1024:2048; -1: no limit; repeatable
    #[arg(long)]
    pub ulimit: Vec<Ulimit>,
    /// Kernel setting of the container: NAME=VALUE, such as net.core.somaxconn=1024; repeatable
    #[arg(long, value_parser = setting)]
    pub sysctl: Vec<KeyValue>,
    /// Device of the host: SOURCE[:TARGET][:rwm]; a directory stands for all devices in it; repeatable
    #[arg(long)]
    pub device: Vec<Device>,
    #[command(flatten)]
    pub single: Single,
}

/// Options with one value. `service update` has them too.
#[derive(Debug, Default, Args)]
pub struct Single {
    /// Run a small init as the first process, which forwards signals and reaps child processes
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub init: Option<bool>,
    /// Size of /dev/shm, such as 256m [default: 64m]
    #[arg(long, value_parser = bytes)]
    pub shm_size: Option<u64>,
    /// no-new-privileges, seccomp=unconfined, or apparmor=PROFILE; repeatable
    #[arg(long)]
    pub security_opt: Vec<String>,
    /// How soon the kernel ends the container if memory runs out, from -1000 (never) to 1000
    #[arg(long, allow_negative_numbers = true)]
    pub oom_score_adj: Option<i32>,
    /// Cores that the container may run on, such as 0-3 or 0,2; '': all
    #[arg(long, value_name = "CORES")]
    pub cpuset_cpus: Option<String>,
    /// Limit of memory and swap together, such as 1g; -1: no limit of swap [default: twice the memory]
    #[arg(long, value_parser = byte_limit, allow_hyphen_values = true)]
    pub memory_swap: Option<u64>,
    /// Whose processes the container sees: private, or host
    #[arg(long, value_name = "NAMESPACE", value_parser = is_hosts)]
    pub pid: Option<bool>,
    /// Whose shared memory and message queues the container uses: private, host, or for 'run' and 'create' container:NAME
    #[arg(long, value_name = "NAMESPACE", value_parser = ipc)]
    pub ipc: Option<Ipc>,
    /// Weight of the container while the cores are busy; 'run' and 'create' also take -c [default: 1024]
    // Only `run` and `create` have Docker's short form `-c`: see `with_cpu_shares`.
    #[arg(long, value_name = "WEIGHT")]
    pub cpu_shares: Option<u32>,
    /// json-file, local, or none; journald and syslog send the output there too
    #[arg(long)]
    pub log_driver: Option<String>,
    /// max-size=SIZE, or max-file=NUMBER; repeatable
    #[arg(long, value_parser = key_value)]
    pub log_opt: Vec<KeyValue>,
}

/// What `service update` adds and removes.
#[derive(Debug, Default, Args)]
pub struct Changes {
    /// Limit to add, or to replace: NAME=SOFT[:HARD]; repeatable
    #[arg(long)]
    pub ulimit_add: Vec<Ulimit>,
    /// Limit to remove: NAME; repeatable
    #[arg(long, value_name = "NAME")]
    pub ulimit_rm: Vec<String>,
    /// Kernel setting to add, or to replace: NAME=VALUE; repeatable
    #[arg(long, value_parser = setting)]
    pub sysctl_add: Vec<KeyValue>,
    /// Kernel setting to remove: NAME; repeatable
    #[arg(long, value_name = "NAME")]
    pub sysctl_rm: Vec<String>,
    /// Device to add: SOURCE[:TARGET][:rwm]; repeatable
    #[arg(long)]
    pub device_add: Vec<Device>,
    /// Device to remove, by its path in the containers; repeatable
    #[arg(long, value_name = "TARGET")]
    pub device_rm: Vec<String>,
    /// Additional group of the user to add, by name or number; repeatable
    #[arg(long)]
    pub group_add: Vec<String>,
    /// Additional group of the user to remove; repeatable
    #[arg(long)]
    pub group_rm: Vec<String>,
    #[command(flatten)]
    pub single: Single,
}

fn is_hosts(value: &str) -> Result<bool, String> {
    HostNamespaces::is_hosts(value).map_err(|invalid| invalid.reason)
}

/// The value of `--ipc`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ipc {
    Own,
    Host,
    Of(String),
}

fn ipc(value: &str) -> Result<Ipc, String> {
    match value.strip_prefix("container:").filter(|other| !other.is_empty()) {
        Some(other) => Ok(Ipc::Of(other.to_owned())),
        None => Ok(if is_hosts(value)? { Ipc::Host } else { Ipc::Own }),
    }
}

impl Tuning {
    pub(crate) fn spec(&self, groups: &[String]) -> Result<service::Tuning, Usage> {
        let mut tuning = service::Tuning {
            ulimits: self.ulimit.clone(),
            sysctls: map(&self.sysctl),
            devices: self.device.clone(),
            groups: groups.to_vec(),
            ..Default::default()
        };
        self.single.apply(&mut tuning)?;
        Ok(tuning)
    }
}

impl Changes {
    pub(crate) fn apply(&self, to: &mut service::Tuning) -> Result<(), Usage> {
        for name in &self.ulimit_rm {
            remove(&mut to.ulimits, |limit| limit.name == *name, "ulimit-rm", name)?;
        }
        for new in &self.ulimit_add {
            to.ulimits.retain(|old| old.name != new.name);
            to.ulimits.push(new.clone());
        }
        for name in &self.sysctl_rm {
            to.sysctls.remove(name).ok_or_else(|| Usage::missing("sysctl-rm", name))?;
        }
        to.sysctls.extend(map(&self.sysctl_add));
        for target in &self.device_rm {
            remove(&mut to.devices, |device| device.target == *target, "device-rm", target)?;
        }
        for new in &self.device_add {
            to.devices.retain(|old| old.target != new.target);
            to.devices.push(new.clone());
        }
        for group in &self.group_rm {
            remove(&mut to.groups, |other| other == group, "group-rm", format!("group {group}"))?;
        }
        for group in &self.group_add {
            to.groups.retain(|old| old != group);
            to.groups.push(group.clone());
        }
        self.single.refuse_shared_ipc()?;
        self.single.apply(to)
    }
}

impl Single {
    /// The container of `--ipc container:NAME`.
    pub(crate) fn ipc_of(&self) -> Option<&str> {
        if let Some(Ipc::Of(other)) = &self.ipc { Some(other) } else { None }
    }

    pub(crate) fn refuse_shared_ipc(&self) -> Result<(), Usage> {
        let why =
            |other| format!("ipc: a service's tasks may run anywhere, so they cannot share with container {other}");
        self.ipc_of().map_or(Ok(()), |other| Err(Usage::new(why(other))))
    }

    /// An empty value, or 0, restores the default.
    fn apply(&self, to: &mut service::Tuning) -> Result<(), Usage> {
        set(&mut to.init, self.init);
        set(&mut to.shm_bytes, self.shm_size);
        set(&mut to.oom_score_adj, self.oom_score_adj);
        set(&mut to.cpuset, self.cpuset_cpus.clone().map(|cores| Some(cores).filter(|cores| !cores.is_empty())));
        set(&mut to.cpu_shares, self.cpu_shares.map(|shares| Some(shares).filter(|shares| *shares > 0)));
        set(&mut to.memory_swap_bytes, self.memory_swap.map(|bytes| Some(bytes).filter(|bytes| *bytes > 0)));
        set(&mut to.host.pid, self.pid);
        set(&mut to.host.ipc, self.ipc.as_ref().map(|ipc| *ipc == Ipc::Host));
        self.security_opt.iter().try_for_each(|option| to.secure(option))?;
        let (driver, mut options) = match &self.log_driver {
            Some(driver) => (driver.as_str(), Default::default()),
            None => to.log.options(),
        };
        options.extend(map(&self.log_opt));
        to.log = LogPolicy::of_options(driver, &options)?;
        Ok(())
    }
}
