//! `node …`.

use super::{Inspection, Rows, TaskRows};
use crate::units::{KeyValue, duration, key_value};
use clap::{Args, Subcommand};
use shoal_common::node::{Availability, Role};
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub enum Node {
    /// List hosts
    #[command(visible_alias = "list")]
    Ls(Rows),
    /// Install Shoal on servers over ssh, and join them to the cluster
    Add(Add),
    /// Show all details of hosts
    Inspect(Inspect),
    /// Turn workers into managers
    Promote(Names),
    /// Turn managers into workers
    Demote(Names),
    /// Change a host's role, availability or labels
    Update(Update),
    /// Remove hosts from the cluster; tasks whose data is there go on waiting for it
    #[command(visible_alias = "remove")]
    Rm(Rm),
    /// List the tasks of hosts
    Ps(Ps),
}

#[derive(Debug, Args)]
pub struct Add {
    #[command(flatten)]
    pub servers: super::cluster::Servers,
    /// Role of the new hosts: worker or manager
    #[arg(long, default_value_t = Role::Worker)]
    pub role: Role,
}

#[derive(Debug, Args)]
pub struct Names {
    /// Ids, host names, or self
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Inspect {
    #[command(flatten)]
    pub names: Names,
    #[command(flatten)]
    pub format: Inspection,
}

#[derive(Debug, Args)]
pub struct Update {
    /// Whether the host takes tasks: active, pause or drain
    #[arg(long)]
    pub availability: Option<Availability>,
    /// Role: worker or manager
    #[arg(long)]
    pub role: Option<Role>,
    /// With --availability drain: wait until all tasks have left the host, the moved replicas serve again, and
    /// the last snapshots are taken
    #[arg(long)]
    pub wait: bool,
    /// With --wait: stop waiting after this time; the drain itself continues
    #[arg(long, value_parser = duration, requires = "wait")]
    pub timeout: Option<Duration>,
    /// With --availability drain: stop all tasks of the host at once, even if no other host can run them
    #[arg(long)]
    pub force: bool,
    /// With --availability drain: first move the volumes of its tasks to other hosts
    #[arg(long)]
    pub move_data: bool,
    /// Label to add: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub label_add: Vec<KeyValue>,
    /// Label to remove: KEY; repeatable
    #[arg(long)]
    pub label_rm: Vec<String>,
    /// If the host was copied: the address of the machine that is this node. The others stop their containers
    #[arg(long, value_name = "IP")]
    pub machine: Option<std::net::IpAddr>,
    /// Id, host name, or self
    pub node: String,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// Also remove a host that is not down
    #[arg(short, long)]
    pub force: bool,
    #[command(flatten)]
    pub names: Names,
}

#[derive(Debug, Args)]
pub struct Ps {
    #[command(flatten)]
    pub rows: TaskRows,
    /// Ids, host names, or self (default: self)
    #[arg(value_name = "NODE")]
    pub nodes: Vec<String>,
}
