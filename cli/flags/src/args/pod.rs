//! `pod …`. The commands have the same names as in Podman.

use clap::{Args, Subcommand};
use shoal_common::Name;

use super::{
    Format, Listing, Tail,
    container::{Networking, On},
};
use crate::units::{KeyValue, Since, key_value, seconds, since};

#[derive(Debug, Subcommand)]
pub enum Pod {
    /// Create a pod: a network stack that several containers share
    Create(Box<Create>),
    /// List pods
    #[command(visible_aliases = ["list", "ps"])]
    Ls(Ls),
    /// Show all details of pods and their containers
    Inspect(Inspect),
    /// Start pods with their containers
    Start(Named),
    /// Stop pods with their containers
    Stop(Stop),
    /// Remove pods with their containers
    #[command(visible_alias = "remove")]
    Rm(Rm),
    /// Show the output of a pod's containers
    Logs(Logs),
}

#[derive(Debug, Args)]
pub struct Create {
    /// The host name of all its containers (default: its name)
    #[arg(long)]
    pub hostname: Option<String>,
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(short, long, value_parser = key_value)]
    pub label: Vec<KeyValue>,
    #[command(flatten)]
    pub networking: Networking,
    #[command(flatten)]
    pub on: On,
    /// The pod's name (default: a generated one)
    pub name: Option<Name>,
}

#[derive(Debug, Args)]
pub struct Ls {
    /// Show the pods of all hosts
    #[arg(long)]
    pub all_nodes: bool,
    #[command(flatten)]
    pub on: On,
    #[command(flatten)]
    pub listing: Listing,
}

#[derive(Debug, Args)]
pub struct Inspect {
    #[command(flatten)]
    pub format: Format,
    #[command(flatten)]
    pub named: Named,
}

#[derive(Debug, Args)]
pub struct Named {
    #[command(flatten)]
    pub on: On,
    /// Names or ids
    #[arg(required = true, value_name = "POD")]
    pub pods: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Stop {
    /// Seconds between the stop signal and SIGKILL (default: those of each container)
    #[arg(short = 't', long = "time", visible_alias = "timeout", value_parser = seconds)]
    pub time: Option<u64>,
    #[command(flatten)]
    pub named: Named,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// Also remove pods with running containers
    #[arg(short, long)]
    pub force: bool,
    /// Also remove the anonymous volumes of their containers
    #[arg(short, long)]
    pub volumes: bool,
    #[command(flatten)]
    pub named: Named,
}

#[derive(Debug, Args)]
pub struct Logs {
    /// Keep showing new output of the containers that the pod has now
    #[arg(short, long)]
    pub follow: bool,
    /// Number of lines to show from the end of each container's output, or all
    #[arg(short = 'n', long, default_value = "all")]
    pub tail: Tail,
    /// Show output since a time such as 2026-01-31T13:00:00Z, or since a duration ago, such as 10m
    #[arg(long, value_parser = since)]
    pub since: Option<Since>,
    /// Show when each line was written
    #[arg(short, long)]
    pub timestamps: bool,
    /// Show only this container; repeatable
    #[arg(short, long)]
    pub container: Vec<String>,
    #[command(flatten)]
    pub on: On,
    pub pod: String,
}
