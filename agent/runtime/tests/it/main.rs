//! Real containers, images and registries. They need root.

#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod again;
mod common;
mod confined;
mod containers;
mod faithful;
mod fetched;
mod full_disk;
mod images;
mod leases;
mod mounts;
mod registry;
mod restart;
mod sessions;
mod tuning;
mod unified;
mod unreadable;
