//! `registry …`.

use super::Listing;
use clap::{Args, Subcommand};
use shoal_common::{registry::Repositories, user::Stacks};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Registry {
    /// Set how all hosts reach a registry; this replaces its earlier settings
    Set(Set),
    /// Let the users of stacks name images that hosts pull with the cluster's login
    Grant(Grant),
    /// Take back what 'grant' has allowed; services keep the repositories that they have
    Revoke(Grant),
    /// List the registries that have settings, a login or grants
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Remove the settings of registries; logins stay
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(Debug, Args)]
pub struct Set {
    /// The registry, as it appears in image names: registry.example.com:5000, or docker.io
    #[arg(value_name = "HOST[:PORT]")]
    pub registry: String,
    /// Use plain HTTP; anyone on the network path can read the login, and alter images that are not pinned to a digest
    #[arg(long, conflicts_with_all = ["ca", "cert"])]
    pub http: bool,
    /// Trust these certificates (PEM): a CA, or the registry's own self-signed one
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Authenticate with this client certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "key")]
    pub cert: Option<PathBuf>,
    /// The key of the client certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub key: Option<PathBuf>,
    /// Try the mirror at this URL first; repeatable
    #[arg(long, value_name = "URL")]
    pub mirror: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// The registries
    #[arg(value_name = "HOST[:PORT]", required = true)]
    pub registries: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Grant {
    /// A registry, or the repositories below one of its paths: registry.example.com/shop
    #[arg(value_name = "HOST[:PORT][/PATH]")]
    pub repositories: Repositories,
    /// A stack's name, a prefix such as 'team-*', or '*'
    #[arg(value_name = "STACK", required = true)]
    pub stacks: Vec<Stacks>,
}
