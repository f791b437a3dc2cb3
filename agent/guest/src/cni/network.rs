//! Which of Shoal's networks a configuration means.

use shoal_common::Invalid;

use crate::fields::Fields;

/// Shoal's network: the key `network`, or else the name of the configuration.
pub(super) fn network(config: &Fields<'_>) -> Result<String, Invalid> {
    match config.text("network")? {
        Some(network) => Ok(network.to_owned()),
        None => Ok(config.required("name", "the name of one of Shoal's networks")?.to_owned()),
    }
}
