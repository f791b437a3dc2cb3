//! A trace follows real packets from a source to a destination, and names the first hop that they did not pass.
//!
//! 1. [`name`] compares what the source's resolver has answered with what the state expects.
//! 2. [`Route::to`] predicts from the state which hosts and backends the packets should reach.
//! 3. The manager has these hosts send and capture the packets. The result is the [`Evidence`].
//! 4. [`judge()`] compares the evidence with the hops of the route, and returns a [`Verdict`].
//!
//! The trace of a [`url`] follows requests through the hosts' proxies instead.

mod destination;
mod end;
mod evidence;
mod hops;
mod judge;
mod link_local;
pub mod name;
mod policy;
mod route;
pub mod url;
mod verdict;
mod wireguard;

pub use destination::{Destination, Target};
pub use end::End;
pub use evidence::Evidence;
pub use judge::judge;
pub use route::{Route, through_host_access, through_own_host};
pub use verdict::Verdict;
pub use wireguard::HANDSHAKE_CAPTURE;
