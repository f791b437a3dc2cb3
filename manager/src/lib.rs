//! The shell of the control plane: serves users and agents, and connects Raft with the pure crates.
//!
//! - `api` turns the requests of users into log entries, and `access` decides who may call.
//! - `dispatcher` serves the agents, and `lines` calls them.
//! - `leader` has the loops that only the leader runs.
//! - `membership` starts and ends a manager, and `ca` issues the certificates of hosts.
//! - `blobs` keeps uploaded images, `routes` gets the certificates of routes, and `snapshots` runs restic.

// The futures of the leader's loops nest deeper than the default allows.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod access;
pub mod api;
pub mod audit;
pub mod blobs;
pub mod ca;
pub mod checkpoint;
mod contents;
pub mod dispatcher;
mod drain;
#[cfg(test)]
#[path = "../diagnosis/src/fixture.rs"]
mod fixture;
mod handle;
mod health_reports;
pub mod leader;
mod lines;
mod lost_hosts;
pub mod membership;
mod others;
mod outbound;
mod peer;
mod probes;
mod propose;
pub mod raise;
mod refusal;
mod routes;
mod schedule;
pub mod snapshots;
mod succession;
mod webhook;

pub use dispatcher::Heard;
pub use handle::{Fault, Manager, ManagerHandle, NO_CLUSTER, handle};
pub use lines::Lines;
pub use lost_hosts::LostHosts;
pub use shoal_raft::{Heartbeat, Leadership, OpenError, lock::unlock, space::Level};
pub use shoal_state::Encryption;
pub use succession::Succession;

fn removed(node: shoal_common::NodeId) -> tonic::Status {
    shoal_rt::Removed { node }.into()
}

/// The status of a refused call.
fn refused<E: Into<refusal::Refusal>>(error: E) -> tonic::Status {
    tonic::Status::from(error.into())
}
