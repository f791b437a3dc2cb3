//! `shoal events`.

use super::Form;
use crate::units::{KeyValue, Since, key_value, since};
use clap::Args;

#[derive(Debug, Clone, Args)]
pub struct Events {
    /// Show only events that match KEY=VALUE, such as type=task, event=start or service=web; repeatable
    #[arg(short, long, value_parser = key_value)]
    pub filter: Vec<KeyValue>,
    /// Show earlier events too, from this time on: 10m, 2026-01-31T13:00:00Z, or seconds since 1970
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub since: Option<Since>,
    /// End at this time
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub until: Option<Since>,
    /// Resume after the last event that you have: its field Index in '--format json'. This works on any manager
    #[arg(long, value_name = "INDEX", conflicts_with = "since")]
    pub after: Option<u64>,
    /// Output format: json, or a template such as '{{.Action}} {{.Actor.ID}}'
    #[arg(long)]
    pub format: Option<Form>,
}
