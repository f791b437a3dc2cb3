//! Network policy: which services may connect to each other on an overlay. Rules can only allow, never deny.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, net::IpAddr, str::FromStr};

use crate::{Invalid, Name, port::ExposedPort};

/// What an overlay does with the rules of its services.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum PolicyMode {
    #[default]
    Open,
    /// All connections are allowed, and hosts report the ones that they see, so that users can derive rules.
    Learn,
    /// Packets that no rule allows are dropped.
    Enforce,
}

impl PolicyMode {
    pub fn is_open(&self) -> bool {
        *self == Self::Open
    }
}

impl FromStr for PolicyMode {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "open" => Ok(Self::Open),
            "learn" => Ok(Self::Learn),
            "enforce" => Ok(Self::Enforce),
            _ => Err(Invalid::new("policy", s, "open, learn or enforce")),
        }
    }
}

/// The rules of one service, for all its networks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Allowed {
    pub from: BTreeSet<AllowFrom>,
    pub to: BTreeSet<AllowTo>,
}

impl Allowed {
    /// How many rules of each kind a service may have.
    pub const MAX: usize = 2048;

    pub fn is_empty(&self) -> bool {
        self.from.is_empty() && self.to.is_empty()
    }

    /// Whether a rule allows `client` to reach `port`, which is `None` for a packet without ports.
    pub fn admits(&self, client: &Name, port: Option<ExposedPort>) -> bool {
        self.from.iter().any(|rule| rule.service == *client && [None, port].contains(&rule.port))
    }

    pub fn reaches(&self, outside: IpAddr, port: Option<ExposedPort>) -> bool {
        self.to.iter().any(|rule| rule.net.contains(&outside) && [None, port].contains(&rule.port))
    }
}

/// An inbound rule, `SERVICE[:PORT[/PROTOCOL]]`. Without a port, it allows all packets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AllowFrom {
    pub service: Name,
    pub port: Option<ExposedPort>,
}

/// An outbound rule for destinations outside the network, `CIDR[:PORT[/PROTOCOL]]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AllowTo {
    pub net: IpNet,
    pub port: Option<ExposedPort>,
}

impl FromStr for AllowFrom {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let (service, port) = s.split_once(':').map_or((s, None), |(service, port)| (service, Some(port)));
        let parsed = || Ok::<_, Invalid>(Self { service: service.parse()?, port: port.map(str::parse).transpose()? });
        parsed().map_err(|_| Invalid::new("allow-from", s, "SERVICE[:PORT[/tcp|udp|sctp]], such as web:5432"))
    }
}

impl FromStr for AllowTo {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let net = |text: &str| text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
        let bare = |text: &str| net(text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text));
        let with_port = || s.rsplit_once(':').and_then(|(net, port)| Some((bare(net)?, Some(port.parse().ok()?))));
        let expected = "CIDR[:PORT[/tcp|udp|sctp]], such as 203.0.113.0/24:443 or [2001:db8::1]:443";
        match bare(s).map(|net| (net, None)).or_else(with_port) {
            Some((net, port)) if net == net.trunc() => Ok(Self { net, port }),
            Some((net, _)) => Err(Invalid::new("allow-to", s, format!("{} or {}", net.trunc(), net.addr()))),
            None => Err(Invalid::new("allow-to", s, expected)),
        }
    }
}

fn with_port(f: &mut fmt::Formatter<'_>, peer: &dyn fmt::Display, port: Option<ExposedPort>) -> fmt::Result {
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    write!(f, "{peer}{}", port.strip_suffix("/tcp").unwrap_or(&port))
}

impl fmt::Display for AllowFrom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        with_port(f, &self.service, self.port)
    }
}

impl fmt::Display for AllowTo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        with_port(f, &self.net, self.port)
    }
}

/// A connection that a host has observed, given as the rule that would allow it and the service that needs that rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObservedFlow {
    pub service: Name,
    pub rule: Rule,
}

impl ObservedFlow {
    /// How many observed connections one network remembers.
    pub const MAX: usize = 4096;
    /// How many connections to the outside are remembered per service. Without this limit, a crawler would fill the list.
    pub const MAX_OUTSIDE: usize = 64;
    /// How many observed connections a host sends in one report.
    pub const MAX_PER_REPORT: usize = 256;
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rule {
    From(AllowFrom),
    To(AllowTo),
}

impl Rule {
    /// Whether `allowed` already permits this rule, which must name a single peer.
    pub fn is_covered_by(&self, allowed: &Allowed) -> bool {
        match self {
            Rule::From(rule) => allowed.admits(&rule.service, rule.port),
            Rule::To(rule) => allowed.reaches(rule.net.addr(), rule.port),
        }
    }
}

/// Prints the flow as flags of `service update`.
impl fmt::Display for ObservedFlow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.rule {
            Rule::From(rule) => write!(f, "--allow-from {rule} {}", self.service),
            Rule::To(rule) => write!(f, "--allow-to {rule} {}", self.service),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_reads_back_what_it_prints() {
        for (given, printed) in [("web", "web"), ("web:80/tcp", "web:80"), ("shop_web:53/udp", "shop_web:53/udp")] {
            assert_eq!(given.parse::<AllowFrom>().unwrap().to_string(), printed);
        }
        for (given, printed) in [
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("192.0.2.7:443", "192.0.2.7/32:443"),
            ("203.0.113.0/24:53/udp", "203.0.113.0/24:53/udp"),
            ("2001:db8::/32:443", "2001:db8::/32:443"),
            ("[2001:db8::1]:443", "2001:db8::1/128:443"),
            ("2001:db8::1:443", "2001:db8::1:443/128"),
        ] {
            let rule: AllowTo = given.parse().unwrap();
            assert_eq!((rule.to_string().as_str(), printed.parse()), (printed, Ok(rule)));
        }
    }

    #[test]
    fn a_doubtful_rule_is_refused() {
        for text in ["", ":80", "web:", "web:0", "web:http", "web:80/icmp", "10.0.0.0/8"] {
            assert!(text.parse::<AllowFrom>().is_err(), "{text}");
        }
        for text in ["", "example.com:443", "192.0.2.7/24", "192.0.2.0/33", "192.0.2.7:", "[::1"] {
            assert!(text.parse::<AllowTo>().is_err(), "{text}");
        }
    }
}
