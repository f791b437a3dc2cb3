//! The addresses that a runtime asks for.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use shoal_common::Invalid;

/// The requested addresses. A container's link on a Shoal network has at most one of each family.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) v4: Option<Ipv4Addr>,
    pub(crate) v6: Option<Ipv6Addr>,
}

impl Addresses {
    /// Reads `ADDRESS[/LENGTH]`. The length is ignored, because the network has its own.
    pub(crate) fn read<'a>(field: &str, texts: impl IntoIterator<Item = &'a str>) -> Result<Self, Invalid> {
        let mut addresses = Self::default();
        for text in texts.into_iter().map(str::trim).filter(|text| !text.is_empty()) {
            let ip = text.parse().or_else(|_| text.parse::<IpNet>().map(|net| net.addr()));
            let is_second = match ip.map_err(|_| Invalid::new(field, text, "an IP address such as 10.0.1.7"))? {
                IpAddr::V4(ip) => addresses.v4.replace(ip).is_some_and(|other| other != ip),
                IpAddr::V6(ip) => addresses.v6.replace(ip).is_some_and(|other| other != ip),
            };
            if is_second {
                return Err(Invalid::new(field, text, "at most one IPv4 and one IPv6 address"));
            }
        }
        Ok(addresses)
    }

    /// These addresses, with any missing family taken from `others`.
    pub(crate) fn or(self, others: Self) -> Self {
        Self { v4: self.v4.or(others.v4), v6: self.v6.or(others.v6) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_has_one_address_of_each_family() {
        let read = |texts: &[&str]| Addresses::read("ips", texts.iter().copied());
        let (v4, v6) = (Some([10, 0, 1, 7].into()), Some("fd00::7".parse().unwrap()));
        assert_eq!(read(&[]), Ok(Addresses::default()));
        assert_eq!(read(&["10.0.1.7/24", "", " fd00::7", "10.0.1.7"]), Ok(Addresses { v4, v6 }));
        for bad in [&["10.0.1.7", "10.0.1.8"][..], &["fd00::7", "fd00::8"], &["10.0.1"], &["10.0.1.7/33"]] {
            let error = read(bad).unwrap_err();
            assert!(error.field == "ips" && error.value == bad[bad.len() - 1], "{error}");
        }
    }

    #[test]
    fn the_first_source_of_a_family_counts() {
        let read = |text| Addresses::read("ips", [text]).unwrap();
        assert_eq!(read("10.0.1.7").or(read("10.0.1.8")), read("10.0.1.7"));
        let both = read("10.0.1.7").or(read("fd00::7"));
        assert!(both.v4.is_some() && both.v6.is_some());
    }
}
