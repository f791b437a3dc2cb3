//! `run`, `ps`, `exec` and the other commands for standalone containers.

use clap::{ArgAction, Args, Subcommand};
use shoal_common::{Name, container::RestartMode};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
};

use super::{Format, Inspection, Program, Rows, Tail};
use crate::{
    health::Health,
    tuning::Tuning,
    units::{KeyValue, Since, Words, bytes, cpus, ip, ip4, ip6, key_value, pids, seconds, since, words},
};

/// The subcommands of `shoal container`. As in Docker, they repeat the top-level commands for containers.
#[derive(Debug, Subcommand)]
pub enum Container {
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
    /// Freeze all processes of containers
    Pause(Named),
    /// Resume the processes of paused containers
    Unpause(Named),
    /// Copy files between a container and this machine
    Cp(Cp),
    /// Remove all stopped containers
    Prune(super::system::Choice),
}

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct Run {
    /// Run in the background and print the container's id
    #[arg(short, long)]
    pub detach: bool,
    /// Keys that detach from a container with a terminal
    #[arg(long, default_value = "ctrl-p,ctrl-q")]
    pub detach_keys: String,
    /// Forward signals to the container; has no effect with a terminal
    #[arg(long, default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    pub sig_proxy: bool,
    #[command(flatten)]
    pub create: Create,
}

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct Create {
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// The container's name (default: a generated one)
    #[arg(long)]
    pub name: Option<Name>,
    /// Keep stdin open
    #[arg(short, long)]
    pub interactive: bool,
    /// Allocate a terminal
    #[arg(short, long)]
    pub tty: bool,
    /// Remove the container when it exits
    #[arg(long)]
    pub rm: bool,
    /// Restart policy: no, always, unless-stopped or on-failure[:MAX-RETRIES]
    #[arg(long, default_value = "no")]
    pub restart: RestartMode,
    /// The container's host name (default: its name)
    #[arg(short = 'h', long)]
    pub hostname: Option<String>,
    /// Environment variable: NAME=VALUE, or NAME to copy it from here; repeatable
    #[arg(short, long)]
    pub env: Vec<String>,
    /// File with one environment variable per line; repeatable
    #[arg(long)]
    pub env_file: Vec<PathBuf>,
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(short, long, value_parser = key_value)]
    pub label: Vec<KeyValue>,
    /// File with one label per line; repeatable
    #[arg(long, value_name = "FILE")]
    pub label_file: Vec<PathBuf>,
    /// Write the container's id to this file, which must not exist
    #[arg(long, value_name = "FILE")]
    pub cidfile: Option<PathBuf>,
    /// Mount the volumes of another container of the same host; repeatable
    #[arg(long, value_name = "CONTAINER[:ro|rw]")]
    pub volumes_from: Vec<String>,
    /// Platform of the image, such as linux/arm64 (default: the host's)
    #[arg(long, value_parser = crate::units::platform)]
    pub platform: Option<shoal_common::Platform>,
    /// SOURCE:TARGET[:ro], where SOURCE is a path on the host or a volume's name; or TARGET for an anonymous volume;
    /// repeatable
    #[arg(short, long)]
    pub volume: Vec<String>,
    /// type=bind|volume|tmpfs,source=…,target=…[,readonly], and Docker's other options; repeatable
    #[arg(long)]
    pub mount: Vec<String>,
    /// Mount a tmpfs: TARGET[:OPTION,…], with size=64m, mode=1770, uid=…, gid=…, exec or ro; repeatable
    #[arg(long, value_name = "TARGET")]
    pub tmpfs: Vec<String>,
    /// User of the process: UID, UID:GID, USER or USER:GROUP
    #[arg(short, long)]
    pub user: Option<String>,
    /// Working directory of the process
    #[arg(short, long)]
    pub workdir: Option<String>,
    /// Replaces the image's entrypoint
    #[arg(long, value_parser = words)]
    pub entrypoint: Option<Words>,
    /// CPU limit in cores, such as 0.5
    #[arg(long, value_parser = cpus)]
    pub cpus: Option<u64>,
    /// Memory limit, such as 512m
    #[arg(short, long, value_parser = bytes)]
    pub memory: Option<u64>,
    /// Maximum number of processes and threads; -1 or 0: no limit [default: 4096]
    #[arg(long, value_parser = pids)]
    pub pids_limit: Option<u64>,
    #[command(flatten)]
    pub networking: Networking,
    /// Put the container into this pod, whose network it then shares
    #[arg(long, value_name = "POD", conflicts_with = "network")]
    pub pod: Option<String>,
    /// CONTAINER[:ALIAS]: deprecated, use a network instead; repeatable
    #[arg(long)]
    pub link: Vec<String>,
    /// Publish every exposed port on a free port of the host
    #[arg(short = 'P', long)]
    pub publish_all: bool,
    /// Port or range to expose: --publish-all publishes it, --link announces it; repeatable
    #[arg(long)]
    pub expose: Vec<String>,
    /// Capability to add, such as NET_ADMIN, or ALL; repeatable
    #[arg(long)]
    pub cap_add: Vec<String>,
    /// Capability to drop, such as NET_RAW, or ALL; repeatable
    #[arg(long)]
    pub cap_drop: Vec<String>,
    /// Give the container all capabilities and devices of its host
    #[arg(long)]
    pub privileged: bool,
    /// Make the root file system read-only
    #[arg(long)]
    pub read_only: bool,
    #[command(flatten)]
    pub tuning: Tuning,
    /// Additional group of the user, by name or number; repeatable
    #[arg(long)]
    pub group_add: Vec<String>,
    #[command(flatten)]
    pub health: Health,
    /// Replaces the image's stop signal
    #[arg(long)]
    pub stop_signal: Option<String>,
    /// Seconds between the stop signal and SIGKILL
    #[arg(long, value_parser = seconds)]
    pub stop_timeout: Option<u64>,
    /// When to pull the image: missing, always or never
    #[arg(long, default_value = "missing", value_parser = ["missing", "always", "never"])]
    pub pull: String,
    /// Show no progress of the pull
    #[arg(short, long)]
    pub quiet: bool,
    /// Create the container on this host, by name or id (default: the host of the daemon)
    #[arg(long, default_value = "", hide_default_value = true)]
    pub node: String,
    #[command(flatten)]
    pub program: Program,
}

/// The network of a container or pod.
#[derive(Debug, Default, Args)]
pub struct Networking {
    /// host, none, container:NAME, NAME, or name=NAME,alias=…,ip=…,ip6=…,mac-address=…,gw-priority=…; repeatable
    #[arg(long, visible_alias = "net")]
    pub network: Vec<String>,
    /// Additional name of the container on its network; repeatable
    #[arg(long, visible_alias = "net-alias")]
    pub network_alias: Vec<Name>,
    /// IPv4 address on the container's network
    #[arg(long, value_parser = ip4)]
    pub ip: Option<Ipv4Addr>,
    /// IPv6 address on the container's network
    #[arg(long, value_parser = ip6)]
    pub ip6: Option<Ipv6Addr>,
    /// MAC address on the container's network
    #[arg(long)]
    pub mac_address: Option<shoal_common::MacAddr>,
    /// Publish a port: [IP:][HOST:]CONTAINER[/tcp|udp|sctp], each a port or a range; repeatable
    #[arg(short, long)]
    pub publish: Vec<String>,
    /// DNS server for names that Shoal does not serve; repeatable
    #[arg(long, value_parser = ip)]
    pub dns: Vec<IpAddr>,
    /// DNS search domain; repeatable
    #[arg(long)]
    pub dns_search: Vec<String>,
    /// Option for resolv.conf; repeatable
    #[arg(long, visible_alias = "dns-opt")]
    pub dns_option: Vec<String>,
    /// Line for /etc/hosts: NAME:ADDRESS, or NAME:host-gateway for the host's address; repeatable
    #[arg(long)]
    pub add_host: Vec<String>,
}

/// The host on which containers are looked up by name.
#[derive(Debug, Clone, Default, Args)]
pub struct On {
    /// The host, by name or id (default: the host of the daemon)
    #[arg(long, default_value = "", hide_default_value = true)]
    pub node: String,
}

#[derive(Debug, Args)]
pub struct Named {
    #[command(flatten)]
    pub on: On,
    /// Names or ids
    #[arg(required = true, value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
pub struct One {
    #[command(flatten)]
    pub on: On,
    pub container: String,
}

#[derive(Debug, Args)]
pub struct Start {
    /// Show the container's output, and exit with its exit code
    #[arg(short, long)]
    pub attach: bool,
    /// Forward this terminal's input to the container
    #[arg(short, long)]
    pub interactive: bool,
    /// Keys that detach from a container with a terminal
    #[arg(long, default_value = "ctrl-p,ctrl-q")]
    pub detach_keys: String,
    /// Forward signals to the container; has no effect with a terminal
    #[arg(long, default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    pub sig_proxy: bool,
    #[command(flatten)]
    pub named: Named,
}

#[derive(Debug, Args)]
pub struct Stop {
    /// Seconds between the stop signal and SIGKILL (default: the container's)
    #[arg(short = 't', long = "time", visible_alias = "timeout", value_parser = seconds)]
    pub time: Option<u64>,
    #[command(flatten)]
    pub named: Named,
}

#[derive(Debug, Args)]
pub struct Kill {
    /// Signal to send, by name or number
    #[arg(short, long, default_value = "KILL")]
    pub signal: String,
    #[command(flatten)]
    pub named: Named,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// Also remove running containers
    #[arg(short, long)]
    pub force: bool,
    /// Also remove their anonymous volumes
    #[arg(short, long)]
    pub volumes: bool,
    #[command(flatten)]
    pub named: Named,
}

#[derive(Debug, Args)]
pub struct Ps {
    /// Also show stopped containers
    #[arg(short, long)]
    pub all: bool,
    /// Show the containers of all hosts
    #[arg(long)]
    pub all_nodes: bool,
    /// Show the NUMBER newest containers, running or not
    #[arg(short = 'n', long, value_name = "NUMBER")]
    pub last: Option<usize>,
    /// Show the newest container, running or not
    #[arg(short, long)]
    pub latest: bool,
    #[command(flatten)]
    pub on: On,
    #[command(flatten)]
    pub rows: Rows,
}

#[derive(Debug, Args)]
pub struct Inspect {
    #[command(flatten)]
    pub format: Inspection,
    /// What to look for: container, network, service, node, task or image
    #[arg(long = "type", value_parser = ["container", "network", "service", "node", "task", "image"])]
    pub kind: Option<String>,
    #[command(flatten)]
    pub on: On,
    /// Names or ids
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Exec {
    /// Run in the background
    #[arg(short, long)]
    pub detach: bool,
    /// Forward this terminal's input to the process
    #[arg(short, long)]
    pub interactive: bool,
    /// Allocate a terminal
    #[arg(short, long)]
    pub tty: bool,
    /// Environment variable: NAME=VALUE, or NAME to copy it from here; repeatable
    #[arg(short, long)]
    pub env: Vec<String>,
    /// File with one environment variable per line; repeatable
    #[arg(long)]
    pub env_file: Vec<PathBuf>,
    /// User of the process: UID, UID:GID, USER or USER:GROUP
    #[arg(short, long)]
    pub user: Option<String>,
    /// Working directory of the process
    #[arg(short, long)]
    pub workdir: Option<String>,
    /// Give the process all capabilities, without a seccomp filter
    #[arg(long)]
    pub privileged: bool,
    /// Keys that detach from a process with a terminal
    #[arg(long, default_value = "ctrl-p,ctrl-q")]
    pub detach_keys: String,
    /// For a task of a service: the sidecar to use instead of the task's own container
    #[arg(short = 'c', long, value_name = "NAME")]
    pub sidecar: Option<String>,
    /// Run the command in all tasks of a service at the same time, and print their names before each line
    #[arg(long, conflicts_with_all = ["interactive", "tty", "node"])]
    pub all: bool,
    #[command(flatten)]
    pub on: On,
    /// Container or task; a service stands for any of its tasks
    pub container: String,
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Attach {
    /// Do not forward this terminal's input
    #[arg(long)]
    pub no_stdin: bool,
    /// Keys that detach from a container with a terminal
    #[arg(long, default_value = "ctrl-p,ctrl-q")]
    pub detach_keys: String,
    /// Forward signals to the container; has no effect with a terminal
    #[arg(long, default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = ArgAction::Set)]
    pub sig_proxy: bool,
    #[command(flatten)]
    pub on: On,
    pub container: String,
}

#[derive(Debug, Args)]
pub struct Logs {
    /// Keep showing new output
    #[arg(short, long)]
    pub follow: bool,
    /// Number of lines to show from the end, or all
    #[arg(short = 'n', long, default_value = "all")]
    pub tail: Tail,
    /// Show output since a time such as 2026-01-31T13:00:00Z, or since a duration ago, such as 10m
    #[arg(long, value_parser = since)]
    pub since: Option<Since>,
    /// Show output before a time, written as for --since
    #[arg(long, value_parser = since)]
    pub until: Option<Since>,
    /// Show when each line was written
    #[arg(short, long)]
    pub timestamps: bool,
    /// For a task of a service: the sidecar to use instead of the task's own container
    #[arg(short = 'c', long, value_name = "NAME")]
    pub sidecar: Option<String>,
    #[command(flatten)]
    pub on: On,
    pub container: String,
}

#[derive(Debug, Args)]
pub struct Port {
    #[command(flatten)]
    pub on: On,
    pub container: String,
    /// Show only where this port is published: PORT[/tcp|udp|sctp]
    pub port: Option<String>,
}

#[derive(Debug, Args)]
pub struct Stats {
    /// Print one measurement and exit
    #[arg(long)]
    pub no_stream: bool,
    /// Accepted for compatibility with Docker: nothing is shortened
    #[arg(long, hide = true)]
    pub no_trunc: bool,
    #[command(flatten)]
    pub format: Format,
    #[command(flatten)]
    pub on: On,
    /// Names or ids (default: all running containers)
    #[arg(value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Rename {
    #[command(flatten)]
    pub on: On,
    pub container: String,
    pub name: Name,
}

#[derive(Debug, Args)]
pub struct Cp {
    /// Keep the owners of the files, and their set-user-ID bits
    #[arg(short, long)]
    pub archive: bool,
    /// If SOURCE is a symbolic link, copy its target
    #[arg(short = 'L', long)]
    pub follow_link: bool,
    /// Accepted for compatibility with Docker: a copy prints nothing
    #[arg(short, long)]
    pub quiet: bool,
    /// For a task of a service: the sidecar to use instead of the task's own container
    #[arg(short = 'c', long, value_name = "NAME")]
    pub sidecar: Option<String>,
    #[command(flatten)]
    pub on: On,
    /// CONTAINER:PATH, a local path, or - for a tar archive on stdin. End it with /. to copy only a directory's content
    pub source: String,
    /// CONTAINER:PATH, a local path, or - for a tar archive on stdout
    pub destination: String,
}
