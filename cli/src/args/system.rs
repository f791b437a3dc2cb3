//! `system …`, and the options that choose hosts.

use clap::{Args, Subcommand};
use shoal_flags::{
    args::{Form, Format},
    units::{KeyValue, key_value},
};

use super::events::Events;

#[derive(Debug, Subcommand)]
pub(crate) enum System {
    /// Show what takes the disk of hosts
    Df(Df),
    /// Remove stopped containers, unused networks and unused images
    Prune(Prune),
    /// Same as 'shoal info'
    Info(Format),
    /// Same as 'shoal events'
    Events(Events),
}

/// The hosts that a command is about.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Nodes {
    /// Another host, by name or id; repeatable. Only on a manager
    #[arg(long)]
    pub(crate) node: Vec<String>,
    /// All hosts of the cluster. One that fails does not stop the others. Only on a manager
    #[arg(long, conflicts_with = "node")]
    pub(crate) all_nodes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Df {
    /// Show each image, container and volume
    #[arg(short, long)]
    pub(crate) verbose: bool,
    /// Output format: json, or a template such as '{{.Type}} {{.Size}}'
    #[arg(long)]
    pub(crate) format: Option<Form>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(Debug, Args)]
pub(crate) struct Prune {
    #[command(flatten)]
    pub(crate) of: Pruning,
    /// Also remove unused anonymous volumes, and their data
    #[arg(long)]
    pub(crate) volumes: bool,
}

/// What `image prune` and `system prune` have in common.
#[derive(Debug, Args)]
pub(crate) struct Pruning {
    /// Also remove unused images that have a tag. Loaded images stay, and so do those that a service or its rollback needs
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Remove only what matches: until=24h (created before), label=KEY[=VALUE] or label!=KEY[=VALUE]; repeatable
    #[arg(long, value_parser = key_value)]
    pub(crate) filter: Vec<KeyValue>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}
