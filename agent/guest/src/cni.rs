//! The Container Network Interface, versions 0.1.0 to 1.1.0, which containerd, CRI-O, Podman 4, nerdctl and Mesos speak.
//!
//! A runtime starts the plugin with `CNI_…` variables and a configuration on standard input. [`Call::read`] turns them
//! into a [`Request`]. The answer goes to standard output: [`success()`], [`versions`], nothing, or [`Failure::json`]
//! with an exit code other than 0. Section numbers are those of the specification, SPEC.md of containernetworking/cni.
//!
//! Not done: the CNI reference library refuses the plugin's own network namespace (error code 8). This pure code cannot
//! detect that case.

mod check;
mod conflist;
mod environment;
mod failure;
mod ipam;
mod mesos;
mod network;
mod request;
mod success;
mod version;
mod wish;

pub use check::Previous;
pub use conflist::conflist;
pub use environment::Environment;
pub use failure::{Code, Failure};
pub use request::{Call, Request};
pub use success::success;
pub use version::{Version, about, versions};
