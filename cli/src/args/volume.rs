//! `volume …`.

use clap::{Args, Subcommand};
use shoal_flags::{
    args::{Format, Listing, Rows, container::On},
    units::{KeyValue, key_value},
};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum Volume {
    /// Create a volume on one host; --volume and --mount do so too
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
    /// Move volumes to another host; their tasks stop meanwhile, and start there
    Move(Move),
    /// List the data that tasks return to
    Claims(Claims),
    /// Let a task start without its data; deletes nothing
    Abandon(Abandon),
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Only 'local' exists
    #[arg(short, long, default_value = "local", value_parser = ["local"])]
    pub(crate) driver: String,
    /// type=TYPE, device=DEVICE or o=OPTIONS, as for mount(8): for a file system of its own; repeatable
    #[arg(short, long, value_parser = key_value)]
    pub(crate) opt: Vec<KeyValue>,
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub(crate) label: Vec<KeyValue>,
    #[command(flatten)]
    pub(crate) on: On,
    /// Default: a generated one
    pub(crate) name: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Ls {
    /// Show the volumes of all hosts
    #[arg(long, conflicts_with = "node")]
    pub(crate) all_nodes: bool,
    #[command(flatten)]
    pub(crate) rows: Rows,
    #[command(flatten)]
    pub(crate) on: On,
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    #[command(flatten)]
    pub(crate) format: Format,
    #[command(flatten)]
    pub(crate) on: On,
    #[arg(required = true, value_name = "VOLUME")]
    pub(crate) volumes: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// A volume that does not exist is no error
    #[arg(short, long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) on: On,
    #[arg(required = true, value_name = "VOLUME")]
    pub(crate) volumes: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Prune {
    /// Also remove volumes with a name; otherwise only anonymous ones
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Remove only volumes with this label: label=KEY or label=KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub(crate) filter: Vec<KeyValue>,
    #[command(flatten)]
    pub(crate) on: On,
}

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// The archive (default: stdout)
    #[arg(short, long)]
    pub(crate) output: Option<PathBuf>,
    /// Also while containers run with it; the files may not fit together then
    #[arg(short, long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) on: On,
    pub(crate) volume: String,
}

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub(crate) label: Vec<KeyValue>,
    #[command(flatten)]
    pub(crate) on: On,
    /// The name of the new volume
    pub(crate) volume: String,
    /// The archive, also with gzip or zstd; - for stdin
    #[arg(default_value = "-")]
    pub(crate) file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Move {
    /// The host that gets them, by name or id
    #[arg(long, value_name = "NODE")]
    pub(crate) to: String,
    /// The host that has them (default: the one whose copy a service uses, or else the host of the daemon)
    #[arg(long)]
    pub(crate) node: Option<String>,
    #[arg(required = true, value_name = "VOLUME")]
    pub(crate) volumes: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Claims {
    /// Only the data on this host, by name or id
    #[arg(long, default_value = "")]
    pub(crate) node: String,
    #[command(flatten)]
    pub(crate) listing: Listing,
}

#[derive(Debug, Args)]
pub(crate) struct Abandon {
    /// Such as db.1
    pub(crate) task: String,
    /// Default: all its volumes
    pub(crate) volume: Option<String>,
}
