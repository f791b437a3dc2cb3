//! `stack …`.

use clap::{Args, Subcommand};
use shoal_common::Name;
use shoal_flags::args::{Listing, Rows, TaskRows, service};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum Stack {
    /// Create or change all services, networks, secrets and configs of a stack at once, or none
    #[command(visible_alias = "up")]
    Deploy(Box<Deploy>),
    /// Show what 'deploy' would change; exits with 0 if nothing would, with 2 if something would
    Diff(Box<Wanted>),
    /// Carry out a plan that 'deploy --plan' has written
    Apply(Apply),
    /// Go back to the last earlier deploy that has not failed: services, networks, secrets and configs at once
    Rollback(Rollback),
    /// List stacks
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// List the tasks of a stack
    Ps(Ps),
    /// List the services of a stack
    Services(One),
    /// Show the merged stack file, as 'deploy' reads it
    Config(Config),
    /// Show the output of all containers of a stack
    Logs(Logs),
    /// Remove stacks with their services, networks, secrets and configs; volumes stay
    #[command(visible_aliases = ["remove", "down"])]
    Rm(Rm),
}

/// Which files, and what surrounds them.
#[derive(Debug, Clone, Args)]
pub(crate) struct Files {
    /// Stack file, or - for standard input; repeatable: later files change earlier ones
    #[arg(short = 'c', long = "compose-file", value_name = "FILE", required = true, value_delimiter = ',')]
    pub(crate) compose_file: Vec<PathBuf>,
    /// File with variables for the stack file; repeatable (default: .env beside the first stack file)
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Also deploy the services with this profile; repeatable
    #[arg(long, value_name = "NAME")]
    pub(crate) profile: Vec<String>,
    /// Fail if anything in the file is ignored or works differently than there
    #[arg(long)]
    pub(crate) strict: bool,
}

/// What a stack is to be.
#[derive(Debug, Args)]
pub(crate) struct Wanted {
    #[command(flatten)]
    pub(crate) files: Files,
    /// Remove what the stack has and the file does not
    #[arg(long)]
    pub(crate) prune: bool,
    /// Accepted for Docker's sake: 'shoal login' gives all hosts the login
    #[arg(long, hide = true)]
    pub(crate) with_registry_auth: bool,
    /// Whether to ask registries for the digests of images: always, changed (only of new images) or never
    #[arg(long, default_value = "always", value_parser = ["always", "changed", "never"])]
    pub(crate) resolve_image: String,
    /// The stack's name, which becomes part of the names of its objects
    pub(crate) stack: Name,
}

#[derive(Debug, Args)]
pub(crate) struct Deploy {
    #[command(flatten)]
    pub(crate) wanted: Wanted,
    /// Show what would change, and change nothing; exits with 0 if nothing would, with 2 if something would
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The same, and write the plan to a file for 'stack apply'
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    pub(crate) plan: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) wait: service::Wait,
}

#[derive(Debug, Args)]
pub(crate) struct Apply {
    #[command(flatten)]
    pub(crate) wait: service::Wait,
    #[arg(value_name = "PLAN")]
    pub(crate) plan: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Rollback {
    #[command(flatten)]
    pub(crate) wait: service::Wait,
    pub(crate) stack: Name,
}

#[derive(Debug, Args)]
pub(crate) struct One {
    #[command(flatten)]
    pub(crate) rows: Rows,
    pub(crate) stack: Name,
}

#[derive(Debug, Args)]
pub(crate) struct Config {
    #[command(flatten)]
    pub(crate) files: Files,
    /// Keep variables as they are
    #[arg(long)]
    pub(crate) skip_interpolation: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Logs {
    #[command(flatten)]
    pub(crate) how: service::Lines,
    pub(crate) stack: Name,
}

#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// Whether to return before all tasks have ended
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = true,
          action = clap::ArgAction::Set)]
    pub(crate) detach: bool,
    #[arg(required = true, value_name = "STACK")]
    pub(crate) stacks: Vec<Name>,
}

#[derive(Debug, Args)]
pub(crate) struct Ps {
    pub(crate) stack: Name,
    #[command(flatten)]
    pub(crate) rows: TaskRows,
}
