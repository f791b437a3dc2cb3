//! The contracts with other container runtimes: containerd, Podman, CRI-O and Mesos start a program for each container
//! that is to be connected to a network. This crate reads what they send to that program, and writes what they expect
//! as its answer. Pure: no tokio, no I/O, no clock, no randomness.
//!
//! [`cni`] is the contract of most runtimes, [`netavark`] that of Podman 5, and [`docker`] that of Docker Engine, which
//! calls a socket instead.
//!
//! The first two are alike. Both turn a request into a [`Wish`], and an
//! [`Attached`] into the answer. In between, the host's daemon connects the container.
//!
//! **What must hold**
//!
//! - A request to disconnect a container fails only if its input is unreadable or names no container. After any other
//!   error, Kubernetes would repeat it for ever, and Podman would never send it again.
//! - A setting that Shoal understands and cannot apply is refused. A setting that it does not know is ignored, because
//!   runtimes add their own.

mod addresses;
mod attached;
pub mod cni;
pub mod docker;
mod fields;
#[cfg(test)]
mod fuzz;
mod names;
pub mod netavark;
mod ports;
mod wish;

pub use attached::{Address, Attached};
pub use wish::Wish;
