//! How a host becomes a manager, stays one, and stops being one.

pub mod backup;
pub mod bootstrap;
pub(crate) mod demotion;
pub mod epoch;
pub(crate) mod identify;
pub mod lock;
pub(crate) mod quorum;
