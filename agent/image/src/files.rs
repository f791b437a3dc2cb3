//! Tools for trees of files. Layers, volumes and the root file systems of containers all use them.

pub mod attributes;
pub mod ids;
pub mod paths;
pub(crate) mod space;
pub mod usage;
