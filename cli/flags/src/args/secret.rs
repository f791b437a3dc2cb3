//! `secret …` and `config …`.

use super::{Inspection, Rows};
use crate::units::{KeyValue, key_value};
use clap::{Args, Subcommand};
use shoal_common::DEFAULT_CONFIG;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum File {
    /// Create one from a file
    Create(Create),
    /// List them
    #[command(visible_alias = "list")]
    Ls(Rows),
    /// Show all details, and the content of a config
    Inspect(Inspect),
    /// Change the content or the labels; services that use it get the new content
    Update(Update),
    /// Remove them; fails if a service uses one. The managers keep the content that a rollback needs
    #[command(visible_alias = "remove")]
    Rm(Rm),
    /// Remove all that no service uses
    Prune(Prune),
}

/// `config` has two meanings: Docker's files for services, and the settings of Shoal's daemon.
#[derive(Debug, Subcommand)]
pub enum Config {
    #[command(flatten)]
    File(File),
    /// Check the daemon's configuration file
    Check {
        #[arg(default_value = DEFAULT_CONFIG)]
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub struct Create {
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(short, long, value_parser = key_value)]
    pub label: Vec<KeyValue>,
    /// golang: the content is a template such as {{.Node.Hostname}}, {{env "SIZE"}} or {{secret "password"}}, and each task
    /// gets its own values
    #[arg(long, value_name = "DRIVER", value_parser = ["golang"])]
    pub template_driver: Option<String>,
    pub name: String,
    /// The file with the content; -: standard input
    #[arg(default_value = "-")]
    pub file: PathBuf,
}

#[derive(Debug, Args)]
pub struct Update {
    /// Label to add: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub label_add: Vec<KeyValue>,
    /// Label to remove: KEY; repeatable
    #[arg(long)]
    pub label_rm: Vec<String>,
    pub name: String,
    /// The file with the new content; -: standard input
    pub file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Inspect {
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub format: Inspection,
}

#[derive(Debug, Args)]
pub struct Rm {
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Prune {
    /// Accepted for compatibility with Docker: Shoal does not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
}
