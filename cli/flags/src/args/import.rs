//! `import`: a root file system, as in Docker, or a swarm.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[group(skip)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Import {
    #[command(flatten)]
    pub image: Option<super::image::Import>,
    #[command(subcommand)]
    pub other: Option<Other>,
}

#[derive(Debug, Subcommand)]
pub enum Other {
    /// Read a Docker Swarm, and write stack files and a report of what cannot be migrated
    Swarm(Swarm),
}

#[derive(Debug, Args)]
pub struct Swarm {
    /// The socket of Docker on a manager of the swarm
    #[arg(long, value_name = "unix:///PATH", default_value = "unix:///var/run/docker.sock")]
    pub from: String,
    /// A new or empty directory for the files
    #[arg(short, long, value_name = "DIR")]
    pub output: PathBuf,
    /// Also copy the secrets into Shoal, using a short-lived task in the swarm. Without this flag, neither cluster is
    /// changed
    #[arg(long)]
    pub secrets: bool,
    /// The image of that task; it needs sleep and cat
    #[arg(long, value_name = "IMAGE", default_value = "busybox", requires = "secrets")]
    pub secrets_image: String,
}
