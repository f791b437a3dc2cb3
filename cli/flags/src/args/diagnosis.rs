//! `status`, `trace`, `doctor`, `explain`, `support` and `ui`.

use clap::Args;
use shoal_common::finding::Code;
use std::path::PathBuf;

use super::Form;

#[derive(Debug, Clone, Args)]
pub struct Trace {
    /// A task, a container, a service, or node:NAME; or, by itself, the URL of a route
    #[arg(value_name = "FROM|URL")]
    pub from: String,
    /// A name, an address, or node:NAME; then :PORT, and /udp if it is not TCP
    #[arg(value_name = "TO[:PORT][/udp]")]
    pub to: Option<String>,
    /// Show for every hop the expected state, the actual state, and what happened to the packet
    #[arg(short, long)]
    pub verbose: bool,
    /// Output format: json, or a template such as '{{.Code}}'
    #[arg(long)]
    pub format: Option<Form>,
}

#[derive(Debug, Clone, Args)]
pub struct Status {
    /// Output format: json, or a template such as '{{.HasQuorum}}'
    #[arg(long)]
    pub format: Option<Form>,
}

#[derive(Debug, Clone, Args)]
pub struct Doctor {
    /// Show only what concerns this host
    #[arg(long, value_name = "HOSTNAME")]
    pub node: Option<String>,
    /// Output format: json, or a template such as '{{.Code}} {{.Host}}'
    #[arg(long)]
    pub format: Option<Form>,
}

#[derive(Debug, Clone, Args)]
pub struct Explain {
    /// The code to explain; without one, all codes are listed
    pub code: Option<Code>,
}

#[derive(Debug, Clone, Args)]
pub struct Support {
    /// The new file, or - for stdout
    #[arg(short, long, value_name = "FILE", default_value = "shoal-support.json")]
    pub output: PathBuf,
}

#[derive(Debug, Clone, Args)]
pub struct Ui {
    /// The port at 127.0.0.1 [default: a free one]
    #[arg(short, long)]
    pub port: Option<u16>,
    /// Let the page scale, restart, roll back, drain and take snapshots, with your rights
    #[arg(long)]
    pub write: bool,
}
