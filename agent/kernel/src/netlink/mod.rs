//! Netlink sockets. Each carries one exchange at a time, in the network namespace where it was opened.

pub(crate) mod attr;
pub(crate) mod conntrack;
pub(crate) mod drops;
pub(crate) mod nftables;
pub(crate) mod reentry;
pub(crate) mod request;
pub(crate) mod route;
pub(crate) mod routing;
pub(crate) mod ruleset;
pub(crate) mod socket;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod wireguard;

pub use socket::Refusal;
pub(crate) use socket::Socket;
