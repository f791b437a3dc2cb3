//! The output for each kind of object. Rows of listings have Docker's column names, and `inspect` has the shape of
//! Docker's API, so that scripts and templates for Docker work. Docker's values are text in rows and lower case in
//! `inspect`; durations are nanoseconds. Shoal's own fields are also in PascalCase. Ids are text (`svc-12`), times are
//! RFC 3339 (empty: never). Field names may be added but never change.
//!
//! `lab ls` does not exist in Docker; its names are in snake_case.

mod cluster;
pub(crate) mod container;
pub(crate) mod disk;
pub(crate) mod event;
pub(crate) mod file;
mod form;
pub(crate) mod image;
pub(crate) mod lease;
mod made;
mod mount;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod pod;
pub(crate) mod registry;
pub(crate) mod service;
pub(crate) mod stack;
pub(crate) mod task;
mod tuning;
pub(crate) mod upgrade;
pub(crate) mod volume;

pub(crate) use cluster::{Cluster, Host, Info};
pub(crate) use form::Form;

use serde::Serialize;
use serde_json::Value;
use shoal_proto::convert::enumerated;
use std::{collections::BTreeMap, fmt::Display};

/// The value that templates and JSON output use.
pub(crate) fn value(of: &impl Serialize) -> Value {
    serde_json::to_value(of).expect("rows are structs of text and numbers")
}

/// An enum's name in lower case.
fn word<P, C>(n: i32) -> String
where
    P: TryFrom<i32>,
    C: TryFrom<P, Error = shoal_common::Invalid> + Display,
{
    enumerated::<P, C>("", n).map_or_else(|_| "unknown to this version".to_owned(), |v| v.to_string().to_lowercase())
}

fn time(epoch_ms: u64) -> String {
    if epoch_ms == 0 { String::new() } else { crate::units::rfc3339(epoch_ms) }
}

/// An id with its prefix, or an empty text for 0.
fn some_id(prefix: &str, n: u64) -> String {
    if n == 0 { String::new() } else { format!("{prefix}-{n}") }
}

/// The host of HOST:PORT, without brackets.
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']))
}

/// Docker's unit for durations.
fn nanos(ms: u64) -> u64 {
    ms.saturating_mul(1_000_000)
}

/// The image of a row, without its digest.
fn image(reference: &str) -> String {
    reference.split('@').next().unwrap_or_default().to_owned()
}

/// The labels of a row: `a=1,b=2`.
fn listed(labels: &BTreeMap<String, String>) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Docker's tables capitalize these words.
fn capital(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|c| c.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

/// `5 minutes ago`.
pub(crate) fn ago(epoch_ms: u64, now_ms: u64) -> String {
    let passed = std::time::Duration::from_millis(now_ms.saturating_sub(epoch_ms));
    format!("{} ago", crate::units::approximately(passed))
}

/// `*:8080->80/tcp`, or with the only address that has the port: `127.0.0.1:8080->80/tcp`.
fn published(host_ip: &str, port: u32, target: u32, protocol: &str) -> String {
    match host_ip {
        "" => format!("*:{port}->{target}/{protocol}"),
        ip if ip.contains(':') => format!("[{ip}]:{port}->{target}/{protocol}"),
        ip => format!("{ip}:{port}->{target}/{protocol}"),
    }
}

/// Docker's value for a time that does not exist.
const NEVER: &str = "0001-01-01T00:00:00Z";
