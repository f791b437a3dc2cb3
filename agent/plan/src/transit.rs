//! The addresses between a sandbox and its host.

use ipnet::IpNet;
use shoal_common::{
    MacAddr, Vni,
    network::{TRANSIT_POOLS, TRANSIT4, TRANSIT6},
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

/// The sources with which the connections of a host's own programs and of routes enter a sandbox, where they get the gateway's
/// address. The host's end of the uplink cannot serve, because other networks' containers come from there too. They are far from
/// the subnets that users choose in these blocks, and the host forwards no packet from them to a sandbox.
pub(crate) const OWN_PROGRAMS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(247, 255, 255, 253)), IpAddr::V6(Ipv6Addr::from_bits(TRANSIT6.to_bits() + 1))];

/// The pair of addresses between a sandbox and its host. They never leave the host, so they come from blocks that no
/// other network uses: 240.0.0.0/4 (RFC 1112 §4, reserved; Linux routes it), and a ULA prefix of our own. They are
/// unique for each network because the VNI is.
pub(crate) struct Transit {
    pub(crate) host4: Ipv4Addr,
    pub(crate) sandbox4: Ipv4Addr,
    pub(crate) host6: Ipv6Addr,
    pub(crate) sandbox6: Ipv6Addr,
}

impl Transit {
    pub(crate) fn of(vni: Vni) -> Self {
        let offset = vni.get() * 2;
        let v4 = TRANSIT4.to_bits() | offset;
        let v6 = TRANSIT6.to_bits() | u128::from(offset);
        Self { host4: v4.into(), sandbox4: (v4 + 1).into(), host6: v6.into(), sandbox6: (v6 + 1).into() }
    }

    /// The address blocks that contain all such pairs.
    pub(crate) fn pools() -> [IpNet; 2] {
        TRANSIT_POOLS
    }

    /// The smallest blocks that contain the pairs of all VNIs.
    pub(crate) fn used_blocks() -> [IpNet; 2] {
        /// Those of a VNI, and one for the end of the pair.
        const BITS: u8 = 25;
        [IpNet::new_assert(TRANSIT4.into(), 32 - BITS), IpNet::new_assert(TRANSIT6.into(), 128 - BITS)]
    }

    fn both(v4: Ipv4Addr, v6: Ipv6Addr) -> BTreeSet<IpNet> {
        let nets = [IpNet::new(v4.into(), 31), IpNet::new(v6.into(), 127)];
        nets.into_iter().filter_map(Result::ok).collect()
    }

    /// A fixed MAC address. udev would replace one that the kernel has chosen, shortly after the link appears
    /// (`MACAddressPolicy`).
    pub(crate) fn host_mac(&self) -> MacAddr {
        MacAddr::of_v4(self.host4)
    }

    pub(crate) fn host_addresses(&self) -> BTreeSet<IpNet> {
        Self::both(self.host4, self.host6)
    }

    pub(crate) fn sandbox_addresses(&self) -> BTreeSet<IpNet> {
        Self::both(self.sandbox4, self.sandbox6)
    }
}
