//! The addresses and the routing of the routing mesh ([`shoal_common::mesh`]).
//!
//! The ingress node translates a connection's destination to an address that holds its own node index and that of the serving
//! host, and leaves the source as it is. So the serving host knows from each tracked connection where its answers have to go,
//! and one client port can reach a task through two ingress nodes at once.

use ipnet::{IpNet, Ipv4Subnets};
use shoal_common::{LinkName, MacAddr, Vni, mesh::NodeIndex};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{ip::Ip, names};

/// The mesh uses 248.0.0.0/5, in the same reserved block as the sandboxes' uplinks. The rest of an address is the bit
/// [`ENCRYPTED`] and two node indexes.
const BLOCK: u32 = 0xf800_0000;
const BLOCK_BITS: u8 = 5;
/// An IPv6 address ends with the same 32 bits.
const BLOCK_V6: u128 = 0xfd73_686f_616c_0001_0000_0000_0000_0000;
const ENCRYPTED: u32 = 1 << (2 * NodeIndex::BITS);
/// The bits of a mesh address that identify its ingress node. That node's MAC address ends with the same bits.
pub const INGRESS_BITS: u32 = ENCRYPTED | (((1 << NodeIndex::BITS) - 1) << NodeIndex::BITS);
/// An index that no host has. A packet sent there goes to the ingress node that its source address names.
const GATEWAY: u32 = NodeIndex::MAX + 1;

/// The TCP port at which a serving host refuses connections through the mesh, to show that it is alive.
pub const PROBE_PORT: u16 = 1;

/// The host's link to the mesh.
pub fn link() -> LinkName {
    names::host_uplink(Vni::MESH)
}

fn net(ip: Ip, bits: u32, prefix: u8) -> IpNet {
    match ip {
        Ip::V4 => IpNet::new_assert(Ipv4Addr::from_bits(bits).into(), prefix),
        Ip::V6 => IpNet::new_assert(Ipv6Addr::from_bits(BLOCK_V6 | u128::from(bits)).into(), 96 + prefix),
    }
}

/// The addresses of the whole mesh, or of its encrypted half.
pub fn block(ip: Ip, only_encrypted: bool) -> IpNet {
    if only_encrypted { net(ip, BLOCK | ENCRYPTED, BLOCK_BITS + 1) } else { net(ip, BLOCK, BLOCK_BITS) }
}

/// The blocks with all addresses that a cluster can use. They end below 255.255.255.255, which the kernel looks up like any
/// other address when a program sends a broadcast.
pub(crate) fn used_blocks(ip: Ip) -> Vec<IpNet> {
    let last = BLOCK | ENCRYPTED | (NodeIndex::MAX << NodeIndex::BITS) | ((1 << NodeIndex::BITS) - 1);
    match ip {
        Ip::V4 => Ipv4Subnets::new(BLOCK.into(), last.into(), 0).map(IpNet::V4).collect(),
        Ip::V6 => vec![block(ip, false)],
    }
}

/// Whether this is an address inside the mesh.
pub fn contains(address: IpAddr) -> bool {
    block(Ip::of(address), false).contains(&address)
}

/// A host's end of the unencrypted half of the mesh, or of the encrypted half.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Side {
    pub index: NodeIndex,
    pub encrypted: bool,
}

impl Side {
    fn bits(self) -> u32 {
        (u32::from(self.encrypted) * ENCRYPTED) | (u32::from(self.index) << NodeIndex::BITS)
    }

    fn at(self, ip: Ip, index: u32) -> IpNet {
        net(ip, BLOCK | self.bits() | index, 32 - NodeIndex::BITS as u8)
    }

    /// Where this ingress node reaches a serving host.
    pub fn to(self, ip: Ip, server: NodeIndex) -> IpAddr {
        self.at(ip, server.into()).addr()
    }

    /// The ingress node's own address. Its subnet has all serving hosts.
    pub(crate) fn own(self, ip: Ip) -> IpNet {
        self.at(ip, self.index.into())
    }

    pub(crate) fn gateway(self, ip: Ip) -> IpAddr {
        self.at(ip, GATEWAY).addr()
    }

    pub(crate) fn mac(self) -> MacAddr {
        mac(self.bits())
    }
}

pub(crate) fn gateway_mac() -> MacAddr {
    mac(GATEWAY << NodeIndex::BITS)
}

fn mac(bits: u32) -> MacAddr {
    let mut bytes = [0x02, 0x53, 0, 0, 0, 0];
    bytes[2..].copy_from_slice(&bits.to_be_bytes());
    MacAddr(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_the_mac_address_of_its_ingress_node() {
        let indexes = [1, 2, 4096, NodeIndex::MAX].map(|n| NodeIndex::try_from(n).unwrap());
        for (index, encrypted) in indexes.into_iter().flat_map(|index| [(index, false), (index, true)]) {
            let side = Side { index, encrypted };
            for server in indexes {
                let IpAddr::V4(to) = side.to(Ip::V4, server) else { panic!("IPv6") };
                assert_eq!(mac(to.to_bits() & INGRESS_BITS), side.mac());
                assert_eq!(block(Ip::V4, true).contains(&IpAddr::V4(to)), encrypted);
                assert!(side.own(Ip::V6).contains(&side.to(Ip::V6, server)) && contains(side.to(Ip::V6, server)));
            }
            assert!(side.mac() != gateway_mac());
            assert!(used_blocks(Ip::V4).iter().any(|block| block.contains(&side.own(Ip::V4))));
        }
        assert!(used_blocks(Ip::V4).iter().all(|block| !block.contains(&IpAddr::V4(Ipv4Addr::BROADCAST))));
    }
}
