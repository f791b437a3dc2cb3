//! The arguments of the commands that talk to a daemon, as clap parses them.

pub mod address;
pub mod cluster;
pub mod compose;
pub mod compose_up;
pub mod container;
pub mod context;
pub mod diagnosis;
pub mod events;
mod form;
pub mod image;
pub mod import;
pub mod ipam;
mod lines;
pub mod login;
pub mod network;
pub mod node;
pub mod pod;
pub mod policy;
pub mod port_forward;
mod program;
pub mod registry;
pub mod route;
pub mod secret;
pub mod service;
pub mod snapshot;
pub mod stack;
pub mod system;
pub mod user;
pub mod volume;

use clap::Args;

pub use form::Form;
pub use lines::{Lines, Tail};
pub use program::Program;

/// Options of a listing with filters.
#[derive(Debug, Clone, Default, Args)]
pub struct Rows {
    /// Show only rows that match KEY=VALUE; repeatable
    #[arg(short, long, value_parser = crate::units::key_value)]
    pub filter: Vec<crate::units::KeyValue>,
    #[command(flatten)]
    pub listing: Listing,
}

impl Rows {
    pub fn filters(&self) -> shoal_docker::filters::Filters {
        self.filter.iter().map(Into::into).collect()
    }
}

/// Options of a listing.
#[derive(Debug, Clone, Default, Args)]
pub struct Listing {
    /// Print only ids
    #[arg(short, long)]
    pub quiet: bool,
    /// Output format: json, or a template such as '{{.Name}}' or 'table {{.ID}}\t{{.Name}}'
    #[arg(long)]
    pub format: Option<Form>,
    /// Show full image IDs, and full commands in 'ps'; nothing else is shortened
    #[arg(long)]
    pub no_trunc: bool,
}

/// Output option of a command that shows one thing.
#[derive(Debug, Clone, Default, Args)]
pub struct Format {
    /// Output format: json, or a template such as '{{.Name}}'
    #[arg(short, long)]
    pub format: Option<Form>,
}

/// Output options of `inspect`.
#[derive(Debug, Clone, Default, Args)]
pub struct Inspection {
    #[command(flatten)]
    format: Format,
    /// Print indented lines for people instead of JSON
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
}

impl Inspection {
    pub fn form(&self) -> Option<&Form> {
        if self.pretty { Some(&Form::Pretty) } else { self.format.format.as_ref() }
    }
}

/// Options of a listing of tasks.
#[derive(Debug, Clone, Default, Args)]
pub struct TaskRows {
    /// Show the ids of services and hosts instead of their names
    #[arg(long)]
    pub no_resolve: bool,
    #[command(flatten)]
    pub rows: Rows,
}
