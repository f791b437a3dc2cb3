//! What `ipam reserve` asks for.

use serde::{Deserialize, Serialize};
use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

/// What a program asks for when it reserves addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseSpec {
    /// Chosen by the program, and unique on the network. A repeated request with the same key renews the lease.
    pub key: String,
    /// `None`: the next free address, if the network has this family.
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    pub life: Duration,
    /// Only renew an existing lease. If the old one has ended, somebody else may have its addresses by now.
    pub renew_only: bool,
}
