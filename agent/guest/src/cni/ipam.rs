//! Shoal's addresses for links of other plugins: `"ipam": {"type": "shoal-ipam"}` in the configuration of `bridge` or
//! `macvlan`. Such a plugin passes on its whole configuration (section 4, "Plugin Delegation").

use shoal_common::Invalid;

use super::network;
use crate::fields::Fields;

/// The name of the program, as another plugin calls it.
const TYPE: &str = "shoal-ipam";

pub(super) fn is_meant(config: &Fields<'_>) -> Result<bool, Invalid> {
    Ok(config.object("ipam")?.text("type")? == Some(TYPE))
}

/// The name of Shoal's network: `ipam.network`, or else the top-level key `network`, or else the configuration's name.
pub(super) fn network(config: &Fields<'_>) -> Result<String, Invalid> {
    config.object("ipam")?.text("network")?.map_or_else(|| network::network(config), |network| Ok(network.to_owned()))
}
