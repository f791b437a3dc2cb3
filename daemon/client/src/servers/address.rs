//! Chooses the address that the first host of a new cluster advertises. Each other host then advertises the address from
//! which it reaches that one.

use std::{collections::BTreeSet, net::IpAddr};

use super::server::Facts;

/// The first server's address in a private subnet that all servers share, or else the one that ssh has reached. `None`
/// leaves the choice to its daemon.
pub(super) fn of_first(all: &[&Facts]) -> Option<IpAddr> {
    let first = all.first().filter(|first| !first.advertises)?;
    let shared = first.addresses.iter().filter(|(_, net)| {
        let inside =
            all.iter().filter_map(|it| it.addresses.iter().map(|(_, it)| it.addr()).find(|ip| net.contains(ip)));
        // Each virtual machine behind its own NAT may have the same address.
        !is_public(net.addr()) && BTreeSet::from_iter(inside).len() == all.len()
    });
    // Some clouds give the public link a private address that leads nowhere.
    let faces_the_internet =
        |link: &String| first.addresses.iter().any(|(other, net)| other == link && is_public(net.addr()));
    let best = shared
        .min_by_key(|(link, net)| (faces_the_internet(link), Some(net.addr()) != first.reached, net.addr().is_ipv6()));
    best.map(|(_, net)| net.addr()).or(first.reached.filter(|ip| !ip.is_loopback()))
}

pub fn is_public(address: IpAddr) -> bool {
    match address {
        // 100.64.0.0/10 is for carriers (RFC 6598), and VPNs such as Tailscale use it.
        IpAddr::V4(v4) => !(v4.is_private() || v4.is_loopback() || v4.is_link_local() || v4.to_bits() >> 22 == 0x191),
        IpAddr::V6(v6) => !(v6.is_unique_local() || v6.is_loopback() || v6.is_unicast_link_local()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_subnet_of_all_servers_is_preferred() {
        let chosen = |hosts: &[&str]| {
            let facts = |text: &&str| {
                let addresses = text.split(' ').filter_map(|it| it.split_once('='));
                let addresses = Vec::from_iter(
                    addresses.map(|(link, net)| (link.to_owned(), net.parse::<ipnet::IpNet>().unwrap())),
                );
                Facts { reached: Some(addresses[0].1.addr()), addresses, ..Facts::default() }
            };
            let all = Vec::from_iter(hosts.iter().map(facts));
            of_first(&Vec::from_iter(&all)).unwrap().to_string()
        };
        let cloud =
            ["a=203.0.113.1/24 a=10.19.0.5/16 b=10.114.0.2/20", "a=203.0.113.2/24 a=10.19.0.6/16 b=10.114.0.3/20"];
        assert_eq!(chosen(&cloud), "10.114.0.2");
        assert_eq!(chosen(&[cloud[0], "a=198.51.100.1/24 b=10.1.0.2/20"]), "203.0.113.1");
        assert_eq!(chosen(&["a=10.0.2.15/24 b=192.168.56.1/24", "a=10.0.2.15/24 b=192.168.56.2/24"]), "192.168.56.1");
        assert_eq!(chosen(&["a=10.0.1.5/24", "a=10.0.2.5/24"]), "10.0.1.5");
    }
}
