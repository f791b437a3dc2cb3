//! What is wrong with a cluster, and why. Everything here is a pure function: the manager gathers the facts, and this crate
//! judges them.
//!
//! - [`findings`] and [`overview`] read a [`ClusterSnapshot`]. They serve `shoal doctor`, `shoal ui` and the metrics.
//! - [`trace`] predicts the path of a packet, and names the hop at which it was lost.
//! - [`floating`], [`routes`], [`snapshots`], [`policy`] and [`names`] explain the state of floating addresses, routes,
//!   snapshots of volumes, network policies and DNS names.
//! - [`exposure`] warns of specs whose traffic passes by a guard.
//! - [`ports`] adds up what the hosts say about the ports of a deploy.
//! - [`notify`] decides which findings a webhook gets, and in which words.
//!
//! The inputs from hosts and the results are protobuf messages, because nothing stores them and no decision reads them. A
//! result contains only what the caller's rights let it see.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod addresses;
mod causes;
pub mod exposure;
pub mod findings;
#[cfg(test)]
mod fixture;
pub mod floating;
pub mod members;
pub mod mounts;
pub mod names;
mod notes;
pub mod notify;
pub mod overview;
mod paths;
pub mod policy;
pub mod ports;
mod project;
pub mod routes;
mod show;
mod silence;
mod slots;
mod snapshot;
pub mod snapshots;
#[cfg(test)]
mod tests;
pub mod trace;
pub mod usage;

pub use snapshot::{Answer, ClusterSnapshot};
