//! The ports of services and containers: inside their networks, and on hosts.

use serde::{Deserialize, Serialize};
use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    str::FromStr,
};

use crate::{Invalid, Name};

/// A port that a service offers inside its networks. For ports of hosts, see [`Publish`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamedPort {
    pub name: Name,
    pub port: u16,
    pub protocol: Protocol,
}

#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum_macros::Display,
)]
#[strum(serialize_all = "lowercase")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

impl FromStr for Protocol {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s.to_ascii_lowercase().as_str() {
            "tcp" => Ok(Self::Tcp),
            "udp" => Ok(Self::Udp),
            "sctp" => Ok(Self::Sctp),
            _ => Err(Invalid::new("protocol", s, "tcp, udp or sctp")),
        }
    }
}

/// `--publish`: a host port that leads to the service's tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Publish {
    /// The port on the hosts. `None`: the managers choose a free one.
    pub published: Option<u16>,
    /// The port on the tasks.
    pub target: u16,
    pub protocol: Protocol,
    pub mode: PublishMode,
    /// The host address to which the port is bound. `None`: all addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<IpAddr>,
}

impl Publish {
    /// Ingress ports are chosen from this range if the user gives none. Docker uses the same range.
    pub const FREE: std::ops::RangeInclusive<u16> = 30_000..=32_767;
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum PublishMode {
    /// Every host publishes the port, wherever the tasks run.
    #[default]
    Ingress,
    /// Each task's own host publishes the port, and it leads to that task.
    Host,
}

impl FromStr for PublishMode {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "ingress" => Ok(Self::Ingress),
            "host" => Ok(Self::Host),
            _ => Err(Invalid::new("mode", s, "ingress or host")),
        }
    }
}

/// A port that every host of the cluster publishes, and the port on the tasks to which it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IngressPort {
    pub port: u16,
    pub target: u16,
    pub protocol: Protocol,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<Binding>,
}

/// At which addresses of its host a port is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BoundTo {
    Everything,
    /// `0.0.0.0` or `::`.
    Family,
    Loopback,
    Address,
}

impl BoundTo {
    pub const ALL: [Self; 4] = [Self::Everything, Self::Family, Self::Loopback, Self::Address];

    pub fn of(host_ip: Option<IpAddr>) -> Self {
        match host_ip {
            None => Self::Everything,
            Some(ip) if ip.is_unspecified() => Self::Family,
            Some(ip) if ip.is_loopback() => Self::Loopback,
            Some(_) => Self::Address,
        }
    }
}

/// Binds an ingress port to one address of each host, or with `0.0.0.0` or `::` to all of one family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Binding {
    pub host_ip: IpAddr,
    /// The port to which a host without a task forwards connections, because it cannot reach `host_ip` on another host.
    /// The port exists only inside the routing mesh ([`crate::mesh`]).
    #[serde(rename = "relay_port")]
    pub mesh_port: u16,
}

impl IngressPort {
    pub fn host_ip(self) -> Option<IpAddr> {
        self.binding.map(|binding| binding.host_ip)
    }

    /// The port as clients see it on every host.
    pub fn for_clients(self) -> PublishedPort {
        PublishedPort {
            host_ip: self.host_ip(),
            host_port: self.port,
            container_port: self.target,
            protocol: self.protocol,
        }
    }

    /// The host ports that this ingress port occupies on every host.
    pub fn on_a_host(self) -> impl Iterator<Item = PublishedPort> {
        let own = self.for_clients();
        let of_mesh = self.binding.map(|binding| PublishedPort { host_ip: None, host_port: binding.mesh_port, ..own });
        Some(own).filter(|own| of_mesh.is_none_or(|it| it.host_port != own.host_port)).into_iter().chain(of_mesh)
    }
}

impl fmt::Display for IngressPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host_ip() {
            Some(ip) => write!(f, "{}", SocketAddr::new(ip, self.port))?,
            None => write!(f, "*:{}", self.port)?,
        }
        write!(f, "->{}/{}", self.target, self.protocol)
    }
}

/// `-p [IP:][HOST:]CONTAINER[/PROTOCOL]`: one port of the container. A range becomes several of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PortSpec {
    /// An address of the host; `None`: all of them.
    pub host_ip: Option<IpAddr>,
    /// The port on the host. `None`: a free port from [`PortSpec::EPHEMERAL`].
    pub host_port: Option<u16>,
    pub container_port: u16,
    pub protocol: Protocol,
    /// The last port of a range that begins at `host_port`. The first free one is used.
    #[serde(default)]
    pub host_port_last: Option<u16>,
}

impl PortSpec {
    /// Whether `port` is a valid result of publishing this spec.
    pub fn permits(&self, port: &PublishedPort) -> bool {
        let is_one_of = |first: u16| (first..=self.host_port_last.unwrap_or(first)).contains(&port.host_port);
        (self.container_port, self.protocol) == (port.container_port, port.protocol)
            && self.host_ip.is_none_or(|ip| Some(ip) == port.host_ip)
            && self.host_port.is_none_or(is_one_of)
    }

    /// Linux' default of `net.ipv4.ip_local_port_range`.
    pub const EPHEMERAL: RangeInclusive<u16> = 32_768..=60_999;

    /// The host ports that are acceptable.
    pub fn host_ports(&self) -> RangeInclusive<u16> {
        match self.host_port {
            Some(first) => first..=self.host_port_last.unwrap_or(first),
            None => Self::EPHEMERAL,
        }
    }
}

/// A port on which a container says that it listens: `80/tcp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExposedPort {
    pub number: u16,
    pub protocol: Protocol,
}

impl FromStr for ExposedPort {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bad = || Invalid::new("expose", s, "PORT[/tcp|udp|sctp]");
        let (number, protocol) = s.split_once('/').unwrap_or((s, "tcp"));
        let number = number.parse().ok().filter(|n| *n > 0).ok_or_else(bad)?;
        Ok(Self { number, protocol: protocol.parse().map_err(|_| bad())? })
    }
}

impl fmt::Display for ExposedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}/{}", self.number, self.protocol))
    }
}

/// A port of the host that leads to a port of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublishedPort {
    pub host_ip: Option<IpAddr>,
    pub host_port: u16,
    pub container_port: u16,
    pub protocol: Protocol,
}

impl PublishedPort {
    /// Whether the port is open at this address, if that is one of its host.
    pub fn is_at(&self, ip: IpAddr) -> bool {
        self.host_ip.is_none_or(|own| own == ip || (own.is_unspecified() && own.is_ipv4() == ip.is_ipv4()))
    }

    /// Whether the two ports conflict, so that a host cannot publish both.
    pub fn clashes(&self, other: &PublishedPort) -> bool {
        let same_family = |a: IpAddr, b: IpAddr| a.is_ipv4() == b.is_ipv4();
        let ips = match (self.host_ip, other.host_ip) {
            (Some(a), Some(b)) => a == b || (same_family(a, b) && (a.is_unspecified() || b.is_unspecified())),
            (None, _) | (_, None) => true,
        };
        ips && self.host_port == other.host_port && self.protocol == other.protocol
    }
}

impl fmt::Display for PublishedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host_ip {
            Some(IpAddr::V6(ip)) => write!(f, "[{ip}]:")?,
            Some(IpAddr::V4(ip)) => write!(f, "{ip}:")?,
            None => {}
        }
        write!(f, "{}->{}/{}", self.host_port, self.container_port, self.protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn published(text: &str, host_port: u16) -> PublishedPort {
        let host_ip = (!text.is_empty()).then(|| text.parse().expect("an address"));
        PublishedPort { host_ip, host_port, container_port: 80, protocol: Protocol::Tcp }
    }

    #[test]
    fn ports_clash_where_a_socket_would() {
        for (a, b, clash) in [
            ("", "", true),
            ("", "192.0.2.1", true),
            ("192.0.2.1", "192.0.2.2", false),
            ("0.0.0.0", "192.0.2.2", true),
            ("0.0.0.0", "::", false),
            ("::", "fd00::1", true),
        ] {
            assert_eq!(published(a, 80).clashes(&published(b, 80)), clash, "{a} {b}");
        }
        assert!(!published("", 80).clashes(&published("", 81)));
        let udp = PublishedPort { protocol: Protocol::Udp, ..published("", 80) };
        assert!(!udp.clashes(&published("", 80)));
    }

    #[test]
    fn an_exposed_port_reads_back_what_it_prints() {
        for s in ["80/tcp", "53/udp", "9/sctp"] {
            assert_eq!(s.parse::<ExposedPort>().map(|p| p.to_string()), Ok(s.to_owned()));
        }
        assert_eq!("80".parse::<ExposedPort>().map(|p| p.to_string()), Ok("80/tcp".to_owned()));
        for s in ["", "0", "80/icmp", "70000", "80-81"] {
            assert!(s.parse::<ExposedPort>().is_err(), "{s}");
        }
    }
}
