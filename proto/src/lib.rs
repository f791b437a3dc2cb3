//! The wire. The only crate that defines message types, and the only place where they become values of
//! `shoal-common` ([`convert`]) and back.

pub mod access;
pub mod convert;
mod limits;
pub mod parts;

pub use access::{Call, Who};
pub use limits::{MAX_ASSIGNMENT_BYTES, MAX_MESSAGE_BYTES};

/// Generated from `shoal/v1/*.proto`.
#[allow(clippy::all, missing_debug_implementations, unreachable_pub)]
pub mod pb {
    tonic::include_proto!("shoal.v1");
}
