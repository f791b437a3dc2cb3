//! How images are described, in the formats of OCI and Docker: manifests, configurations and platforms.

pub(crate) mod changes;
pub(crate) mod config;
pub(crate) mod manifest;
pub mod platform;

/// The limit of a manifest or a configuration, which is read into memory. Real ones are far smaller.
pub(crate) const JSON_MAX_BYTES: u64 = 8 << 20;
