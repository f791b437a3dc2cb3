//! `compose …`.

use clap::{Args, Subcommand};

use super::{
    Lines, Listing,
    stack::{Project, Up},
};

#[derive(Debug, Args)]
pub struct Compose {
    #[command(flatten)]
    pub project: Project,
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Build, upload and deploy the project; also with --detach, wait until it runs
    Up(Box<Up>),
    /// Remove the project's services, networks, secrets and configs
    Down(Down),
    /// List the project's tasks
    Ps(Ps),
    /// Show the output of services
    Logs(Logs),
    /// Run a command in a task of a service
    Exec(Exec),
    /// Run a command in a new container with the image, secrets, networks and volumes of a service
    Run(Run),
    /// Copy files between a service and this machine
    Cp(Cp),
    /// Restart the containers of services, one at a time; they keep their files, and only 'up' sends edits
    Restart(Restart),
    /// End the tasks of services until 'start' or 'up'
    Stop(Services),
    /// Start services that 'stop' has ended, as they are deployed
    Start(Services),
    /// Show the merged file, as 'up' reads it
    Config(Config),
}

/// The arguments of `shoal down`.
#[derive(Debug, Args)]
pub struct ProjectDown {
    #[command(flatten)]
    pub project: Project,
    #[command(flatten)]
    pub down: Down,
}

#[derive(Debug, Args)]
pub struct Down {
    /// Also delete the volumes that the services mount, also those without a name; not external ones, and none made of a path
    #[arg(short, long)]
    pub volumes: bool,
    /// Also end the commands of `compose run` that still run
    #[arg(long)]
    pub remove_orphans: bool,
}

#[derive(Debug, Args)]
pub struct Services {
    /// Services, by their keys in the file (default: all)
    #[arg(value_name = "SERVICE")]
    pub keys: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Restart {
    /// Seconds between the stop signal and SIGKILL (default: the service's stop_grace_period)
    #[arg(short, long, value_name = "SECONDS")]
    pub timeout: Option<u64>,
    #[command(flatten)]
    pub services: Services,
}

#[derive(Debug, Args)]
pub struct Ps {
    /// Also show the last task of each slot that has none running
    #[arg(short, long)]
    pub all: bool,
    /// Print only the keys of the services
    #[arg(long = "services")]
    pub only_keys: bool,
    #[command(flatten)]
    pub listing: Listing,
    #[command(flatten)]
    pub services: Services,
}

#[derive(Debug, Args)]
pub struct Logs {
    #[command(flatten)]
    pub lines: Lines,
    /// Same as --raw
    #[arg(long)]
    pub no_log_prefix: bool,
    /// Accepted for compatibility with Docker Compose: nothing is coloured
    #[arg(long, hide = true)]
    pub no_color: bool,
    #[command(flatten)]
    pub services: Services,
}

#[derive(Debug, Args)]
pub struct Exec {
    /// Run in the background
    #[arg(short, long)]
    pub detach: bool,
    /// Allocate no terminal; the default is one if stdin and stdout are terminals
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    pub no_tty: bool,
    /// Accepted for compatibility with Docker Compose: input is always forwarded
    #[arg(short, long, hide = true)]
    pub interactive: bool,
    /// Accepted for compatibility with Docker Compose
    #[arg(short, long, hide = true)]
    pub tty: bool,
    /// Environment variable: NAME=VALUE, or NAME to copy it from here; repeatable
    #[arg(short, long)]
    pub env: Vec<String>,
    /// User of the process: UID, UID:GID, USER or USER:GROUP
    #[arg(short, long)]
    pub user: Option<String>,
    /// Working directory of the process
    #[arg(short, long)]
    pub workdir: Option<String>,
    /// Give the process all capabilities, without a seccomp filter
    #[arg(long)]
    pub privileged: bool,
    /// The number of the replica (default: the first that runs)
    #[arg(long)]
    pub index: Option<u32>,
    /// The service's key in the file, and then the command
    #[arg(required = true, num_args = 2.., trailing_var_arg = true, value_names = ["SERVICE", "COMMAND"])]
    pub words: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Run {
    /// Run in the background, also if this machine goes away; the output stays for a day after the end
    #[arg(short, long)]
    pub detach: bool,
    /// Allocate no terminal; the default is one if stdin and stdout are terminals
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    pub no_tty: bool,
    /// Accepted for compatibility with Docker Compose: the container is always removed
    #[arg(long)]
    pub rm: bool,
    /// Accepted for compatibility with Docker Compose: input is always forwarded
    #[arg(short, long, hide = true)]
    pub interactive: bool,
    /// Accepted for compatibility with Docker Compose
    #[arg(short, long, hide = true)]
    pub tty: bool,
    /// Build the service's image, instead of using the deployed one
    #[arg(long)]
    pub build: bool,
    /// Do not start the services that it depends on
    #[arg(long)]
    pub no_deps: bool,
    /// Environment variable: NAME=VALUE, or NAME to copy it from here; repeatable
    #[arg(short, long)]
    pub env: Vec<String>,
    /// User of the process: UID, UID:GID, USER or USER:GROUP
    #[arg(short, long)]
    pub user: Option<String>,
    /// Working directory of the process
    #[arg(short, long)]
    pub workdir: Option<String>,
    /// Replace the entrypoint, and with it the default command
    #[arg(long)]
    pub entrypoint: Option<String>,
    /// Whether to ask registries for the digests of images: always, changed (only of new images) or never
    #[arg(long, default_value = "changed", value_parser = ["always", "changed", "never"])]
    pub resolve_image: String,
    /// The service's key in the file, and then the command (default: the service's)
    #[arg(required = true, num_args = 1.., trailing_var_arg = true, value_name = "SERVICE [COMMAND]")]
    pub words: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Cp {
    /// Has no effect: files keep their owners in a container, and are yours on this machine
    #[arg(short, long)]
    pub archive: bool,
    /// If SOURCE is a symbolic link, copy its target
    #[arg(short = 'L', long)]
    pub follow_link: bool,
    /// The number of the replica (default: from the first, or to all)
    #[arg(long)]
    pub index: Option<u32>,
    /// SERVICE:PATH, a local path, or - for a tar archive on stdin
    pub source: String,
    /// SERVICE:PATH, a local path, or - for a tar archive on stdout
    pub destination: String,
}

#[derive(Debug, Args)]
pub struct Config {
    /// Only check the file
    #[arg(short, long)]
    pub quiet: bool,
    /// Print only the keys of the services
    #[arg(long)]
    pub services: bool,
    /// Print only the keys of the volumes
    #[arg(long, conflicts_with = "services")]
    pub volumes: bool,
}
