//! `system …`, and the options that choose hosts.

use super::{Form, Format, events::Events};
use crate::units::{KeyValue, key_value};
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum System {
    /// Show the disk usage of hosts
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
pub struct Nodes {
    /// Another host, by name or id; repeatable. Only on a manager
    #[arg(long)]
    pub node: Vec<String>,
    /// All hosts of the cluster. One that fails does not stop the others. Only on a manager
    #[arg(long, conflicts_with = "node")]
    pub all_nodes: bool,
}

#[derive(Debug, Args)]
pub struct Df {
    /// Show each image, container and volume
    #[arg(short, long)]
    pub verbose: bool,
    /// Output format: json, or a template such as '{{.Type}} {{.Size}}'
    #[arg(long)]
    pub format: Option<Form>,
    #[command(flatten)]
    pub nodes: Nodes,
}

#[derive(Debug, Args)]
pub struct Prune {
    #[command(flatten)]
    pub of: Pruning,
    /// Also remove unused anonymous volumes, and their data
    #[arg(long)]
    pub volumes: bool,
}

/// The flags that `image prune` and `system prune` share.
#[derive(Debug, Args)]
pub struct Pruning {
    /// Also remove unused images that have a tag. Loaded images stay, and so do those that a service or its rollback needs
    #[arg(short, long)]
    pub all: bool,
    #[command(flatten)]
    pub choice: Choice,
}

/// The flags that `image prune`, `system prune` and `container prune` share.
#[derive(Debug, Args)]
pub struct Choice {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Remove only what matches: until=24h (created before), label=KEY[=VALUE] or label!=KEY[=VALUE]; repeatable
    #[arg(long, value_parser = key_value)]
    pub filter: Vec<KeyValue>,
    #[command(flatten)]
    pub nodes: Nodes,
}
