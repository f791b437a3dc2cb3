//! The flags that `up` has from Docker Compose.

use clap::Args;

/// The further flags of Compose's `up`.
#[derive(Debug, Default, Args)]
pub struct UpFlags {
    /// Give the named services, or all, new tasks even if they are unchanged; their jobs without a schedule run again
    #[arg(long)]
    pub force_recreate: bool,
    /// Do the same for the services that the named ones depend on
    #[arg(long)]
    pub always_recreate_deps: bool,
    /// Give the named services, or all, new volumes in place of those without a name; the old ones are renamed, and stay
    #[arg(short = 'V', long)]
    pub renew_anon_volumes: bool,
    /// always: the same as --resolve-image always; missing or policy: the default
    #[arg(long, value_name = "WHEN", value_parser = pull)]
    pub pull: Option<bool>,
    /// Run this many replicas of a service, whatever the file says: SERVICE=NUMBER; repeatable
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = scale)]
    pub scale: Vec<(String, u32)>,
    /// The same as --timeout, in seconds; 0 waits without a limit
    #[arg(long, value_name = "SECONDS", conflicts_with = "timeout")]
    pub wait_timeout: Option<u64>,
    #[command(flatten)]
    pub without_effect: WithoutEffect,
}

/// These concern logs, questions and Compose's own progress, which `up` does not have.
#[derive(Debug, Default, Args)]
pub struct WithoutEffect {
    /// Accepted for compatibility with Docker Compose
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true)]
    pub menu: Option<Option<bool>>,
    /// Accepted for compatibility with Docker Compose
    #[arg(long, hide = true)]
    pub no_attach: Vec<String>,
    /// Accepted for compatibility with Docker Compose
    #[arg(short = 'y', long = "yes", hide = true, action = clap::ArgAction::Count,
          aliases = ["no-color", "no-log-prefix", "timestamps", "quiet-pull", "quiet-build"])]
    pub switches: u8,
}

/// Whether tags are looked up again.
fn pull(when: &str) -> Result<bool, &'static str> {
    match when {
        "always" => Ok(true),
        "missing" | "policy" => Ok(false),
        _ => Err("expected always, missing or policy; to ask no registry, give the service `pull_policy: never`"),
    }
}

fn scale(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text.split_once('=').and_then(|(key, number)| Some((key.to_owned(), number.parse().ok()?)));
    parsed.ok_or("expected SERVICE=NUMBER")
}
