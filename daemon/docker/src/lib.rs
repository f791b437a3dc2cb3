//! Docker's JSON as types, and Docker's filters. The commands and the API both show these, and this crate does no I/O.
//!
//! Rows of listings have Docker's column names, and `inspect` has the shape of Docker's API, so that scripts and
//! templates for Docker work. Docker's values are text in rows and lower case in `inspect`; durations are nanoseconds.
//! Shoal's own fields are also in PascalCase. Ids are text (`svc-12`), times are RFC 3339 (empty: never). Field names may
//! be added but never change.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod cluster;
pub mod container;
pub mod event;
pub mod filters;
pub mod host;
pub mod id;
pub mod image;
mod merged;
pub mod mount;
pub mod network;
pub mod node;
pub mod pod;
pub mod secret;
pub mod service;
pub mod swarm;
pub mod system;
pub mod task;
pub mod text;
pub mod tuning;
pub mod unset;
pub mod volume;

use serde::Serialize;
use shoal_common::{
    container::{Phase, Wanted},
    name::Labels,
};
use shoal_proto::pb;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Version {
    pub index: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Driver {
    pub name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Platform {
    pub architecture: String,
    #[serde(rename = "OS")]
    pub os: String,
}

/// Serializes as `{}`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Empty {}

/// `None` if a newer daemon has sent a word that this version does not know.
fn phase(status: &pb::RunStatus) -> Option<Phase> {
    status.phase.parse().ok()
}

/// `None` if a newer daemon has sent a word that this version does not know.
fn wanted(container: &pb::Container) -> Option<Wanted> {
    container.wanted.parse().ok()
}

/// Builds a set as Go writes it: an object whose values are `{}`.
fn set_of(names: &[String]) -> BTreeMap<String, Empty> {
    names.iter().map(|name| (name.clone(), Empty {})).collect()
}

/// Selects the fields that Go's `omitempty` leaves out.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
