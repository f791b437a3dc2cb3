//! The bytes of uploaded images on this manager's disk.
//!
//! The state says which blobs must exist. Each manager fetches those that it lacks from the others, deletes the rest,
//! and says in the log which images it has whole. Blobs never travel through the log or over Raft's connections.
//!
//! The manager that takes an upload verifies the layers, has the others fetch them, and proposes the upload once a
//! majority has synced them. The leader proposes a sweep when one is due, but `apply` decides what nothing needs, so no
//! deploy can race with it.
//!
//! The files of a sent mount are an upload with one layer and no platform. So preparations, rights and cleanups cover
//! them without a rule of their own.

mod reconcile;
mod service;
mod store;
mod transfer;

pub use reconcile::run;
pub use service::{Service, service};
pub use store::Blobs;
pub(crate) use store::Sender;
pub(crate) use transfer::spread;
