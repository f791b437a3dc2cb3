//! `service …`.

use clap::{Args, Subcommand};
use shoal_common::{
    Name,
    service::{Constraint, EndpointMode, Preference, ReplaceAfter, RestartCondition, generic::Need},
};
use std::{net::IpAddr, path::PathBuf, time::Duration};

use super::{Inspection, Lines, Rows, TaskRows, policy};
use crate::{
    health::Health,
    rolling::Rolling,
    tuning::{Changes, Tuning},
    units::{
        Attachment, KeyValue, OrDefault, Port, Words, attachment, bytes, cpus, duration, ip, key_value, pids, port,
        replace_after, words,
    },
};

#[derive(Debug, Subcommand)]
pub enum Service {
    /// Create a service
    Create(Box<Create>),
    /// List services
    #[command(visible_alias = "list")]
    Ls(Rows),
    /// List the tasks of services
    Ps(Ps),
    /// Show all details of services
    Inspect(Inspect),
    /// Set the number of replicas
    Scale(Scale),
    /// Change a service's settings
    Update(Box<Update>),
    /// Go back to an earlier version of a service; its labels and number of replicas stay
    Rollback(Rollback),
    /// Move tasks until services are spread evenly over the hosts again, for example over new ones
    Rebalance(Rebalance),
    /// Show the output of a service's containers
    Logs(Logs),
    /// Remove services
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Rebalancing {
    Auto,
    Manual,
}

/// Settings of both `create` and `update`.
#[derive(Debug, Default, Args)]
pub struct Settings {
    /// Number of tasks
    #[arg(long)]
    pub replicas: Option<u32>,
    /// Do not ask the registry for the image's digest: hosts may then run different versions of one tag
    #[arg(long)]
    pub no_resolve_image: bool,
    /// Accepted for compatibility with Docker: 'shoal login' gives all hosts the login
    #[arg(long, hide = true)]
    pub with_registry_auth: bool,
    /// What the service's name resolves to: vip (one virtual address) or dnsrr (the tasks' addresses)
    #[arg(long)]
    pub endpoint_mode: Option<EndpointMode>,
    /// Resolve the service's names to tasks that are not healthy yet, so that the members of a cluster can find each
    /// other
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub resolve_early: Option<bool>,
    #[command(flatten)]
    pub snapshots: super::snapshot::Policy,
    /// When to replace a task that ended: none, on-failure or any
    #[arg(long)]
    pub restart_condition: Option<RestartCondition>,
    /// Time between a task's end and the start of its replacement
    #[arg(long, value_parser = duration)]
    pub restart_delay: Option<Duration>,
    /// Maximum number of restarts; 0: no limit
    #[arg(long)]
    pub restart_max_attempts: Option<u32>,
    /// Time window in which restarts are counted; 0: no window
    #[arg(long, value_parser = duration)]
    pub restart_window: Option<Duration>,
    /// CPU limit of each task in cores, such as 0.5
    #[arg(long, value_parser = cpus)]
    pub limit_cpu: Option<u64>,
    /// Memory limit of each task, such as 512m
    #[arg(long, value_parser = bytes)]
    pub limit_memory: Option<u64>,
    /// Maximum number of processes and threads of each task; -1 or 0: no limit [default: 4096]
    #[arg(long, value_parser = pids)]
    pub limit_pids: Option<u64>,
    /// CPU reserved for each task in cores, such as 0.5
    #[arg(long, value_parser = cpus)]
    pub reserve_cpu: Option<u64>,
    /// Memory reserved for each task, such as 512m
    #[arg(long, value_parser = bytes)]
    pub reserve_memory: Option<u64>,
    /// Host name of the containers (default: the task's name)
    #[arg(long)]
    pub hostname: Option<String>,
    /// Working directory of the process
    #[arg(short, long)]
    pub workdir: Option<String>,
    /// User of the process: UID, UID:GID, USER or USER:GROUP
    #[arg(short, long)]
    pub user: Option<String>,
    /// Replaces the image's entrypoint
    #[arg(long, value_parser = words)]
    pub entrypoint: Option<Words>,
    /// Time between SIGTERM and SIGKILL (default: 10s)
    #[arg(long, value_parser = duration)]
    pub stop_grace_period: Option<Duration>,
    /// Replaces the image's stop signal
    #[arg(long)]
    pub stop_signal: Option<String>,
    /// Give each container a terminal
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub tty: Option<bool>,
    /// Make the root file system read-only
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub read_only: Option<bool>,
    /// Capability to add, such as NET_ADMIN, or ALL; repeatable
    #[arg(long)]
    pub cap_add: Vec<String>,
    /// Capability to drop, such as NET_RAW, or ALL; repeatable
    #[arg(long)]
    pub cap_drop: Vec<String>,
    #[command(flatten)]
    pub health: Health,
    /// Maximum number of tasks on one host; 0: no limit
    #[arg(long)]
    pub replicas_max_per_node: Option<u32>,
    /// Whether tasks move to hosts that become available: auto, or manual (with 'service rebalance') (default: manual)
    #[arg(long)]
    pub rebalance: Option<Rebalancing>,
    /// How long a host may be silent before its tasks are replaced, such as 2m; never; or default: once it is down
    #[arg(long, value_name = "DURATION|never", value_parser = replace_after)]
    pub replace_after: Option<OrDefault<ReplaceAfter>>,
    /// Tasks of a job that run at the same time; 0: all (default: 0)
    #[arg(long)]
    pub max_concurrent: Option<u32>,
    /// When to run a job: a cron expression in UTC, such as '0 3 * * *'; '' runs it once
    #[arg(long, value_name = "CRON")]
    pub schedule: Option<String>,
    #[command(flatten)]
    pub rolling: Rolling,
}

/// Whether to wait until the service has converged.
#[derive(Debug, Clone, Default, Args)]
pub struct Wait {
    /// Do not wait until the service has converged
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = false,
          action = clap::ArgAction::Set)]
    pub detach: bool,
    /// Show no progress while waiting
    #[arg(short, long)]
    pub quiet: bool,
    /// Stop waiting after this time; the change itself continues
    #[arg(long, value_parser = duration)]
    pub timeout: Option<Duration>,
}

#[derive(Debug, Args)]
pub struct Create {
    /// The service's name (default: a generated one)
    #[arg(long)]
    pub name: Option<Name>,
    /// replicated, or global (one task on every host); replicated-job or global-job: the tasks run until they are complete
    #[arg(long, default_value = "replicated", value_parser = ["replicated", "global", "replicated-job", "global-job"])]
    pub mode: String,
    /// Network to join: NAME, or name=NAME,alias=ALIAS,ip=ADDRESS,ip6=ADDRESS,gw-priority=N; repeatable
    #[arg(long, value_parser = attachment)]
    pub network: Vec<Attachment>,
    /// Environment variable: NAME=VALUE, or NAME to copy it from here; repeatable
    #[arg(short, long)]
    pub env: Vec<String>,
    /// File with one environment variable per line; repeatable
    #[arg(long)]
    pub env_file: Vec<PathBuf>,
    /// DNS server for names that Shoal does not serve; repeatable
    #[arg(long, value_parser = ip)]
    pub dns: Vec<IpAddr>,
    /// DNS search domain; repeatable
    #[arg(long)]
    pub dns_search: Vec<String>,
    /// Option for resolv.conf; repeatable
    #[arg(long)]
    pub dns_option: Vec<String>,
    /// Line for /etc/hosts: NAME:ADDRESS; repeatable
    #[arg(long)]
    pub add_host: Vec<String>,
    /// Secret for the containers: NAME (as /run/secrets/NAME), or source=NAME,target=PATH,uid=UID,gid=GID,mode=MODE;
    /// repeatable
    #[arg(long)]
    pub secret: Vec<String>,
    /// Config for the containers, written as for --secret; NAME is then the file /NAME; repeatable
    #[arg(long)]
    pub config: Vec<String>,
    /// Mount a path of the tasks' hosts, a volume or a tmpfs: type=bind|volume|tmpfs,source=…,target=…[,readonly],
    /// Docker's other options, and bind-data=local|shared|none to say what a path holds; repeatable
    #[arg(long)]
    pub mount: Vec<String>,
    #[command(flatten)]
    pub tuning: Tuning,
    /// Additional group of the user, by name or number; repeatable
    #[arg(long)]
    pub group: Vec<String>,
    /// Host resources that each task needs exclusively: KIND=NUMBER, such as gpu=1; repeatable
    #[arg(long, value_name = "KIND=NUMBER")]
    pub generic_resource: Vec<Need>,
    /// Restrict the hosts, as in node.labels.disk==ssd; repeatable
    #[arg(long)]
    pub constraint: Vec<Constraint>,
    /// Spread the tasks evenly over the values of a key, as in spread=node.labels.zone; repeatable, the first counts most
    #[arg(long)]
    pub placement_pref: Vec<Preference>,
    /// Label of the service: KEY or KEY=VALUE; repeatable
    #[arg(short, long, value_parser = key_value)]
    pub label: Vec<KeyValue>,
    /// Label of its containers: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub container_label: Vec<KeyValue>,
    /// Create the SRV record _NAME._PROTOCOL.SERVICE on the service's networks: NAME=PORT[/tcp|udp]; repeatable
    #[arg(long, value_name = "NAME=PORT[/PROTO]", value_parser = port)]
    pub service_port: Vec<Port>,
    /// Publish a port: PUBLISHED:TARGET or TARGET, then /udp or /sctp if it is not TCP; or
    /// published=8080,target=80,protocol=tcp,mode=ingress (on every host, the default) or mode=host (on the tasks'
    /// hosts); repeatable
    #[arg(short, long, value_name = "PORT")]
    pub publish: Vec<String>,
    /// Run another container in each task, which shares its network: the arguments of 'shoal run' as one quoted string,
    /// such as '--name proxy envoy:1'; repeatable
    #[arg(long, value_name = "ARGUMENTS", value_parser = words, allow_hyphen_values = true)]
    pub sidecar: Vec<Words>,
    /// Serve this name and path over HTTP and HTTPS on every host, from a port of the containers; or
    /// host=…,port=… with the keys path, protocol, cert, weight, check, redirect, auth, allow, compress, buffer, max-body,
    /// timeout, sticky, strip, hsts and page; repeatable
    #[arg(long, value_name = "HOST[/PATH]:PORT")]
    pub route: Vec<shoal_common::route::Route>,
    #[command(flatten)]
    pub rules: policy::Rules,
    #[command(flatten)]
    pub settings: Settings,
    #[command(flatten)]
    pub wait: Wait,
    #[command(flatten)]
    pub program: super::Program,
}

#[derive(Debug, Args)]
pub struct Update {
    /// Go back to the last version, as 'service rollback' does
    #[arg(long, conflicts_with_all = ["image", "network_rm"])]
    pub rollback: bool,
    /// Image, such as nginx:1.27 or registry:5000/team/app
    #[arg(long)]
    pub image: Option<String>,
    /// The command with its arguments, as one quoted string
    #[arg(long, value_parser = words, allow_hyphen_values = true)]
    pub args: Option<Words>,
    /// Environment variable to add: NAME=VALUE, or NAME to copy it from here; repeatable
    #[arg(long)]
    pub env_add: Vec<String>,
    /// Environment variable to remove: NAME; repeatable
    #[arg(long)]
    pub env_rm: Vec<String>,
    /// Network to join: NAME, or name=NAME,alias=ALIAS,ip=ADDRESS,ip6=ADDRESS,gw-priority=N; repeatable
    #[arg(long, value_parser = attachment)]
    pub network_add: Vec<Attachment>,
    /// Network to leave, by name or id; repeatable
    #[arg(long)]
    pub network_rm: Vec<String>,
    /// DNS server to add; repeatable
    #[arg(long, value_parser = ip)]
    pub dns_add: Vec<IpAddr>,
    /// DNS server to remove; repeatable
    #[arg(long, value_parser = ip)]
    pub dns_rm: Vec<IpAddr>,
    /// DNS search domain to add; repeatable
    #[arg(long)]
    pub dns_search_add: Vec<String>,
    /// DNS search domain to remove; repeatable
    #[arg(long)]
    pub dns_search_rm: Vec<String>,
    /// Option for resolv.conf to add; repeatable
    #[arg(long)]
    pub dns_option_add: Vec<String>,
    /// Option for resolv.conf to remove; repeatable
    #[arg(long)]
    pub dns_option_rm: Vec<String>,
    /// Line for /etc/hosts to add: NAME:ADDRESS; repeatable
    #[arg(long)]
    pub host_add: Vec<String>,
    /// Line for /etc/hosts to remove: NAME or NAME:ADDRESS; repeatable
    #[arg(long)]
    pub host_rm: Vec<String>,
    /// Secret to add, written as for --secret of create; repeatable
    #[arg(long)]
    pub secret_add: Vec<String>,
    /// Secret to remove: NAME; repeatable
    #[arg(long)]
    pub secret_rm: Vec<String>,
    /// Config to add, written as for --config of create; repeatable
    #[arg(long)]
    pub config_add: Vec<String>,
    /// Config to remove: NAME; repeatable
    #[arg(long)]
    pub config_rm: Vec<String>,
    /// Mount to add, or to replace, written as for --mount of create; repeatable
    #[arg(long, value_name = "MOUNT")]
    pub mount_add: Vec<String>,
    /// Mount to remove, by its path in the containers; repeatable
    #[arg(long, value_name = "TARGET")]
    pub mount_rm: Vec<String>,
    #[command(flatten)]
    pub tuning: Changes,
    /// Host resources that each task needs exclusively: KIND=NUMBER, such as gpu=1; repeatable
    #[arg(long, value_name = "KIND=NUMBER")]
    pub generic_resource_add: Vec<Need>,
    /// Kind of host resource that tasks no longer need; repeatable
    #[arg(long, value_name = "KIND")]
    pub generic_resource_rm: Vec<String>,
    /// Constraint to add, such as node.labels.disk==ssd; repeatable
    #[arg(long)]
    pub constraint_add: Vec<Constraint>,
    /// Constraint to remove, written as it was added; repeatable
    #[arg(long)]
    pub constraint_rm: Vec<Constraint>,
    /// Placement preference to add after the others, such as spread=node.labels.zone; repeatable
    #[arg(long)]
    pub placement_pref_add: Vec<Preference>,
    /// Placement preference to remove, written as it was added; repeatable
    #[arg(long)]
    pub placement_pref_rm: Vec<Preference>,
    /// Label of the service to add: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub label_add: Vec<KeyValue>,
    /// Label of the service to remove: KEY; repeatable
    #[arg(long)]
    pub label_rm: Vec<String>,
    /// Label of its containers to add: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub container_label_add: Vec<KeyValue>,
    /// Label of its containers to remove: KEY; repeatable
    #[arg(long)]
    pub container_label_rm: Vec<String>,
    /// SRV record to add: NAME=PORT[/tcp|udp]; repeatable
    #[arg(long, value_name = "NAME=PORT[/PROTO]", value_parser = port)]
    pub service_port_add: Vec<Port>,
    /// SRV record to remove: NAME; repeatable
    #[arg(long, value_name = "NAME")]
    pub service_port_rm: Vec<String>,
    /// Port to publish, written as for --publish of create; repeatable
    #[arg(long, value_name = "PORT")]
    pub publish_add: Vec<String>,
    /// Published port to remove: TARGET, then /udp or /sctp if it is not TCP; repeatable
    #[arg(long, value_name = "PORT")]
    pub publish_rm: Vec<String>,
    /// Sidecar to add, or to replace, written as for --sidecar of create; repeatable
    #[arg(long, value_name = "ARGUMENTS", value_parser = words, allow_hyphen_values = true)]
    pub sidecar_add: Vec<Words>,
    /// Sidecar to remove: NAME; repeatable
    #[arg(long, value_name = "NAME")]
    pub sidecar_rm: Vec<String>,
    /// Route to add, as for 'service create'; it replaces one with the same name and path; repeatable
    #[arg(long, visible_alias = "route", value_name = "HOST[/PATH]:PORT")]
    pub route_add: Vec<shoal_common::route::Route>,
    /// Route to remove; repeatable
    #[arg(long, value_name = "HOST[/PATH]")]
    pub route_rm: Vec<String>,
    #[command(flatten)]
    pub rules: policy::RuleChanges,
    /// Replace all tasks, even if nothing has changed
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub settings: Settings,
    #[command(flatten)]
    pub wait: Wait,
    /// Name or id
    pub service: String,
}

#[derive(Debug, Args)]
pub struct Rollback {
    /// The version to go back to, as 'service inspect' lists it (default: the last one)
    #[arg(long, value_name = "VERSION")]
    pub to: Option<u64>,
    #[command(flatten)]
    pub wait: Wait,
    /// Name or id
    pub service: String,
}

#[derive(Debug, Args)]
pub struct Rebalance {
    /// Show which tasks would move, and move none
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub wait: Wait,
    /// Names or ids (default: all services)
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Scale {
    #[command(flatten)]
    pub wait: Wait,
    #[arg(required = true, value_name = "SERVICE=REPLICAS", value_parser = scale)]
    pub services: Vec<(String, u32)>,
}

#[derive(Debug, Args)]
pub struct Ps {
    #[command(flatten)]
    pub rows: TaskRows,
    /// Names or ids
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Inspect {
    /// Names or ids
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,
    #[command(flatten)]
    pub format: Inspection,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// Names or ids
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Logs {
    #[command(flatten)]
    pub lines: Lines,
    /// Show the output of this sidecar instead of the tasks' own containers
    #[arg(short = 'c', long, default_value = "", hide_default_value = true)]
    pub sidecar: String,
    /// Service name or id, or task name or id
    #[arg(value_name = "SERVICE|TASK")]
    pub service: String,
}

fn scale(s: &str) -> Result<(String, u32), String> {
    s.split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .and_then(|(name, n)| Some((name.to_owned(), n.parse().ok()?)))
        .ok_or_else(|| "expected SERVICE=REPLICAS, such as web=3".to_owned())
}
