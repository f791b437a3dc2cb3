//! Images: where they come from, and the store of those that are on this host. Also what unpacking a layer needs, and
//! the container runtime too: archives, the attributes of files, and paths inside a root.
//!
//! **An image is listed only when all its layers are complete and on disk.** Compressed layers are deleted after
//! unpacking, so an image cannot be pushed from here.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod archive;
pub mod attributes;
mod bounds;
mod changes;
mod config;
mod error;
mod flights;
mod holds;
pub mod ids;
pub mod implied;
mod inventory;
pub mod layer;
mod login;
mod manifest;
pub mod paths;
pub mod platform;
mod provenance;
mod registry;
mod remote;
mod room;
mod save;
mod space;
mod store;
mod summary;
mod tags;
pub mod usage;

pub use config::{ImageConfig, ImageHealthCheck, RootFs, RunConfig};
pub use error::Error;
pub use inventory::StoredImage;
pub use login::{Access, Credentials, Login, Registries};
pub use registry::{Pinned, Progress};
pub use remote::check_settings;
pub use room::RoomRequest;
pub use shoal_common::Reference;
pub use space::Space;
pub use store::{Image, Images, Swept};
pub use summary::ImageSummary;
