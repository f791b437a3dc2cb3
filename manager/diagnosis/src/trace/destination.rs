//! Parses the destination of a trace: `TO[:PORT][/udp]`.

use shoal_common::Invalid;
use std::{net::IpAddr, num::NonZeroU16, str::FromStr};

/// The limits of a domain name and of each of its labels (RFC 1035 §2.3.4).
const NAME_MAX_BYTES: usize = 253;
const LABEL_MAX_BYTES: usize = 63;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    pub target: Target,
    pub port: Option<u16>,
    pub is_udp: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Name(String),
    Address(IpAddr),
    Node(String),
}

impl FromStr for Destination {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let destination = parse(text).ok_or_else(|| {
            Invalid::new("to", text, "a name, an address or node:NAME, optionally followed by :PORT and /udp")
        })?;
        let kind = match destination.target {
            Target::Address(address) if address.is_multicast() => "a multicast group",
            Target::Address(address) if address.is_unspecified() => "the unspecified address",
            Target::Address(_) | Target::Name(_) | Target::Node(_) => return Ok(destination),
        };
        Err(Invalid::because("to", text, format!("it is {kind}, and a trace follows the path to one receiver")))
    }
}

fn parse(text: &str) -> Option<Destination> {
    let (rest, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let is_udp = [("tcp", false), ("udp", true)].into_iter().find(|(name, _)| *name == protocol)?.1;
    let node = rest.strip_prefix("node:").filter(|name| name.parse::<u16>().is_err());
    let rest = node.unwrap_or(rest);
    let address = |host: &str| host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().ok();
    let (host, port) = match rest.rsplit_once(':').filter(|_| address(rest).is_none()) {
        Some((host, port)) => (host, Some(port.parse::<NonZeroU16>().ok()?.get())),
        None => (rest, None),
    };
    let is_label = |label: &str| {
        (1..=LABEL_MAX_BYTES).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    let name = host.strip_suffix('.').unwrap_or(host);
    let target = match address(host) {
        _ if node.is_some() => Target::Node(host.to_owned()),
        Some(address) => Target::Address(address.to_canonical()),
        None if name.len() <= NAME_MAX_BYTES && name.split('.').all(is_label) => {
            Target::Name(name.to_ascii_lowercase())
        }
        None => return None,
    };
    Some(Destination { target, port, is_udp })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_read_and_nothing_else() {
        let v6 = || Target::Address("fd00::1".parse().unwrap());
        for (text, target, port, is_udp) in [
            ("API", Target::Name("api".into()), None, false),
            ("example.org.:53/udp", Target::Name("example.org".into()), Some(53), true),
            ("fd00::1", v6(), None, false),
            ("[fd00::1]:80/tcp", v6(), Some(80), false),
            ("node:w1:8080", Target::Node("w1".into()), Some(8080), false),
            ("node:3000", Target::Name("node".into()), Some(3000), false),
        ] {
            assert_eq!(text.parse(), Ok(Destination { target, port, is_udp }), "{text}");
        }
        for text in ["", "api:0", "api:http", "api/sctp", "http://api", "a b", "a..b", "0.0.0.0:80", "api:65536"] {
            assert!(text.parse::<Destination>().is_err(), "{text}");
        }
        for text in ["239.1.2.3:5000/udp", "ff02::1"] {
            assert!(text.parse::<Destination>().unwrap_err().reason.contains("a multicast group"), "{text}");
        }
    }
}
