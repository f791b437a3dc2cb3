//! `init`, `join`, `join-token`, `leave`, `backup`, `restore`, `cluster …`.

use super::{Format, route::Acme};
use crate::units::subnet;
use clap::{Args, Subcommand};
use ipnet::IpNet;
use shoal_common::{
    Name, Views,
    node::{Availability, Role},
};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Swarm {
    /// Create a cluster with this host as its first manager
    Init(Init),
    /// Join this host to a cluster, or tell it where a manager is
    Join(Join),
    /// Print the command with which another host joins
    JoinToken(JoinToken),
    /// Leave the cluster
    Leave(Leave),
    /// Change settings of the whole cluster
    Update(Box<Update>),
    /// Unlock this manager after its daemon has started
    Unlock,
    /// Show the key that unlocks managers
    UnlockKey(UnlockKey),
}

#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Install Shoal on servers over ssh, make them a cluster, and use it as the current context
    Create(Create),
    /// Upgrade all hosts over ssh, one at a time; or only show which one is next
    Upgrade(Upgrade),
    /// Change settings of the whole cluster
    Update(Box<Update>),
}

#[derive(Debug, Args)]
pub struct Create {
    /// The name of the new context
    pub name: Name,
    #[command(flatten)]
    pub servers: Servers,
    #[command(flatten)]
    pub pools: Pools,
    /// Encrypt all overlays and published ports between the hosts; =false sends plain VXLAN, for hosts on a VPN or for line rate
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub encrypted: bool,
    #[command(flatten)]
    pub acme: Acme,
}

/// The servers on which a command installs Shoal.
#[derive(Debug, Args)]
pub struct Servers {
    /// The servers. The user must be root, or may use sudo without a password
    #[arg(required = true, value_name = "ssh://[USER@]HOST[:PORT]")]
    pub hosts: Vec<String>,
    /// The directory of a release, or a Debian package; repeatable (default: the servers have Shoal already)
    #[arg(long, value_name = "PATH")]
    pub package: Vec<PathBuf>,
    /// The network over which the servers reach each other, such as 10.0.0.0/16 (default: a private one that works, or else
    /// the public one)
    #[arg(long, value_parser = crate::units::subnet)]
    pub subnet: Option<ipnet::IpNet>,
}

#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub struct Update {
    /// Also answer DNS queries in the naming schema of kubernetes, mesos or both, each with an optional domain:
    /// kubernetes=cluster.local,mesos=mesos. '' turns them off
    #[arg(long, value_name = "SCHEMA[=DOMAIN],…", value_parser = views)]
    pub names: Option<Views>,
    /// Encrypt all overlays and published ports between the hosts, once all hosts are ready; =false ends that at once
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub encrypted: Option<bool>,
    /// Lock managers: each needs an unlock key after its daemon has started
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub autolock: Option<bool>,
    /// Number of ended tasks to keep for each slot, up to 100; the last one is always kept [default: 5]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(..=100))]
    pub task_history_limit: Option<u32>,
    /// Replace the pools from which new networks get their subnets; repeatable. Existing networks keep theirs
    #[arg(long, value_name = "SUBNET", value_delimiter = ',', value_parser = subnet)]
    #[arg(conflicts_with_all = ["default_addr_pool_add", "default_addr_pool_rm"])]
    pub default_addr_pool: Vec<IpNet>,
    /// Add an address pool; repeatable
    #[arg(long, value_name = "SUBNET", value_delimiter = ',', value_parser = subnet)]
    pub default_addr_pool_add: Vec<IpNet>,
    /// Remove an address pool; repeatable. Its networks keep their subnets
    #[arg(long, value_name = "SUBNET", value_delimiter = ',', value_parser = subnet)]
    pub default_addr_pool_rm: Vec<IpNet>,
    #[command(flatten)]
    pub acme: Acme,
    /// Serve routes only on the hosts that meet this condition, such as node.labels.edge==true; repeatable. It replaces
    /// the earlier conditions, and '' leaves none
    #[arg(long, value_name = "CONSTRAINT")]
    pub proxy_constraint: Vec<String>,
    /// Believe the X-Forwarded-* headers of these senders, such as a load balancer; repeatable. It replaces the earlier
    /// subnets, and '' leaves none
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub proxy_trust: Vec<String>,
    /// Read the PROXY protocol, version 1 or 2, from the senders of --proxy-trust
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub proxy_protocol: Option<bool>,
    /// Post findings and failed releases, jobs and snapshots to this webhook, such as one of Slack or Mattermost. It gets
    /// a test at once. - reads the URL from a line of standard input, and '' removes it
    #[arg(long, value_name = "URL")]
    pub notify: Option<String>,
    /// Call this URL now, and each minute while the managers have a quorum. - reads the URL from a line of standard
    /// input, and '' removes it
    #[arg(long, value_name = "URL")]
    pub heartbeat_url: Option<String>,
}

#[derive(Debug, Args)]
pub struct UnlockKey {
    /// Create a new key; managers that are down at the moment still need the old one
    #[arg(long)]
    pub rotate: bool,
    /// Print only the key
    #[arg(short, long)]
    pub quiet: bool,
}

fn views(text: &str) -> Result<Views, String> {
    text.parse().map_err(|invalid: shoal_common::Invalid| invalid.reason)
}

#[derive(Debug, Args)]
pub struct Upgrade {
    /// Compare all hosts. The exit status is 0 if the next host may be upgraded now, and 5 if it has to wait
    #[arg(long)]
    pub check: bool,
    /// Install this release on each host, at the ssh address in its label shoal.ssh: its directory, or a Debian package;
    /// repeatable
    #[arg(long, value_name = "PATH", conflicts_with_all = ["check", "format"])]
    pub package: Vec<PathBuf>,
    /// Do not ask before the last host, after which there may be no way back
    #[arg(short, long, requires = "package")]
    pub yes: bool,
    /// The same as 'cluster update --encrypted'
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", conflicts_with = "check")]
    pub encrypted: Option<bool>,
    #[command(flatten)]
    pub format: Format,
}

#[derive(Debug, Args)]
pub struct Init {
    /// The IP address at which other hosts reach this one, or its link, with an optional :PORT (default: the default
    /// route's link)
    #[arg(long, default_value = "", hide_default_value = true)]
    pub advertise_addr: String,
    #[command(flatten)]
    pub pools: Pools,
    /// UDP port at which hosts exchange the packets of overlays and published ports
    #[arg(long, value_name = "PORT", default_value_t = 4789, value_parser = clap::value_parser!(u32).range(1024..=49151))]
    pub data_path_port: u32,
    /// Encrypt all overlays and published ports between the hosts; =false sends plain VXLAN, for hosts on a VPN or for line rate
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub encrypted: bool,
    /// Lock managers: each needs an unlock key after its daemon has started
    #[arg(long)]
    pub autolock: bool,
    /// Number of ended tasks to keep for each slot, up to 100; the last one is always kept [default: 5]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(..=100))]
    pub task_history_limit: Option<u32>,
    /// Whether this host takes tasks: active, pause or drain
    #[arg(long, default_value_t = Availability::Active)]
    pub availability: Availability,
    /// Recover this manager's cluster without the other managers, after most of them are permanently lost. Run it on
    /// one manager only. Containers keep running
    #[arg(
        long,
        conflicts_with_all = [
            "default_addr_pool", "default_addr_pool_mask_length", "data_path_port", "encrypted", "autolock", "availability",
            "task_history_limit",
        ]
    )]
    pub force_new_cluster: bool,
}

/// The address pools of a new cluster.
#[derive(Debug, Args)]
pub struct Pools {
    /// Subnet from which networks without --subnet get theirs; repeatable (default: 10.0.0.0/8)
    #[arg(long, value_name = "SUBNET", value_delimiter = ',', value_parser = subnet)]
    pub default_addr_pool: Vec<IpNet>,
    /// Prefix length of the subnets that are cut from the pool
    #[arg(long, value_name = "LENGTH", default_value_t = 24, value_parser = clap::value_parser!(u32).range(8..=29))]
    pub default_addr_pool_mask_length: u32,
}

#[derive(Debug, Args)]
pub struct Backup {
    /// The file to create, or - for stdout. Keep it secret: anyone who has it can take over the cluster
    #[arg(short, long, value_name = "FILE")]
    pub output: PathBuf,
}

#[derive(Debug, Args)]
pub struct Restore {
    /// A file from 'shoal backup', or - for the standard input
    #[arg(required_unless_present = "from")]
    pub file: Option<PathBuf>,
    /// Restore the state, the uploaded images and the volumes from the URL that 'shoal snapshot setup' got
    #[arg(long, value_name = "URL", conflicts_with = "file")]
    pub from: Option<String>,
    /// The file that 'shoal snapshot setup' got (default: only this command's RESTIC_PASSWORD)
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    pub env_file: Option<PathBuf>,
    /// Only check the backup and show what is in it
    #[arg(long)]
    pub dry_run: bool,
    /// The IP address at which other hosts reach this one, or its link, with an optional :PORT (default: the default
    /// route's link)
    #[arg(long, default_value = "", hide_default_value = true)]
    pub advertise_addr: String,
    /// Whether this host takes tasks: active, pause or drain
    #[arg(long, default_value_t = Availability::Active)]
    pub availability: Availability,
}

#[derive(Debug, Args)]
pub struct Join {
    /// The token that 'shoal join-token' printed on a manager; a member of the cluster needs none
    #[arg(long, default_value = "", hide_default_value = true)]
    pub token: String,
    /// The IP address at which other hosts reach this one, or its link, with an optional :PORT (default: the address
    /// from which it reaches the manager)
    #[arg(long, default_value = "", hide_default_value = true)]
    pub advertise_addr: String,
    /// Whether this host takes tasks: active, pause or drain
    #[arg(long, default_value_t = Availability::Active)]
    pub availability: Availability,
    /// Address or name of a manager, of whose addresses up to 8 are tried; an IPv6 address with a port needs brackets
    #[arg(value_name = "HOST:PORT")]
    pub remote: String,
}

#[derive(Debug, Args)]
pub struct JoinToken {
    /// Role of the joining host: worker or manager
    pub role: Role,
    /// End all earlier tokens of this role
    #[arg(long)]
    pub rotate: bool,
    /// How long the token can be used; 0 is until a rotation (default: 24h)
    #[arg(long, value_parser = shoal_common::parse::duration)]
    pub ttl: Option<std::time::Duration>,
    /// Print only the token
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub struct Leave {
    /// Leave even if this host has standalone containers or the data of services, or is a manager; the remaining
    /// managers may lose their quorum. The last manager sets the cluster's state aside, and leaves the other hosts without a manager
    #[arg(short, long)]
    pub force: bool,
    /// Become again the manager whose state the last leave has set aside
    #[arg(long, conflicts_with = "force")]
    pub undo: bool,
}
