//! `volume …`.

use super::{Format, Listing, Rows, container::On};
use crate::units::{KeyValue, key_value};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Volume {
    /// Create a volume on one host; --volume and --mount also create missing volumes
    Create(Create),
    /// List the volumes of a host
    #[command(visible_alias = "list")]
    Ls(Ls),
    /// Show all details of volumes
    Inspect(Inspect),
    /// Remove volumes and their data
    #[command(visible_alias = "remove")]
    Rm(Rm),
    /// Remove unused volumes and their data
    Prune(Prune),
    /// Write the content of a volume as a tar archive
    Export(Export),
    /// Create a volume from a tar archive
    Import(Import),
    /// Move volumes to another host; their tasks stop during the move, and then start there
    Move(Move),
    /// List the claims: the host, and the volume or directory, to which each task returns
    Claims(Claims),
    /// Let a task start without its data; deletes nothing
    Abandon(Abandon),
    /// List, restore or delete the files that 'up' has replaced or removed in a writable directory, and set aside
    Versions(Versions),
}

#[derive(Debug, Args)]
pub struct Create {
    /// Only 'local' exists
    #[arg(short, long, default_value = "local", value_parser = ["local"])]
    pub driver: String,
    /// type=TYPE, device=DEVICE or o=OPTIONS, as for mount(8), to back the volume with its own file system; repeatable
    #[arg(short, long, value_parser = key_value)]
    pub opt: Vec<KeyValue>,
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub label: Vec<KeyValue>,
    #[command(flatten)]
    pub on: On,
    /// Default: a generated one
    pub name: Option<String>,
}

#[derive(Debug, Args)]
pub struct Ls {
    /// Show the volumes of all hosts
    #[arg(long, conflicts_with = "node")]
    pub all_nodes: bool,
    #[command(flatten)]
    pub rows: Rows,
    #[command(flatten)]
    pub on: On,
}

#[derive(Debug, Args)]
pub struct Inspect {
    #[command(flatten)]
    pub format: Format,
    #[command(flatten)]
    pub on: On,
    #[arg(required = true, value_name = "VOLUME")]
    pub volumes: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// Ignore volumes that do not exist
    #[arg(short, long)]
    pub force: bool,
    #[command(flatten)]
    pub on: On,
    #[arg(required = true, value_name = "VOLUME")]
    pub volumes: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Prune {
    /// Also remove volumes with a name; otherwise only anonymous ones
    #[arg(short, long)]
    pub all: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Remove only what matches: until=24h (created before), label=KEY[=VALUE] or label!=KEY[=VALUE]; repeatable
    #[arg(long, value_parser = key_value)]
    pub filter: Vec<KeyValue>,
    #[command(flatten)]
    pub on: On,
}

#[derive(Debug, Args)]
pub struct Export {
    /// The archive (default: stdout)
    #[arg(short, long)]
    pub output: Option<PathBuf>,
    /// Export even while containers use the volume; the archive may then be inconsistent
    #[arg(short, long)]
    pub force: bool,
    #[command(flatten)]
    pub on: On,
    pub volume: String,
}

#[derive(Debug, Args)]
pub struct Import {
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub label: Vec<KeyValue>,
    #[command(flatten)]
    pub on: On,
    /// The name of the new volume
    pub volume: String,
    /// The archive, which may be compressed with gzip or zstd; - for stdin
    #[arg(default_value = "-")]
    pub file: PathBuf,
}

#[derive(Debug, Args)]
pub struct Move {
    /// The host that gets them, by name or id
    #[arg(long, value_name = "NODE")]
    pub to: String,
    /// The host that has them (default: the one whose volume instance a service uses, or else the host of the daemon)
    #[arg(long)]
    pub node: Option<String>,
    #[arg(required = true, value_name = "VOLUME")]
    pub volumes: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Claims {
    /// Only the data on this host, by name or id
    #[arg(long, default_value = "", hide_default_value = true)]
    pub node: String,
    #[command(flatten)]
    pub listing: Listing,
}

#[derive(Debug, Args)]
pub struct Abandon {
    /// The task's name, such as db.1
    pub task: String,
    /// A volume, or the path of a directory (default: all its data)
    pub volume: Option<String>,
}

#[derive(Debug, Args)]
pub struct Versions {
    /// Put a version back, and set aside what is there; a directory stands for all below it, and without NUMBER the newest counts
    #[arg(long, value_name = "PATH[@NUMBER]", group = "what")]
    pub restore: Option<String>,
    /// Delete a version for good; a directory stands for all below it, and without NUMBER all versions go
    #[arg(long, value_name = "PATH[@NUMBER]", group = "what")]
    pub delete: Option<String>,
    /// Delete all versions in the volume for good
    #[arg(long, group = "what")]
    pub delete_all: bool,
    /// The volume's host (default: the one on which a task has used it, or else this one)
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    #[command(flatten)]
    pub listing: Listing,
    /// A volume such as shop_copy-app
    pub volume: String,
    /// List only the versions of this file, or those below this directory
    #[arg(group = "what")]
    pub path: Option<String>,
}
