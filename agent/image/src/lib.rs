//! Pulls, loads and stores the images of this host. The container runtime also uses this crate's tools for files: the
//! archives of volumes, attributes, and paths inside a root.
//!
//! **An image is listed only when all its layers are complete and on disk.** Compressed layers are deleted after
//! unpacking, so an image cannot be pushed from here.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod error;
mod files;
pub mod layer;
mod oci;
mod registry;
mod remote;
mod store;

pub use error::Error;
pub use files::{attributes, ids, paths, space::Space, usage};
pub use oci::{
    config::{ImageConfig, ImageHealthCheck, RootFs, RunConfig},
    platform,
};
pub use registry::Pinned;
pub use remote::{
    check_settings,
    login::{Access, Credentials, Login, Registries},
    managers::{Lookup, Source, Upload, Uploads},
};
pub use shoal_common::Reference;
pub use store::{Image, ImageSummary, Images, SpaceRequest, StoredImage, Swept, pulls::Progress};
