//! The networking of this host: the reconciler, and what decides when it runs and what it observes.

mod debounce;
mod default_routes;
pub(crate) mod greetings;
pub(crate) mod ports;
pub(crate) mod progress;
pub(crate) mod reconcile;
pub(crate) mod scope;
pub(crate) mod tunnels;
