//! The options that all commands with logs share.

use clap::Args;

/// Which lines to show, and how.
#[derive(Debug, Clone, Args)]
pub struct Lines {
    /// Keep showing new output
    #[arg(short, long)]
    pub follow: bool,
    /// Number of lines to show from the end, or all
    #[arg(short = 'n', long, default_value = "all", value_parser = tail)]
    pub tail: Tail,
    /// Show output since a time such as 2026-01-31T13:00:00Z, or since a duration ago, such as 10m
    #[arg(long, value_parser = crate::units::since)]
    pub since: Option<crate::units::Since>,
    /// Show when each line was written
    #[arg(short, long)]
    pub timestamps: bool,
    /// Do not prefix lines with the task's name
    #[arg(long)]
    pub raw: bool,
    /// Prefix lines with the ids of the task and its node instead of their names
    #[arg(long)]
    pub no_resolve: bool,
    /// Accepted for compatibility with Docker: nothing is shortened
    #[arg(long, hide = true)]
    pub no_trunc: bool,
    /// Accepted for compatibility with Docker: lines are prefixed with task names
    #[arg(long, hide = true)]
    pub no_task_ids: bool,
    /// Whether the stderr of containers goes to stdout too, as in Compose.
    #[arg(skip)]
    pub merges_streams: bool,
}

/// `None` means all lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tail(pub Option<u32>);

impl std::str::FromStr for Tail {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        tail(s)
    }
}

fn tail(s: &str) -> Result<Tail, String> {
    match s {
        "all" => Ok(Tail(None)),
        n => n.parse().map(|n| Tail(Some(n))).map_err(|_| "expected a number of lines, or all".to_owned()),
    }
}
