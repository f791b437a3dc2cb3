//! `stack …`.

use super::{Lines, Listing, Rows, TaskRows, service};
use clap::{Args, Subcommand};
use shoal_common::{Name, parse, user::Stacks};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Stack {
    /// Create or update all services, networks, secrets and configs of a stack in one atomic change
    #[command(visible_alias = "up")]
    Deploy(Box<Deploy>),
    /// Show what 'deploy' would change; exits with 0 if nothing would, with 2 if something would
    Diff(Box<Wanted>),
    /// Carry out a plan that 'deploy --plan' has written
    Apply(Apply),
    /// Roll back services, networks, secrets and configs at once, to the last earlier deploy that did not fail
    Rollback(Rollback),
    /// List the releases of a stack: who has deployed what, and how it went
    History(Data),
    /// List stacks
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// List the tasks of a stack
    Ps(Ps),
    /// List the services of a stack
    Services(One),
    /// Show where each writable path of a stack lies, and how old its last snapshot is
    Data(Data),
    /// Show the merged stack file, as 'deploy' reads it
    Config(Config),
    /// Show the output of all containers of a stack
    Logs(Logs),
    /// Set how much a stack may have; without flags, show the quotas and how much is used
    Quota(Quota),
    /// Remove stacks with their services, networks, secrets and configs; volumes stay
    #[command(visible_aliases = ["remove", "down"])]
    Rm(Rm),
}

#[derive(Debug, Args)]
pub struct Data {
    #[command(flatten)]
    pub listing: Listing,
    /// The stack's name
    pub stack: Name,
}

/// The stack files, and the variables and profiles with which they are loaded.
#[derive(Debug, Clone, Args)]
pub struct Files {
    /// Stack file, or - for standard input; repeatable: later files change earlier ones
    #[arg(short = 'c', long = "compose-file", value_name = "FILE", required = true, value_delimiter = ',')]
    pub compose_file: Vec<PathBuf>,
    /// File with variables for the stack file; repeatable (default: .env beside the first stack file)
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Also deploy the services with this profile; repeatable
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// Fail if anything in the file is ignored, or works differently than the file says
    #[arg(long)]
    pub strict: bool,
}

/// The flags that describe the desired state of a stack.
#[derive(Debug, Args)]
pub struct Wanted {
    #[command(flatten)]
    pub files: Files,
    /// Remove the stack's objects that the file no longer has
    #[arg(long)]
    pub prune: bool,
    /// Accepted for compatibility with Docker: 'shoal login' gives all hosts the login
    #[arg(long, hide = true)]
    pub with_registry_auth: bool,
    /// Whether to ask registries for the digests of images: always, changed (only of new images) or never
    #[arg(long, default_value = "always", value_parser = ["always", "changed", "never"])]
    pub resolve_image: String,
    /// The stack's name, which becomes part of the names of its objects
    pub stack: Name,
}

#[derive(Debug, Args)]
pub struct Deploy {
    #[command(flatten)]
    pub wanted: Wanted,
    /// Show what would change, and change nothing; exits with 0 if nothing would, with 2 if something would
    #[arg(long)]
    pub dry_run: bool,
    /// Like --dry-run, and write the plan to a file for 'stack apply'
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    pub plan: Option<PathBuf>,
    #[command(flatten)]
    pub wait: service::Wait,
}

#[derive(Debug, Args)]
pub struct Apply {
    #[command(flatten)]
    pub wait: service::Wait,
    #[arg(value_name = "PLAN")]
    pub plan: PathBuf,
}

#[derive(Debug, Args)]
pub struct Rollback {
    /// Go to this release of 'stack history' instead, also if it has failed
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub to: Option<u64>,
    #[command(flatten)]
    pub wait: service::Wait,
    pub stack: Name,
}

#[derive(Debug, Args)]
pub struct One {
    #[command(flatten)]
    pub rows: Rows,
    pub stack: Name,
}

#[derive(Debug, Args)]
pub struct Config {
    #[command(flatten)]
    pub files: Files,
    /// Keep variables as they are
    #[arg(long)]
    pub skip_interpolation: bool,
}

#[derive(Debug, Args)]
pub struct Logs {
    #[command(flatten)]
    pub how: Lines,
    pub stack: Name,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// Whether to return before all tasks have ended
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value_t = true,
          action = clap::ArgAction::Set)]
    pub detach: bool,
    #[arg(required = true, value_name = "STACK")]
    pub stacks: Vec<Name>,
}

#[derive(Debug, Args)]
pub struct Ps {
    pub stack: Name,
    #[command(flatten)]
    pub rows: TaskRows,
}

#[derive(Debug, Args)]
pub struct Quota {
    /// The most replicas and standalone containers, or none
    #[arg(long, value_name = "N", value_parser = count, requires = "stack")]
    pub tasks: Option<Limit>,
    /// The most memory, as the sum of the containers' limits: 8g, or none
    #[arg(long, value_name = "SIZE", value_parser = memory, requires = "stack")]
    pub memory: Option<Limit>,
    /// The most cores, as the sum of the containers' limits: 2.5, or none
    #[arg(long, value_name = "N", value_parser = cpus, requires = "stack")]
    pub cpus: Option<Limit>,
    /// The most networks, or none
    #[arg(long, value_name = "N", value_parser = count, requires = "stack")]
    pub networks: Option<Limit>,
    #[command(flatten)]
    pub listing: Listing,
    /// A stack, which need not exist yet; or a prefix such as 'team-*', for one quota that these stacks share
    pub stack: Option<Stacks>,
}

/// One limit of a quota. `None` removes it.
#[derive(Debug, Clone, Copy)]
pub struct Limit(pub Option<u64>);

fn limit(text: &str, amount: impl Fn(&str) -> Result<u64, String>) -> Result<Limit, String> {
    if text == "none" { Ok(Limit(None)) } else { amount(text).map(|most| Limit(Some(most))) }
}

fn count(text: &str) -> Result<Limit, String> {
    limit(text, |text| text.parse().map_err(|_| "expected a whole number, or none".to_owned()))
}

fn memory(text: &str) -> Result<Limit, String> {
    limit(text, parse::bytes)
}

fn cpus(text: &str) -> Result<Limit, String> {
    limit(text, parse::cpus)
}

/// The flags that find a Compose project.
#[derive(Debug, Clone, Default, Args)]
pub struct Project {
    /// Compose file; repeatable (default: COMPOSE_FILE, those of the last release, or the nearest compose.yaml and its override)
    #[arg(short, long, value_name = "FILE")]
    pub file: Vec<PathBuf>,
    /// The stack's name (default: COMPOSE_PROJECT_NAME, the key 'name' of the file, or the name of its directory)
    #[arg(short, long, value_name = "NAME")]
    pub project_name: Option<Name>,
    /// File with variables for the Compose file; repeatable (default: .env beside it)
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Also deploy the services with this profile; repeatable
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
}

impl Project {
    /// Adds the flags that stand before the command's verb.
    pub fn after(&mut self, outer: Self) {
        self.file.splice(..0, outer.file);
        self.env_file.splice(..0, outer.env_file);
        self.profile.extend(outer.profile);
        self.project_name = self.project_name.take().or(outer.project_name);
    }
}

#[derive(Debug, Default, Args)]
pub struct Up {
    #[command(flatten)]
    pub project: Project,
    /// Remove the stack's objects that the file no longer has
    #[arg(long, visible_alias = "remove-orphans")]
    pub prune: bool,
    /// Whether to ask registries for the digests of images: always, changed (only of new images) or never
    #[arg(long, default_value = "changed", value_parser = ["always", "changed", "never"])]
    pub resolve_image: String,
    /// Build without the builder's cache
    #[arg(long)]
    pub no_cache: bool,
    /// After a failure, leave the services at their new version, for debugging
    #[arg(long)]
    pub no_rollback: bool,
    /// Accepted for compatibility with Docker Compose: images are always built
    #[arg(long, hide = true)]
    pub build: bool,
    /// Show what would change, and build and send nothing; exits with 0 if nothing would, with 2 if something would
    #[arg(long)]
    pub dry_run: bool,
    /// Do not deploy the services that the named ones depend on
    #[arg(long, requires = "services")]
    pub no_deps: bool,
    /// Accepted for compatibility with Docker Compose: waiting is the default
    #[arg(long = "wait", hide = true)]
    pub waits: bool,
    #[command(flatten)]
    pub of_compose: super::compose_up::UpFlags,
    #[command(flatten)]
    pub wait: service::Wait,
    /// Deploy only these services of the file, and those that they depend on
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}
