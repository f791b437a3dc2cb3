//! The vocabulary of Shoal: every value that crosses a boundary, valid by construction.
//!
//! This crate is pure: no tokio, no I/O, no clock, no randomness. A value of one of these types was parsed
//! once, at the edge, and needs no second look. Start reading at [`assignment`]: it is what the control plane
//! and the data plane share.

pub mod assignment;
pub mod build;
mod chain;
pub mod condition;
pub mod container;
pub mod copy;
pub mod data;
pub mod database;
mod delta;
pub mod directory;
pub mod docker_socket;
pub mod encoding;
pub mod file;
pub mod finding;
pub mod floating;
pub mod gateway;
pub mod guest;
pub mod health;
pub mod id;
mod invalid;
pub mod inventory;
pub mod label;
pub mod lan;
pub mod limits;
pub mod machine;
pub mod mesh;
pub mod name;
pub mod net;
pub mod network;
pub mod node;
pub mod one_off;
pub mod owner;
pub mod parse;
pub mod path_volume;
mod platform;
pub mod policy;
pub mod port;
pub mod preparation;
pub mod project;
pub mod proxy;
pub mod quota;
pub mod reference;
pub mod registry;
pub mod route;
pub mod service;
pub mod setting;
pub mod signal;
pub mod snapshot;
pub mod subnet;
pub mod task;
pub mod text;
pub mod time;
pub mod timeline;
pub mod trust;
pub mod tunnel;
mod unlock;
pub mod unnamed;
pub mod upload;
pub mod user;
pub mod version;
pub mod views;
pub mod writable;

pub use chain::chain;
pub use id::{NetworkId, NodeId, ServiceId, TaskId, UserId, WorkloadId};
pub use invalid::Invalid;
pub use name::{Alias, Label, Name};
pub use net::{LinkName, MacAddr, Mtu, Vni, Vtep};
pub use platform::Platform;
pub use reference::Reference;
pub use subnet::Subnet;
pub use time::Timestamp;
pub use unlock::UnlockKey;
pub use version::{Epoch, Generation, Level, LogIndex, VERSION};
pub use views::Views;

/// The file with the settings of a host's daemon.
pub const DEFAULT_CONFIG: &str = "/etc/shoal/daemon.toml";
