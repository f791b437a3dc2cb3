//! WireGuard in user space, for hosts whose kernel has none: one process per link.
//!
//! The protocol itself is `boringtun`'s. This crate moves packets between a TUN link, the protocol and a UDP socket, and
//! lets the daemon configure and observe that.
//!
//! - [`start()`] starts the process (`PROGRAM tunnel …`, [`main()`]). It creates the link in its own network namespace,
//!   from where the daemon moves the link to another one. The UDP socket stays.
//! - [`observe`] and [`set`] talk to the process over a socket in the host's private directory.
//!
//! The process outlives the daemon, and ends when its link is deleted. If the process ends, the kernel deletes its link.
//! So a link that exists works. The process gets its private key on its standard input.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod batch;
mod carry;
mod key;
mod offload;
mod peers;
mod process;
mod start;
mod tun;
mod udp;
mod wire;

pub use key::PrivateKey;
pub use process::main;
pub use start::start;
pub use tun::is_available;
pub use wire::{LinkState, observe, program_id, set};

/// The internal command that runs this crate's process.
pub const VERB: &str = "tunnel";

/// Seconds between the keepalives of a peer that is not quiet.
pub const KEEPALIVE_SECONDS: u16 = 25;

/// How long a session stays valid after a handshake (`REJECT_AFTER_TIME` of the protocol).
pub const SESSION_SECONDS: u64 = 180;
