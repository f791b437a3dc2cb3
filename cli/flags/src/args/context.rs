//! `context …`.

use super::{Format, Listing};
use clap::{Args, Subcommand};
use shoal_common::Name;

#[derive(Debug, Subcommand)]
pub enum Context {
    /// Save a cluster and the addresses of its managers as a context; one manager must be reachable
    Create(Create),
    /// Send later commands to this cluster; 'default' is the daemon of this machine
    Use {
        #[arg(id = "context_name", value_name = "NAME")]
        name: Name,
    },
    /// List contexts
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Print the name of the context that commands use
    Show,
    /// Show all details of contexts
    Inspect(Inspect),
    /// Remove contexts; their clusters are not changed
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(Debug, Args)]
pub struct Create {
    pub name: Name,
    /// Managers, in the order in which commands try them: ssh://USER@HOST:PORT or tls://HOST:PORT, where user and port are optional
    #[arg(required = true, value_name = "ENDPOINT")]
    pub endpoints: Vec<String>,
    /// The invitation that 'shoal user create' has printed, for tls:// endpoints. It is exchanged for a key that stays
    /// on this machine
    #[arg(long)]
    pub invitation: Option<String>,
}

#[derive(Debug, Args)]
pub struct Inspect {
    #[command(flatten)]
    pub format: Format,
    /// Default: the context that commands use
    #[arg(id = "context_names", value_name = "NAME")]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// Also remove the current context. Commands then go to the daemon of this machine
    #[arg(short, long)]
    pub force: bool,
    #[arg(id = "context_names", required = true, value_name = "NAME")]
    pub names: Vec<String>,
}
