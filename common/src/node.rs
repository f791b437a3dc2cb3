//! Hosts of the cluster.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use crate::{
    Invalid, Level, Mtu, NodeId, Platform,
    condition::{Condition, Effect},
    service::{Amount, generic::Offer},
    tunnel::{HostTunnel, PublicKey, Turn},
};
use ipnet::IpNet;

/// What a node's certificate lets it do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    Worker,
    Manager,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Role::Worker => "worker",
            Role::Manager => "manager",
        })
    }
}

impl FromStr for Role {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "worker" => Ok(Role::Worker),
            "manager" => Ok(Role::Manager),
            _ => Err(Invalid::new("role", s, "worker or manager")),
        }
    }
}

/// Whether the scheduler may use a node.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum_macros::Display,
)]
#[strum(serialize_all = "lowercase")]
pub enum Availability {
    #[default]
    Active,
    /// The node keeps its tasks, and gets no new ones.
    Pause,
    /// The node gets no new tasks, and its tasks move to other nodes.
    Drain,
}

impl FromStr for Availability {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "active" => Ok(Self::Active),
            "pause" => Ok(Self::Pause),
            "drain" => Ok(Self::Drain),
            _ => Err(Invalid::new("availability", s, "active, pause or drain")),
        }
    }
}

/// Whether a node sends heartbeats. The leader decides this by its own clock, and then logs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Liveness {
    /// The node has registered, but has sent no heartbeat yet.
    Unknown,
    Ready,
    Down,
}

/// How a host describes itself, when it joins and whenever its agent connects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeDescription {
    pub hostname: String,
    /// Where other hosts reach this host's daemon (TCP, mutual TLS).
    pub control_addr: SocketAddr,
    /// This host's VXLAN tunnel end point.
    pub vtep: IpAddr,
    /// The MTU of the link with the address `vtep`.
    pub underlay_mtu: Mtu,
    /// Subnets on this host's own links: a network must not overlap them.
    pub underlay: Vec<IpNet>,
    pub capacity: Amount,
    /// The operating system, such as `linux`.
    pub os: String,
    /// The architecture as `uname -m` prints it, such as `x86_64`.
    pub arch: String,
    /// The version of Shoal on the host.
    pub version: String,
    /// The feature level that the host's version understands.
    #[serde(default)]
    pub level: Level,
    /// Where other hosts reach this one, on the link with the address `vtep`: at most one address of each family.
    #[serde(default)]
    pub addresses: Vec<IpAddr>,
    /// `None`: the host has opted out of a default bridge.
    #[serde(default)]
    pub default_bridge: Option<DefaultBridge>,
    /// `None` below level 9, and if the host has neither the kernel's WireGuard nor `/dev/net/tun`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<HostTunnel>,
    /// The public keys of the host's links of each [`Turn`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<Turn, PublicKey>,
    /// The generic resources of the host, such as GPUs. Tasks cannot share them.
    #[serde(default, skip_serializing_if = "Offer::is_empty")]
    pub generic: Offer,
    /// Other subnets that this host has routes to. Networks avoid them, unless their users name a subnet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<IpNet>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// Whether the host can join the routing mesh ([`crate::mesh`]), which preserves the addresses of clients. Some
    /// kernels do not allow that in a user namespace.
    #[serde(rename = "relays", default, skip_serializing_if = "std::ops::Not::not")]
    pub supports_mesh: bool,
    /// The addresses of all the host's links, up to [`NodeDescription::MAX_LOCAL`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub own: Vec<IpAddr>,
    /// The floating addresses that the host has now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub floating: Vec<IpAddr>,
    /// A random number that changes when the host boots, and stays when only its daemon restarts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<u64>,
    /// The subnets in `underlay` whose links have no carrier.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unplugged: Vec<IpNet>,
    /// The hosts from which no overlay packet comes back, up to [`NodeDescription::MAX_UNREACHED`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unreached: BTreeSet<NodeId>,
    /// Those of `unreached` to which only the probes of one transport fail.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreached_only: BTreeMap<NodeId, Transport>,
}

/// How the packets of an overlay or of the routing mesh cross the hosts' network. A cluster that has no transport yet uses
/// both, at different UDP ports, so a firewall may break one alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Transport {
    Vxlan,
    WireGuard,
}

impl Transport {
    pub fn of(is_encrypted: bool) -> Self {
        if is_encrypted { Self::WireGuard } else { Self::Vxlan }
    }
}

impl NodeDescription {
    pub const MAX_LOCAL: usize = 64;
    pub const MAX_UNREACHED: usize = 24;

    /// The description as a cluster of this level can log it.
    #[must_use]
    pub fn at_level(self, level: Level) -> Self {
        Self { tunnel: self.tunnel.filter(|_| level >= Level::V0_5), ..self }
    }

    pub fn is_behind_nat(&self) -> bool {
        self.tunnel.is_some_and(|tunnel| tunnel.peer.is_behind_nat)
    }

    /// Whether the host can run an image that exists for these platforms. An empty list means that they are unknown, so
    /// the host may try.
    pub fn runs_any(&self, platforms: &[Platform]) -> bool {
        let runs = |host: Platform| platforms.iter().any(|image| host.runs(image));
        platforms.is_empty() || Platform::new(&self.os, &self.arch, "").is_ok_and(runs)
    }

    /// The condition that keeps the host from applying its assignment, if any.
    pub fn stall(&self) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.code() == Condition::STALLED)
    }

    /// Whether the host has announced its shutdown. It starts no task before its next boot.
    pub fn shuts_down(&self) -> bool {
        self.conditions.iter().any(|condition| condition.is(crate::finding::Code::ShuttingDown))
    }

    /// Whether a condition makes new tasks likely to fail.
    pub fn is_avoided(&self) -> bool {
        self.conditions.iter().any(|condition| condition.effect() == Effect::Avoid)
    }

    /// Whether the host has found a firewall rule by which no other host can pass a client on to its tasks.
    pub fn refuses_mesh(&self) -> bool {
        self.conditions.iter().any(|it| it.is(crate::finding::Code::FirewallBlocks) && it.effect() == Effect::Avoid)
    }
}

/// How a host wants its default bridge (`--bip`, `--fixed-cidr`, `--ipv6`, `--fixed-cidr-v6`, `--mtu` of its daemon).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DefaultBridge {
    /// The bridge's own address and prefix length; `None`: the first subnet that is free on the host.
    pub bip: Option<IpNet>,
    pub fixed_cidr: Option<IpNet>,
    pub ipv6: bool,
    /// The IPv6 subnet; `None`: one from the cluster's ULA pool.
    pub fixed_cidr_v6: Option<IpNet>,
    pub mtu: Option<Mtu>,
}

const HOSTNAME_BYTES: usize = 253;
const LABEL_BYTES: usize = 63;

/// Checks a hostname: labels of letters, digits, hyphens (RFC 1123) and underscores (which real hosts have), separated
/// by dots. It is printed, compared with constraints, and resolved.
pub fn hostname(text: &str) -> Result<String, Invalid> {
    let label = |l: &str| {
        let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        (1..=LABEL_BYTES).contains(&l.len()) && l.chars().all(inner) && !l.starts_with('-') && !l.ends_with('-')
    };
    if text.len() <= HOSTNAME_BYTES && text.split('.').all(label) {
        return Ok(text.to_owned());
    }
    let expected =
        "a host name: at most 253 letters, digits, hyphens, underscores and dots, with 1 to 63 between the dots";
    Err(Invalid::new("hostname", crate::text::cut(text.to_owned(), 100), expected))
}

/// The nearest name that [`hostname`] accepts, for a host whose own name is invalid. `None`: nothing of it can be used.
pub fn fit_hostname(text: &str) -> Option<String> {
    let fit = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.') { c } else { '-' };
    let fitted: String = text.chars().map(fit).collect();
    let labels = fitted.split('.').map(|l| l[..l.len().min(LABEL_BYTES)].trim_matches('-')).filter(|l| !l.is_empty());
    let name = labels.collect::<Vec<_>>().join(".");
    let name = name[..name.len().min(HOSTNAME_BYTES)].trim_end_matches(['.', '-']);
    hostname(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_is_a_name_and_every_host_gets_one() {
        for name in ["m1", "my_host", "a.b-c.example", "10", &"x".repeat(63)] {
            assert_eq!(hostname(name).as_deref(), Ok(name));
            assert_eq!(fit_hostname(name).as_deref(), Some(name));
        }
        for (name, fitted) in [
            ("", None),
            ("---", None),
            ("a b", Some("a-b")),
            ("-a-.b", Some("a.b")),
            ("a..b.", Some("a.b")),
            ("bad\u{1b}[2Jname", Some("bad--2Jname")),
            ("häuschen", Some("h-uschen")),
        ] {
            assert!(hostname(name).is_err(), "{name:?}");
            assert_eq!(fit_hostname(name).as_deref(), fitted, "{name:?}");
        }
        let long = "x".repeat(300);
        assert_eq!(fit_hostname(&long).map(|n| n.len()), Some(63));
        let many = ["abcdefghi"; 60].join(".");
        assert!(hostname(&many).is_err() && fit_hostname(&many).is_some_and(|n| n.len() <= 253));
    }
}
