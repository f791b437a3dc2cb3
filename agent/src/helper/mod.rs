//! What the daemon needs for the processes that outlive it: the resolver and the proxy.

pub(crate) mod process;
pub(crate) mod wire;
