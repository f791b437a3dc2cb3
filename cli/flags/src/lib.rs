//! The flags of the commands, and the specs that they describe. A spec gets the managers' own
//! checks here too, so that a mistake is reported before anything is sent.
#![cfg_attr(test, allow(clippy::unwrap_used))]
#![allow(rustdoc::broken_intra_doc_links, reason = "what stands in brackets in a help text is no link")]

pub mod args;
pub mod bounded;
pub mod env;
pub mod health;
pub mod mounts;
pub mod network;
pub mod networking;
pub mod ports;
pub mod repository;
pub mod rolling;
pub mod run;
pub mod secret;
pub mod service;
mod sidecar;
pub mod tuning;
pub mod units;
mod usage;

use shoal_common::service::ContainerSpec;
use std::collections::BTreeMap;

use units::KeyValue;
pub use usage::{Usage, of_a_flag};

/// A warning for a host name with a dot: containers on the same networks resolve it to this container, not to the
/// public host.
pub fn hides_a_public_name(hostname: Option<&str>) -> Option<String> {
    let name = hostname.filter(|name| name.contains('.') && !ContainerSpec::is_template(name))?;
    Some(format!(
        "hostname {name} resolves to this container on its networks: containers there cannot reach the public {name}"
    ))
}

pub fn map(pairs: &[KeyValue]) -> BTreeMap<String, String> {
    pairs.iter().map(|p| (p.key.clone(), p.value.clone())).collect()
}

/// Changes a field if its flag was given.
fn set<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

/// Removes the items that `fits` selects. If there are none, the error says that the service has no `what`.
fn remove<T>(list: &mut Vec<T>, fits: impl Fn(&T) -> bool, flag: &str, what: impl ToString) -> Result<(), Usage> {
    let before = list.len();
    list.retain(|item| !fits(item));
    if list.len() < before { Ok(()) } else { Err(Usage::missing(flag, &what.to_string())) }
}

/// Parses the flags of one command.
fn parse<A: clap::Args>(words: impl IntoIterator<Item = impl AsRef<str>>) -> Result<A, clap::Error> {
    let command = A::augment_args(clap::Command::new("shoal").no_binary_name(true).allow_negative_numbers(true));
    A::from_arg_matches(&command.try_get_matches_from(words.into_iter().map(|word| word.as_ref().to_owned()))?)
}
