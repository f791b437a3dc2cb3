//! The rows of listings that only the commands use. Rows that Docker's API shares are in `shoal-docker`.
//!
//! `lab ls` does not exist in Docker; its names are in snake_case.

pub(crate) mod disk;
pub(crate) mod lease;
pub(crate) mod ports;
pub(crate) mod pretty;
pub(crate) mod registry;
pub(crate) mod release;
pub(crate) mod route;
pub(crate) mod stack;
pub(crate) mod upgrade;

use serde::Serialize;
use serde_json::Value;

/// The value that templates and JSON output use.
pub(crate) fn value(of: &impl Serialize) -> Value {
    serde_json::to_value(of).expect("rows are structs of text and numbers")
}
