//! What clients send about the containers, images and volumes of one host, and the answers that only the API gives.
//!
//! A request becomes one of Shoal's own. A field that is set and that Shoal cannot honour is refused by its name.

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
