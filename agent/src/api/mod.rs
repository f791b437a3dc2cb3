//! This host's API for its own users and for managers: its containers, their processes and their logs.

pub(crate) mod containers;
pub(crate) mod listing;
pub(crate) mod logs;
pub(crate) mod peers;
pub(crate) mod probes;
