//! Waits until a service has converged, or cannot converge.
//!
//! [`Watch`](shoal_client::convergence::Watch) decides from the managers' messages and the time, without I/O; [`show`] draws; [`follow`] connects the
//! two. [`pull`] shows the progress of an image instead.

pub(crate) mod follow;
pub(crate) mod pull;
mod show;
