//! Docker's requests about the containers, images and volumes of one host, and the answers that only the API gives.
//!
//! Each request is converted to one of Shoal's own. If it sets a field that Shoal does not support, the error names the
//! field.

pub mod archive;
pub mod create;
pub mod exec;
pub mod keys;
mod mounts;
pub mod name;
mod network;
pub mod prune;
pub mod reply;
pub mod stats;
mod tuning;
pub mod volume;
