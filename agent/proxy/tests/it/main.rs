//! Tests a proxy on the loopback link.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

mod balancers;
mod fixture;
mod forwarding;
mod guards;
mod neighbours;
mod options;
