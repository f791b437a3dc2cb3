//! Holds back the packets of containers while the host's nftables table is missing, as after `flush ruleset`.
//!
//! Without that table, the answers of the routing mesh have no mark, and would take the default route in clear. So the table
//! marks the containers' packets, and routing rules drop those without a mark. No table could do that: a flush deletes it,
//! unless a process owns it, and the kernel refuses a saved rule set that names an owned table.
//!
//! IPv4 cannot drop by the input link, because the reverse path check of a client's packet looks like an answer without a
//! mark. So the containers' addresses are hidden instead, and the reverse path check of our own links drops their packets.

use ipnet::IpNet;
use shoal_common::LinkName;

use super::{Lookups, Routing};

/// The sysctls below `net/ipv4/conf/LINK` that turn the check on, in its loose form, and let it see the mark.
pub(crate) const SYSCTLS: [(&str, &str); 2] = [("rp_filter", "2"), ("src_valid_mark", "1")];

/// The rules for a block of IPv4 addresses. They take this priority and the next.
pub(crate) fn of_block(block: IpNet, priority: u32) -> [Routing; 3] {
    let confining = |lookups| Routing::Confining(block, lookups, priority);
    [confining(Lookups::Local), confining(Lookups::Marked), Routing::Hiding(block, priority + 1)]
}

/// The rule for the IPv6 packets of a link. It takes the priority after this one.
pub(crate) fn of_link(link: LinkName, priority: u32) -> Routing {
    Routing::Holding(link, priority + 1)
}
