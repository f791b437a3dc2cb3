//! `policy …`, and the rules among the flags of `service`.

use clap::{Args, Subcommand};
use shoal_common::policy::{AllowFrom, AllowTo};

use super::Format;

const FROM: &str = "SERVICE[:PORT[/PROTO]]";
const TO: &str = "CIDR[:PORT[/PROTO]]";

#[derive(Debug, Clone, Subcommand)]
pub enum Policy {
    /// Print the rules for the connections that a network has seen since 'network update --policy learn'
    Suggest(Suggest),
}

#[derive(Debug, Clone, Args)]
pub struct Suggest {
    #[command(flatten)]
    pub format: Format,
    /// Name or id
    pub network: String,
}

/// The allow rules among the flags of `service create`.
#[derive(Debug, Default, Args)]
pub struct Rules {
    /// Service whose tasks may connect to this one, on networks that enforce their policy; repeatable
    #[arg(long, value_name = FROM)]
    pub allow_from: Vec<AllowFrom>,
    /// Addresses outside of such a network to which the tasks may connect; repeatable
    #[arg(long, value_name = TO)]
    pub allow_to: Vec<AllowTo>,
}

/// The allow rules among the flags of `service update`.
#[derive(Debug, Default, Args)]
pub struct RuleChanges {
    /// Service whose tasks may connect to this one too, on networks that enforce their policy; repeatable
    #[arg(long, visible_alias = "allow-from", value_name = FROM)]
    pub allow_from_add: Vec<AllowFrom>,
    /// Rule to remove, written as it was added; repeatable
    #[arg(long, value_name = FROM)]
    pub allow_from_rm: Vec<AllowFrom>,
    /// Addresses outside of such a network to which the tasks may connect too; repeatable
    #[arg(long, visible_alias = "allow-to", value_name = TO)]
    pub allow_to_add: Vec<AllowTo>,
    /// Rule to remove, written as it was added; repeatable
    #[arg(long, value_name = TO)]
    pub allow_to_rm: Vec<AllowTo>,
}
