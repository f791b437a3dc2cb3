//! The bytes of uploaded images on this manager's disk.
//!
//! The state says which blobs must exist. Each manager fetches those that it lacks from the others, deletes the rest,
//! and says in the log which images it has whole. Blobs never travel through the log or over Raft's connections.

mod reconcile;
mod service;
mod store;
mod transfer;

pub use reconcile::run;
pub use service::{Service, service};
pub use store::Blobs;
pub(crate) use store::Sender;
pub(crate) use transfer::spread;
