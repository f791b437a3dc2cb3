//! Access to the kernel: the only crate that opens netlink sockets, enters network namespaces and writes sysctls.
//!
//! [`Kernel::observe`] reads the actual state as a [`World`](shoal_plan::World), which `shoal-plan` compares with the
//! desired one. [`Kernel::apply_all`] applies the resulting ops. [`Kernel::changes`] reports which namespaces to
//! observe again. This crate decides nothing.
//!
//! Three facts about the kernel shape it:
//!
//! - A netlink socket belongs to the namespace in which it was opened, so each namespace has its own (`namespace`).
//! - Entering a namespace changes the thread, so it happens on threads that end right after (`netns`).
//! - The kernel answers while `send` still runs, so netlink is used synchronously, in batches, on blocking threads
//!   ([`netlink`]).

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod announce;
pub mod apply;
mod blocking;
mod capacity;
mod error;
mod firewall;
pub mod floating;
mod flows;
pub mod frame;
mod handle;
mod kernel;
mod link_socket;
mod modules;
mod monitor;
mod namespace;
mod namespaces;
pub mod netlink;
mod netns;
pub mod nft;
mod observe;
mod ours;
mod probe;
mod sysctl;
mod tables;
pub mod underlay;

pub use apply::OpError;
pub use error::Error;
pub use handle::NetNs;
pub use kernel::{Kernel, KernelConfig};
pub use modules::load_br_netfilter;
pub use monitor::Changes;
pub use netlink::{Refusal, conntrack::Connection};
pub use shoal_tunnel::PrivateKey;
pub use underlay::HostFacts;
