//! A subnet from which addresses are handed out.

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use crate::Invalid;

/// The address pool of a cluster whose founder has chosen none.
pub const DEFAULT_POOL: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8);

/// A complete subnet of a network: its base address, its gateway, and the range for automatic addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subnet {
    /// The subnet with its base address: `10.0.1.0/24`, never `10.0.1.7/24`.
    pub net: IpNet,
    /// The address of the bridge on every host of the network.
    pub gateway: IpAddr,
    /// Automatic addresses come from here only (`--ip-range`). `None`: the whole subnet.
    pub ip_range: Option<IpNet>,
    /// Named addresses that are never handed out (`--aux-address`).
    #[serde(default)]
    pub aux: BTreeMap<String, IpAddr>,
}

/// A subnet as the user asked for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SubnetSpec {
    pub net: IpNet,
    pub gateway: Option<IpAddr>,
    pub ip_range: Option<IpNet>,
    #[serde(default)]
    pub aux: BTreeMap<String, IpAddr>,
}

/// Checks the address pools of a cluster, and the prefix length of the subnets that are cut from them.
pub fn check_pools(pools: &[Ipv4Net], length: u8) -> Result<(), Invalid> {
    // A subnet with fewer than 5 usable addresses is of no use; see `SubnetSpec::settle`.
    if length > 29 {
        return Err(Invalid::new("subnet prefix length", length, "a prefix length of at most 29"));
    }
    if pools.is_empty() {
        return Err(Invalid::new("address pool", "", "at least one subnet"));
    }
    for pool in pools {
        if pool.prefix_len() > length || pool.prefix_len() == 0 || pool.trunc() != *pool {
            return Err(Invalid::new("address pool", pool, format!("a base address with a prefix of /1 to /{length}")));
        }
        let overlaps = |other: &&Ipv4Net| other.contains(&pool.network()) || pool.contains(&other.network());
        if pools.iter().filter(overlaps).count() > 1 {
            return Err(Invalid::new("address pool", pool, "pools that do not overlap"));
        }
    }
    Ok(())
}

impl SubnetSpec {
    /// Checks the addresses, and sets the gateway (the first address, if none was given).
    pub fn settle(&self) -> Result<Subnet, Invalid> {
        let net = self.net;
        if net.trunc() != net {
            return Err(Invalid::new("subnet", net, format!("the base address {}", net.trunc())));
        }
        let (longest, hint) = match net {
            // The subnet must hold the gateway and one more address.
            IpNet::V4(_) => (30, "a prefix of at most /30"),
            IpNet::V6(_) => (126, "a prefix of at most /126"),
        };
        if net.prefix_len() > longest || net.prefix_len() == 0 {
            return Err(Invalid::new("subnet", net, hint));
        }
        let link_local = match net {
            IpNet::V4(net) => net.addr().is_link_local(),
            IpNet::V6(net) => net.addr().is_unicast_link_local(),
        };
        if net.addr().is_multicast() || net.addr().is_loopback() || link_local {
            return Err(Invalid::new("subnet", net, "a unicast subnet, neither loopback nor link-local"));
        }
        // `hosts()` does not fit here: for IPv6 it begins at the subnet-router anycast address (RFC 4291 §2.6.1).
        let first = nth(net, 1).ok_or_else(|| Invalid::new("subnet", net, hint))?;
        let gateway = self.gateway.unwrap_or(first);
        let usable = |field: &str, ip: IpAddr| {
            if net.contains(&ip) && ip != net.network() && !(ip.is_ipv4() && ip == net.broadcast()) {
                Ok(())
            } else {
                Err(Invalid::new(field, ip, format!("a host address inside {net}")))
            }
        };
        usable("gateway", gateway)?;
        if let Some(range) = self.ip_range {
            if !net.contains(&range) {
                return Err(Invalid::new("ip-range", range, format!("a subnet inside {net}")));
            }
            if range.trunc() != range {
                return Err(Invalid::new("ip-range", range, format!("the base address {}", range.trunc())));
            }
        }
        let mut holders = BTreeMap::from([(gateway, "the gateway".to_owned())]);
        for (name, ip) in &self.aux {
            let wrong = |reason: String| Invalid::because("aux-address", format!("{name}={ip}"), reason);
            usable("aux-address", *ip).map_err(|e| wrong(e.reason))?;
            if let Some(holder) = holders.insert(*ip, format!("aux-address {name}")) {
                return Err(wrong(format!("{holder} has this address already")));
            }
        }
        Ok(Subnet { net, gateway, ip_range: self.ip_range, aux: self.aux.clone() })
    }
}

/// The `n`th address of a subnet, counted from its base; `None` beyond its end.
pub fn nth(net: IpNet, n: u128) -> Option<IpAddr> {
    let ip = match net {
        IpNet::V4(v4) => {
            let base = u32::from(v4.network());
            IpAddr::V4(base.checked_add(u32::try_from(n).ok()?)?.into())
        }
        IpNet::V6(v6) => IpAddr::V6(u128::from(v6.network()).checked_add(n)?.into()),
    };
    net.contains(&ip).then_some(ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_auxiliary_address_has_no_other_holder() {
        let with = |aux: &[(&str, &str)]| SubnetSpec {
            aux: aux.iter().map(|(name, ip)| ((*name).to_owned(), ip.parse().expect("ip"))).collect(),
            ..spec("10.0.1.0/24")
        };
        assert!(with(&[("nas", "10.0.1.9"), ("tv", "10.0.1.8")]).settle().is_ok());
        for (aux, holder) in [
            (&[("x", "10.0.1.1")][..], "the gateway has"),
            (&[("nas", "10.0.1.9"), ("x", "10.0.1.9")], "aux-address nas has"),
            (&[("x", "10.0.1.0")], "a host address"),
            (&[("x", "10.0.1.255")], "a host address"),
            (&[("x", "10.0.2.1")], "a host address"),
        ] {
            let refused = with(aux).settle().expect_err("refused");
            assert!(
                refused.field == "aux-address" && refused.value.starts_with("x=") && refused.reason.contains(holder),
                "{refused}"
            );
        }
    }

    fn spec(net: &str) -> SubnetSpec {
        SubnetSpec { net: net.parse().expect("a subnet"), gateway: None, ip_range: None, aux: BTreeMap::new() }
    }

    #[test]
    fn the_first_address_is_the_gateway_unless_said_otherwise() {
        assert_eq!(spec("10.0.1.0/24").settle().map(|s| s.gateway.to_string()), Ok("10.0.1.1".into()));
        assert_eq!(spec("fd00:9::/64").settle().map(|s| s.gateway.to_string()), Ok("fd00:9::1".into()));
    }

    #[test]
    fn a_range_with_host_bits_is_refused_with_its_base_address() {
        let ranged = SubnetSpec { ip_range: Some("192.168.1.5/30".parse().expect("net")), ..spec("192.168.1.0/24") };
        assert_eq!(ranged.settle().expect_err("refused").reason, "expected the base address 192.168.1.4/30");
    }

    #[test]
    fn addresses_outside_of_the_subnet_are_refused_with_their_field() {
        let cases: &[(SubnetSpec, &str)] = &[
            (spec("10.0.1.7/24"), "subnet"),
            (spec("10.0.1.0/31"), "subnet"),
            (spec("fd00:9::/127"), "subnet"),
            (spec("224.0.0.0/24"), "subnet"),
            (spec("169.254.0.0/24"), "subnet"),
            (spec("fe80::/64"), "subnet"),
            (SubnetSpec { gateway: Some("10.0.2.1".parse().expect("ip")), ..spec("10.0.1.0/24") }, "gateway"),
            (SubnetSpec { gateway: Some("10.0.1.255".parse().expect("ip")), ..spec("10.0.1.0/24") }, "gateway"),
            (SubnetSpec { gateway: Some("fd00::1".parse().expect("ip")), ..spec("10.0.1.0/24") }, "gateway"),
            (SubnetSpec { ip_range: Some("10.0.2.0/28".parse().expect("net")), ..spec("10.0.1.0/24") }, "ip-range"),
        ];
        for (spec, field) in cases {
            assert_eq!(spec.settle().expect_err("refused").field, *field, "{spec:?}");
        }
    }
}
