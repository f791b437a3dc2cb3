//! `node …`.

use clap::{Args, Subcommand};
use shoal_common::node::{Availability, Role};
use shoal_flags::{
    args::{Inspection, Rows, TaskRows},
    units::{KeyValue, key_value},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Node {
    /// List hosts
    #[command(visible_alias = "list")]
    Ls(Rows),
    /// Show all details of hosts
    Inspect(Inspect),
    /// Turn workers into managers
    Promote(Names),
    /// Turn managers into workers
    Demote(Names),
    /// Change a host's role, availability or labels
    Update(Update),
    /// Remove hosts from the cluster
    #[command(visible_alias = "remove")]
    Rm(Rm),
    /// List the tasks of hosts
    Ps(Ps),
}

#[derive(Debug, Args)]
pub(crate) struct Names {
    /// Ids, host names, or self
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    #[command(flatten)]
    pub(crate) names: Names,
    #[command(flatten)]
    pub(crate) format: Inspection,
}

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// Whether the host takes tasks: active, pause or drain
    #[arg(long)]
    pub(crate) availability: Option<Availability>,
    /// Role: worker or manager
    #[arg(long)]
    pub(crate) role: Option<Role>,
    /// With --availability drain: wait until all tasks have left the host
    #[arg(long)]
    pub(crate) wait: bool,
    /// With --availability drain: move the volumes of its tasks to other hosts
    #[arg(long)]
    pub(crate) move_data: bool,
    /// Label to add: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub(crate) label_add: Vec<KeyValue>,
    /// Label to remove: KEY; repeatable
    #[arg(long)]
    pub(crate) label_rm: Vec<String>,
    /// Id, host name, or self
    pub(crate) node: String,
}

#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// Also remove a host that is not down
    #[arg(short, long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) names: Names,
}

#[derive(Debug, Args)]
pub(crate) struct Ps {
    #[command(flatten)]
    pub(crate) rows: TaskRows,
    /// Ids, host names, or self (default: self)
    #[arg(value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}
