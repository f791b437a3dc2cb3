//! How images are described, in the formats of OCI and Docker: manifests, configurations and platforms.

pub(crate) mod changes;
pub(crate) mod config;
pub(crate) mod manifest;
pub mod platform;

/// Manifests and configurations are read into memory. No real one is larger.
pub(crate) const JSON_MAX_BYTES: u64 = 8 << 20;
