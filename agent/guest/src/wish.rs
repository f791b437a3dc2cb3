//! What a runtime asks for.

use std::net::{Ipv4Addr, Ipv6Addr};

use shoal_common::{LinkName, MacAddr, Name, port::PortSpec};

/// A request of another runtime to connect one link of one container to a Shoal network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wish {
    /// The name of one of Shoal's networks. Only the managers know whether it exists.
    pub network: String,
    /// The runtime's id of the container. The links of a container share it.
    pub container: String,
    /// The link in the container's network namespace, which does not exist yet.
    pub link: LinkName,
    /// A file that refers to the container's network namespace.
    pub netns: String,
    /// The name of the pod or container, then its aliases, without repeats.
    pub names: Vec<Name>,
    /// The requested address. `None` takes the next free one, if the network has this family.
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    pub mac: Option<MacAddr>,
    pub ports: Vec<PortSpec>,
    /// Whether another plugin creates the link, and only asks for its addresses.
    pub only_addresses: bool,
    /// A link of the same container that the runtime is adding at the same time, and that should come first.
    pub after: Option<LinkName>,
    /// Whether the runtime fails the container at any error, even one that asks it to try again.
    pub is_only_try: bool,
}
