//! Containers on two hosts of a lab, of Shoal and of others, to measure what is between them.

use std::{io, net::UdpSocket};

use anyhow::Context as _;
use serde::Deserialize;
use shoal_tests::Lab;

use crate::machine;

/// An overlay without Shoal: a bridge with a VXLAN link to the other host, and a namespace behind it. `$0` is the address in
/// there, `$1` that of the other host.
const PLAIN: &str = "set -e
ip netns add hand
ip link add hand type bridge
ip link add hand-vxlan mtu 1450 type vxlan id 77 dstport 4791 remote $1
ip link add hand-port mtu 1450 type veth peer name eth0 mtu 1450 netns hand
ip link set hand-vxlan master hand up
ip link set hand-port master hand up
ip link set hand up
ip -n hand address add $0/24 dev eth0
ip -n hand link set eth0 up";

/// A network namespace on a host of the lab.
#[derive(Debug, Clone)]
pub(crate) struct End {
    pub(crate) host: &'static str,
    pub(crate) netns: String,
    pub(crate) address: String,
}

/// The clients are on the first host, the server on the second.
pub(crate) const HOSTS: [&str; 2] = ["w1", "w2"];
pub(crate) const NAMES: [&str; 2] = ["client", "server"];

impl End {
    /// A socket in this namespace.
    pub(crate) fn bind(&self, lab: &Lab, address: &str) -> anyhow::Result<UdpSocket> {
        self.within(lab, || UdpSocket::bind(address))
    }

    pub(crate) fn within<T: Send>(&self, lab: &Lab, work: impl FnOnce() -> io::Result<T> + Send) -> anyhow::Result<T> {
        let host = lab.init(self.host)?;
        let path = match self.netns.strip_prefix("/proc/self") {
            Some(own) => format!("/proc/{host}{own}"),
            // Docker names /var/run. That link would lead out of the host's root.
            None => format!("/proc/{host}/root{}", self.netns.trim_start_matches("/var")),
        };
        machine::in_netns(&path, work)
    }

    pub(crate) fn run(&self, lab: &Lab, command: &[&str]) -> anyhow::Result<String> {
        let enter = format!("--net={}", self.netns);
        lab.exec(self.host, [&["nsenter", &enter], command].concat())?.success()
    }
}

/// The IPv4 address of a lab host.
pub(crate) fn address(lab: &Lab, host: &str) -> anyhow::Result<String> {
    let listed = lab.exec(host, ["ip", "-4", "-brief", "address", "show", "eth0"])?.success()?;
    let address = listed.split_whitespace().nth(2).and_then(|cidr| cidr.split('/').next());
    Ok(address.with_context(|| format!("{host} has an IPv4 address"))?.to_owned())
}

/// The hosts themselves.
pub(crate) fn of_hosts(lab: &Lab) -> anyhow::Result<Vec<End>> {
    let end = |host| Ok(End { host, netns: "/proc/self/ns/net".to_owned(), address: address(lab, host)? });
    HOSTS.into_iter().map(end).collect()
}

pub(crate) fn plain(lab: &Lab) -> anyhow::Result<Vec<End>> {
    let hosts = of_hosts(lab)?;
    let end = |(host, address, other): (&End, &str, &End)| {
        lab.exec(host.host, ["sh", "-c", PLAIN, address, &other.address])?.success()?;
        anyhow::Ok(End { host: host.host, netns: "/run/netns/hand".to_owned(), address: address.to_owned() })
    };
    [(&hosts[0], "10.77.0.1", &hosts[1]), (&hosts[1], "10.77.0.2", &hosts[0])].into_iter().map(end).collect()
}

/// So many clients on this overlay, then a server.
pub(crate) fn of_shoal(lab: &Lab, network: &str, clients: usize) -> anyhow::Result<Vec<End>> {
    services(lab, network, NAMES, "vip", clients)
}

/// A client and a server without VIPs, as those of Swarm are.
pub(crate) fn without_vips(lab: &Lab, network: &str) -> anyhow::Result<Vec<End>> {
    services(lab, network, ["client-rr", "server-rr"], "dnsrr", 1)
}

fn services(lab: &Lab, network: &str, names: [&str; 2], mode: &str, clients: usize) -> anyhow::Result<Vec<End>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Task {
        #[serde(rename = "ID")]
        id: String,
        endpoints: Vec<Address>,
    }
    #[derive(Deserialize)]
    struct Address {
        #[serde(rename = "IPv4")]
        v4: String,
    }
    let mut ends = Vec::new();
    for ((name, host), count) in names.into_iter().zip(HOSTS).zip([clients, 1]) {
        let (place, count) = (format!("node.hostname=={host}"), count.to_string());
        let create = ["service", "create", "--name", name, "--network", network, "--constraint", &place];
        lab.shoal("m1", [&create[..], &["--endpoint-mode", mode, "--replicas", &count, "page", "idle"]].concat())?
            .success()?;
        for task in lab.shoal("m1", ["service", "ps", "--format", "json", name])?.json::<Task>()? {
            let address = task.endpoints.first().with_context(|| format!("{name} is on {network}"))?.v4.clone();
            ends.push(End { host, netns: format!("/run/shoal/netns/{}", task.id), address });
        }
    }
    Ok(ends)
}
