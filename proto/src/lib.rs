//! The wire format. This is the only crate that defines message types, and the only place where they become values of
//! `shoal-common` ([`convert`]) and back.

pub mod access;
pub mod convert;
mod defaults;
mod discovery;
mod heartbeats;
mod limits;
pub mod lost_history;
pub mod parts;
mod revision;

pub use access::{Call, FOR_CALLER, FOR_TASK, Needs, Who};
pub use discovery::{DESCRIPTORS, is_standard, services_for_users};
pub use heartbeats::Heartbeats;
pub use limits::{MAX_ASSIGNMENT_BYTES, MAX_MESSAGE_BYTES};
pub use revision::SPEC_REVISION;

/// Generated from `shoal/v1/*.proto`.
#[allow(clippy::all, missing_debug_implementations, unreachable_pub)]
pub mod pb {
    tonic::include_proto!("shoal.v1");
}
