//! What this host answers to its own users and to managers: about its containers, their processes and their logs.

pub(crate) mod containers;
pub(crate) mod listing;
pub(crate) mod logs;
pub(crate) mod probes;
