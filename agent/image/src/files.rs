//! The tools for trees of files that layers, volumes and the root file systems of containers share.

pub mod attributes;
pub mod ids;
pub mod paths;
pub(crate) mod space;
pub mod usage;
