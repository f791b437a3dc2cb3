//! Turns parsed arguments into the specs that the managers take. The managers' own conversions check the specs here
//! too, so that a mistake is reported before anything is sent.

pub(crate) mod compose;
pub(crate) mod env;
mod field;
pub(crate) mod file;
#[cfg(test)]
mod fuzz;
mod health;
mod mounts;
pub(crate) mod name;
pub(crate) mod network;
pub(crate) mod ports;
mod rolling;
pub(crate) mod run;
pub(crate) mod service;
mod sidecar;
pub(crate) mod stack;
mod tuning;

use std::collections::BTreeMap;

use crate::units::KeyValue;

use shoal_common::service::ContainerSpec;

/// A warning for a host name with a dot: containers on the same networks resolve it to this container, not to the
/// public host.
pub(crate) fn hides_a_public_name(hostname: Option<&str>) -> Option<String> {
    let name = hostname.filter(|name| name.contains('.') && !ContainerSpec::is_template(name))?;
    Some(format!("hostname {name} resolves to this container on its networks: nobody there reaches a public {name}"))
}

pub(crate) fn map(pairs: &[KeyValue]) -> BTreeMap<String, String> {
    pairs.iter().map(|p| (p.key.clone(), p.value.clone())).collect()
}
