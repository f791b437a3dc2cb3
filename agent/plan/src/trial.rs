//! The trial of the data path port, before a cluster switches to its tunnels ([`shoal_common::tunnel::TunnelDuty::Trial`]).
//!
//! Plain overlays still hold that port, so the trial is a small overlay too. Its packets leave from random ports, and so they
//! pass no stateful firewall by chance.

use ipnet::Ipv4Net;
use shoal_common::{MacAddr, Mtu, Vni, Vtep};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use crate::{
    names,
    ns::Ns,
    world::{Fdb, Link, LinkKind, Namespace, Neighbour},
};

/// Nothing else is in the namespace, so this subnet hides nothing.
const SUBNET: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8);

/// A host's address in the trial: a multiplicative hash of its VTEP. It only has to differ from those of four other hosts.
pub fn address(vtep: Vtep) -> Ipv4Addr {
    let bits = match vtep {
        IpAddr::V4(ip) => u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    let [a, b, c, ..] = bits.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).to_be_bytes();
    Ipv4Addr::new(SUBNET.addr().octets()[0], a, b, c)
}

/// `local` is the address from which this host sends.
pub(crate) fn namespace(own: Vtep, local: IpAddr, port: u16, hosts: &BTreeSet<Vtep>) -> Namespace {
    let mac = |host: Vtep| MacAddr::of_v4(address(host));
    let mut link = Link::new(LinkKind::Vxlan { vni: Vni::TRIAL, local, port, through: Ns::Host }, Mtu::MIN);
    link.mac = Some(mac(own));
    link.addresses = [Ipv4Net::new_assert(address(own), SUBNET.prefix_len()).into()].into();
    link.fdb = hosts.iter().map(|host| Fdb { mac: mac(*host), dst: *host }).collect();
    link.neighbours = hosts.iter().map(|host| Neighbour { ip: address(*host).into(), mac: mac(*host) }).collect();
    Namespace {
        loopback_up: true,
        links: [(names::vxlan(), link.into())].into_iter().collect(),
        ..Namespace::default()
    }
}
