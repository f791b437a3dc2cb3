//! Images: where they come from, and the store of those that are on this host.

mod archive;
mod bounds;
mod changes;
mod config;
mod flights;
mod holds;
mod inventory;
pub(crate) mod layer;
mod login;
mod manifest;
pub(crate) mod platform;
mod provenance;
mod registry;
mod remote;
mod room;
mod space;
mod store;
mod summary;
mod tags;

pub use config::{ImageConfig, RootFs, RunConfig};
pub use inventory::StoredImage;
pub use login::{Access, Credentials, Login, Registries};
pub use registry::{Pinned, Progress};
pub use remote::check_settings;
pub use room::RoomRequest;
pub use shoal_common::Reference;
pub use space::Space;
pub(crate) use store::Place;
pub use store::{Image, Images};
pub use summary::ImageSummary;
