//! What the daemon needs for the processes that outlive it: the resolver, the proxy, the failover agent and Docker's plugin.

mod launch;
pub(crate) mod process;
pub(crate) mod wire;

pub use launch::{Restarts, command};
