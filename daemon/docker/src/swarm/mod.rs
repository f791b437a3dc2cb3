//! The cluster's objects in Docker's API. This module converts the requests of clients, and the answers to them.
//!
//! The answers begin with what `inspect` shows, and have [long ids](crate::id). Three rules hold for requests:
//!
//! - A field that is set and that Shoal cannot honour is refused by its name ([`shoal_json`]).
//! - An update keeps what the client cannot express (`service::read`).
//! - What was sent comes back, however Shoal itself spells it (`spelling`).

pub mod cluster;
pub mod file;
pub mod network;
pub mod objects;
pub mod registry;
pub mod service;
mod spelling;
pub mod task;

use serde::Serialize;
use shoal_common::Invalid;

/// The reason why a change is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refused {
    Invalid(Invalid),
    /// The object has changed since the client has read it.
    OutOfSequence,
}

impl From<Invalid> for Refused {
    fn from(invalid: Invalid) -> Self {
        Self::Invalid(invalid)
    }
}

/// Compares the parameter `version` of an update with the object's own.
pub fn check_version(sent: &str, present: u64) -> Result<(), Refused> {
    let expected = "the Version.Index of the object as it was read";
    let sent: u64 = sent.parse().map_err(|_| Invalid::new("version", sent, expected))?;
    if sent == present { Ok(()) } else { Err(Refused::OutOfSequence) }
}

/// The answer to the creation or the update of a service, a secret or a config.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Written {
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub id: String,
    #[serde(rename = "Warnings")]
    pub warnings: Vec<String>,
}

/// The keys that `after` no longer has.
fn removed(before: &crate::Labels, after: &crate::Labels) -> Vec<String> {
    before.keys().filter(|key| !after.contains_key(*key)).cloned().collect()
}
