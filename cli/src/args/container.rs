//! `run`, `ps`, `exec` and the other commands for standalone containers.

use clap::{ArgAction, Args, Subcommand};
use shoal_common::{Name, container::RestartMode};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
};

use super::{Format, Rows, health::Health, service::Tail, tuning::Tuning};
use crate::units::{KeyValue, Since, Words, bytes, cpus, ip, ip4, ip6, key_value, pids, seconds, since, words};

/// The container commands again, below `container`, as in Docker.
#[derive(Debug, Subcommand)]
pub(crate) enum Container {
    /// Create a container and start it
    Run(Box<Run>),
    /// Create a container
    Create(Box<Create>),
    /// List containers
    #[command(visible_aliases = ["list", "ps"])]
    Ls(Ps),
    /// Show all details of containers
    Inspect(Inspect),
    /// Start containers
    Start(Start),
    /// Stop containers
    Stop(Stop),
    /// Restart containers
    Restart(Stop),
    /// Send a signal to containers
    Kill(Kill),
    /// Remove containers
    #[command(visible_alias = "remove")]
    Rm(Rm),
    /// Run a command in a running container
    Exec(Exec),
    /// Connect this terminal to a container's main process
    Attach(Attach),
    /// Show a container's output
    Logs(Logs),
    /// Wait until containers exit, and print their exit codes
    Wait(Named),
    /// Show published ports
    Port(Port),
    /// Show the CPU, memory and processes that containers use
    Stats(Stats),
    /// Show the processes of a container
    Top(One),
    /// Rename a container
    Rename(Rename),
}

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Run {
    /// Run in the background and print the container's id
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Keys that detach from a container with a terminal
    #[arg(long, default_value = "ctrl-p,ctrl-q")]
    pub(crate) detach_keys: String,
    /// Forward signals to the container; has no effect with a terminal
    #[arg(long, default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    pub(crate) sig_proxy: bool,
    #[command(flatten)]
    pub(crate) create: Create,
}

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Create {
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// The container's name (default: a generated one)
    #[arg(long)]
    pub(crate) name: Option<Name>,
    /// Keep stdin open
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Allocate a terminal
    #[arg(short, long)]
    pub(crate) tty: bool,
    /// Remove the container when it exits
    #[arg(long)]
    pub(crate) rm: bool,
    /// Restart policy: no, always, unless-stopped or on-failure[:MAX-RETRIES]
    #[arg(long, default_value = "no")]
    pub(crate) restart: RestartMode,
    /// The container's host name (default: its name)
    #[arg(short = 'h', long)]
    pub(crate) hostname: Option<String>,
    /// Environment variable: NAME=VALUE, or NAME to copy it from here; repeatable
    #[arg(short, long)]
    pub(crate) env: Vec<String>,
    /// File with one environment variable per line; repeatable
    #[arg(long)]
    pub(crate) env_file: Vec<PathBuf>,
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(short, long, value_parser = key_value)]
    pub(crate) label: Vec<KeyValue>,
    /// SOURCE:TARGET[:ro], where SOURCE is a path on the host or a volume's name; or TARGET for an anonymous volume;
    /// repeatable
    #[arg(short, long)]
    pub(crate) volume: Vec<String>,
    /// type=bind|volume|tmpfs,source=…,target=…[,readonly], and Docker's other options; repeatable
    #[arg(long)]
    pub(crate) mount: Vec<String>,
    /// Mount a tmpfs: TARGET[:OPTION,…], with size=64m, mode=1770, uid=…, gid=…, exec or ro; repeatable
    #[arg(long, value_name = "TARGET")]
    pub(crate) tmpfs: Vec<String>,
    /// User of the process: UID, UID:GID, USER or USER:GROUP
    #[arg(short, long)]
    pub(crate) user: Option<String>,
    /// Working directory of the process
    #[arg(short, long)]
    pub(crate) workdir: Option<String>,
    /// Replaces the image's entrypoint
    #[arg(long, value_parser = words)]
    pub(crate) entrypoint: Option<Words>,
    /// CPU limit in cores, such as 0.5
    #[arg(long, value_parser = cpus)]
    pub(crate) cpus: Option<u64>,
    /// Memory limit, such as 512m
    #[arg(short, long, value_parser = bytes)]
    pub(crate) memory: Option<u64>,
    /// Maximum number of processes and threads; -1 or 0: no limit [default: 4096]
    #[arg(long, value_parser = pids)]
    pub(crate) pids_limit: Option<u64>,
    #[command(flatten)]
    pub(crate) stack: Stack,
    /// Put the container into this pod, whose network it then shares
    #[arg(long, value_name = "POD", conflicts_with = "network")]
    pub(crate) pod: Option<String>,
    /// CONTAINER[:ALIAS]: deprecated, use a network instead; repeatable
    #[arg(long)]
    pub(crate) link: Vec<String>,
    /// Publish every exposed port on a free port of the host
    #[arg(short = 'P', long)]
    pub(crate) publish_all: bool,
    /// Port or range to expose: --publish-all publishes it, --link announces it; repeatable
    #[arg(long)]
    pub(crate) expose: Vec<String>,
    /// Capability to add, such as NET_ADMIN, or ALL; repeatable
    #[arg(long)]
    pub(crate) cap_add: Vec<String>,
    /// Capability to drop, such as NET_RAW, or ALL; repeatable
    #[arg(long)]
    pub(crate) cap_drop: Vec<String>,
    /// Give the container all capabilities and devices of its host
    #[arg(long)]
    pub(crate) privileged: bool,
    /// Make the root file system read-only
    #[arg(long)]
    pub(crate) read_only: bool,
    #[command(flatten)]
    pub(crate) tuning: Tuning,
    /// Further group of the user, by name or number; repeatable
    #[arg(long)]
    pub(crate) group_add: Vec<String>,
    #[command(flatten)]
    pub(crate) health: Health,
    /// Replaces the image's stop signal
    #[arg(long)]
    pub(crate) stop_signal: Option<String>,
    /// Seconds between the stop signal and SIGKILL
    #[arg(long, value_parser = seconds)]
    pub(crate) stop_timeout: Option<u64>,
    /// When to pull the image: missing, always or never
    #[arg(long, default_value = "missing", value_parser = ["missing", "always", "never"])]
    pub(crate) pull: String,
    /// Say nothing about the pull
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Create the container on this host, by name or id (default: the host of the daemon)
    #[arg(long, default_value = "")]
    pub(crate) node: String,
    pub(crate) image: String,
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
}

/// The network of a container or pod.
#[derive(Debug, Default, Args)]
pub(crate) struct Stack {
    /// host, none, container:NAME, NAME, or name=NAME,alias=…,ip=…,ip6=…,mac-address=…,gw-priority=…; repeatable
    #[arg(long, visible_alias = "net")]
    pub(crate) network: Vec<String>,
    /// Additional name of the container on its network; repeatable
    #[arg(long, visible_alias = "net-alias")]
    pub(crate) network_alias: Vec<Name>,
    /// IPv4 address on the container's network
    #[arg(long, value_parser = ip4)]
    pub(crate) ip: Option<Ipv4Addr>,
    /// IPv6 address on the container's network
    #[arg(long, value_parser = ip6)]
    pub(crate) ip6: Option<Ipv6Addr>,
    /// MAC address on the container's network
    #[arg(long)]
    pub(crate) mac_address: Option<shoal_common::MacAddr>,
    /// Publish a port: [IP:][HOST:]CONTAINER[/tcp|udp|sctp], each a port or a range; repeatable
    #[arg(short, long)]
    pub(crate) publish: Vec<String>,
    /// DNS server for names that Shoal does not serve; repeatable
    #[arg(long, value_parser = ip)]
    pub(crate) dns: Vec<IpAddr>,
    /// DNS search domain; repeatable
    #[arg(long)]
    pub(crate) dns_search: Vec<String>,
    /// Option for resolv.conf; repeatable
    #[arg(long, visible_alias = "dns-opt")]
    pub(crate) dns_option: Vec<String>,
    /// Line for /etc/hosts: NAME:ADDRESS, or NAME:host-gateway for the host's address; repeatable
    #[arg(long)]
    pub(crate) add_host: Vec<String>,
}

/// The host on which containers are looked up by name.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct On {
    /// The host, by name or id (default: the host of the daemon)
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) node: String,
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    #[command(flatten)]
    pub(crate) on: On,
    /// Names or ids
    #[arg(required = true, value_name = "CONTAINER")]
    pub(crate) containers: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct One {
    #[command(flatten)]
    pub(crate) on: On,
    pub(crate) container: String,
}

#[derive(Debug, Args)]
pub(crate) struct Start {
    /// Show the container's output, and exit with its exit code
    #[arg(short, long)]
    pub(crate) attach: bool,
    /// Forward this terminal's input to the container
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Keys that detach from a container with a terminal
    #[arg(long, default_value = "ctrl-p,ctrl-q")]
    pub(crate) detach_keys: String,
    /// Forward signals to the container; has no effect with a terminal
    #[arg(long, default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    pub(crate) sig_proxy: bool,
    #[command(flatten)]
    pub(crate) named: Named,
}

#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// Seconds between the stop signal and SIGKILL (default: the container's)
    #[arg(short = 't', long = "time", visible_alias = "timeout", value_parser = seconds)]
    pub(crate) time: Option<u64>,
    #[command(flatten)]
    pub(crate) named: Named,
}

#[derive(Debug, Args)]
pub(crate) struct Kill {
    /// Signal to send, by name or number
    #[arg(short, long, default_value = "KILL")]
    pub(crate) signal: String,
    #[command(flatten)]
    pub(crate) named: Named,
}

#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// Also remove running containers
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Also remove their anonymous volumes
    #[arg(short, long)]
    pub(crate) volumes: bool,
    #[command(flatten)]
    pub(crate) named: Named,
}

#[derive(Debug, Args)]
pub(crate) struct Ps {
    /// Also show stopped containers
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Show the containers of all hosts
    #[arg(long)]
    pub(crate) all_nodes: bool,
    /// Show the NUMBER newest containers, running or not
    #[arg(short = 'n', long, value_name = "NUMBER")]
    pub(crate) last: Option<usize>,
    /// Show the newest container, running or not
    #[arg(short, long)]
    pub(crate) latest: bool,
    #[command(flatten)]
    pub(crate) on: On,
    #[command(flatten)]
    pub(crate) rows: Rows,
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    #[command(flatten)]
    pub(crate) format: Format,
    /// What to look for: container, network, service, node or task
    #[arg(long = "type", value_parser = ["container", "network", "service", "node", "task"])]
    pub(crate) kind: Option<String>,
    #[command(flatten)]
    pub(crate) on: On,
    /// Names or ids
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Exec {
    /// Run in the background
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Forward this terminal's input to the process
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Allocate a terminal
    #[arg(short, long)]
    pub(crate) tty: bool,
    /// Environment variable: NAME=VALUE, or NAME to copy it from here; repeatable
    #[arg(short, long)]
    pub(crate) env: Vec<String>,
    /// File with one environment variable per line; repeatable
    #[arg(long)]
    pub(crate) env_file: Vec<PathBuf>,
    /// User of the process: UID, UID:GID, USER or USER:GROUP
    #[arg(short, long)]
    pub(crate) user: Option<String>,
    /// Working directory of the process
    #[arg(short, long)]
    pub(crate) workdir: Option<String>,
    /// Give the process all capabilities, without a seccomp filter
    #[arg(long)]
    pub(crate) privileged: bool,
    /// Keys that detach from a process with a terminal
    #[arg(long, default_value = "ctrl-p,ctrl-q")]
    pub(crate) detach_keys: String,
    /// For a task of a service: the sidecar to use instead of the task's own container
    #[arg(short = 'c', long, value_name = "NAME")]
    pub(crate) sidecar: Option<String>,
    /// Run the command in all tasks of a service at the same time, and print their names before each line
    #[arg(long, conflicts_with_all = ["interactive", "tty", "node"])]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) on: On,
    /// Container or task; a service stands for any of its tasks
    pub(crate) container: String,
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) command: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Attach {
    /// Do not forward this terminal's input
    #[arg(long)]
    pub(crate) no_stdin: bool,
    /// Keys that detach from a container with a terminal
    #[arg(long, default_value = "ctrl-p,ctrl-q")]
    pub(crate) detach_keys: String,
    /// Forward signals to the container; has no effect with a terminal
    #[arg(long, default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    pub(crate) sig_proxy: bool,
    #[command(flatten)]
    pub(crate) on: On,
    pub(crate) container: String,
}

#[derive(Debug, Args)]
pub(crate) struct Logs {
    /// Keep showing new output
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Number of lines to show from the end, or all
    #[arg(short = 'n', long, default_value = "all")]
    pub(crate) tail: Tail,
    /// Show output since a time such as 2026-01-31T13:00:00Z, or since a duration ago, such as 10m
    #[arg(long, value_parser = since)]
    pub(crate) since: Option<Since>,
    /// Show when each line was written
    #[arg(short, long)]
    pub(crate) timestamps: bool,
    /// For a task of a service: the sidecar to use instead of the task's own container
    #[arg(short = 'c', long, value_name = "NAME")]
    pub(crate) sidecar: Option<String>,
    #[command(flatten)]
    pub(crate) on: On,
    pub(crate) container: String,
}

#[derive(Debug, Args)]
pub(crate) struct Port {
    #[command(flatten)]
    pub(crate) on: On,
    pub(crate) container: String,
    /// Show only where this port is published: PORT[/tcp|udp|sctp]
    pub(crate) port: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Stats {
    /// Print one measurement and exit
    #[arg(long)]
    pub(crate) no_stream: bool,
    #[command(flatten)]
    pub(crate) format: Format,
    #[command(flatten)]
    pub(crate) on: On,
    /// Names or ids (default: all running containers)
    #[arg(value_name = "CONTAINER")]
    pub(crate) containers: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Rename {
    #[command(flatten)]
    pub(crate) on: On,
    pub(crate) container: String,
    pub(crate) name: Name,
}

/// `network connect`.
#[derive(Debug, Args)]
pub(crate) struct Connect {
    /// IPv4 address on this network
    #[arg(long, value_parser = ip4)]
    pub(crate) ip: Option<Ipv4Addr>,
    /// IPv6 address on this network
    #[arg(long, value_parser = ip6)]
    pub(crate) ip6: Option<Ipv6Addr>,
    /// MAC address on this network
    #[arg(long)]
    pub(crate) mac_address: Option<shoal_common::MacAddr>,
    /// Additional name on this network; repeatable
    #[arg(long)]
    pub(crate) alias: Vec<Name>,
    /// The container's default route uses its network with the highest priority
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    pub(crate) gw_priority: i32,
    /// CONTAINER[:ALIAS]: a name for CONTAINER that only this container can resolve; CONTAINER need not exist yet;
    /// repeatable
    #[arg(long)]
    pub(crate) link: Vec<String>,
    #[command(flatten)]
    pub(crate) on: On,
    pub(crate) network: String,
    pub(crate) container: String,
}

/// `network disconnect`.
#[derive(Debug, Args)]
pub(crate) struct Disconnect {
    /// Accepted for compatibility with Docker; has no effect
    #[arg(short, long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) on: On,
    pub(crate) network: String,
    pub(crate) container: String,
}
