//! `secret …` and `config …`.

use clap::{Args, Subcommand};
use shoal_daemon::DEFAULT_CONFIG;
use shoal_flags::{
    args::{Inspection, Rows},
    units::{KeyValue, key_value},
};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum File {
    /// Create one from a file
    Create(Create),
    /// List them
    #[command(visible_alias = "list")]
    Ls(Rows),
    /// Show all details; of a config also its content
    Inspect(Inspect),
    /// Change the content or the labels; services that use it get the new content
    Update(Update),
    /// Remove them; fails if a service uses one
    #[command(visible_alias = "remove")]
    Rm(Rm),
    /// Remove all that no service uses
    Prune(Prune),
}

/// Docker's word for files of services, and Shoal's for the daemon's settings.
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    #[command(flatten)]
    File(File),
    /// Check the daemon's configuration file
    Check {
        #[arg(default_value = DEFAULT_CONFIG)]
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(short, long, value_parser = key_value)]
    pub(crate) label: Vec<KeyValue>,
    /// golang: the content is a template such as {{.Node.Hostname}}, {{env "SIZE"}} or {{secret "password"}}, and each task
    /// gets its own values
    #[arg(long, value_name = "DRIVER", value_parser = ["golang"])]
    pub(crate) template_driver: Option<String>,
    pub(crate) name: String,
    /// The file with the content; -: standard input
    #[arg(default_value = "-")]
    pub(crate) file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// Label to add: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub(crate) label_add: Vec<KeyValue>,
    /// Label to remove: KEY; repeatable
    #[arg(long)]
    pub(crate) label_rm: Vec<String>,
    pub(crate) name: String,
    /// The file with the new content; -: standard input
    pub(crate) file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    pub(crate) format: Inspection,
}

#[derive(Debug, Args)]
pub(crate) struct Rm {
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Prune {
    /// Accepted for Docker's sake: Shoal does not ask
    #[arg(short, long)]
    pub(crate) force: bool,
}
