//! Runs the program `restic`, 0.14 or newer. Shoal has no backup format of its own, so users can restore without it.
//!
//! - Secrets reach restic only through its environment or its standard input.
//! - Only success or failure counts, because the exit codes differ between versions.
//! - Whatever only reads takes no lock, so it works with keys that cannot write.
//! - A run ends if it makes no progress, if its future is dropped, or if this process dies (`process`).
//!
//! The crate `rustic_core` is not used because it takes no locks, so a user's own prune could destroy what it writes.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod output;
mod process;
mod repository;

pub use process::{Error, is_installed};
pub use repository::{Directory, Repository, Restic};
