//! The names of Shoal's links, tables and sysctls. Shoal recognises its own objects by these names.

use ipnet::IpNet;
use shoal_common::{LinkName, NetworkId, Vni, WorkloadId, network::BridgeOptions, tunnel::Turn};

use crate::ns::Ns;

/// The name of our nftables tables (families `inet` and `bridge`), in every namespace including the host's. No other
/// program's rules go there.
pub const TABLE: &str = "shoal";

/// The table (family `inet`) in the host's namespace that keeps our idle connections.
pub const IDLE_TABLE: &str = "shoal_idle";

/// The table (family `inet`) in the host's namespace that keeps Shoal's forwarding sysctls from making the host a router.
pub const FORWARD_TABLE: &str = "shoal_forward";

/// The tables (families `ip`, `ip6` and `netdev`) in the host's namespace that pass on what its input rules have admitted.
pub const ADMIT_TABLE: &str = "shoal_admit";

/// The table (family `inet`) in a sandbox that undoes the sandbox's decrement of the TTL.
pub const HOPS_TABLE: &str = "shoal_hops";

/// The table (family `inet`) in a sandbox that enforces the policy of its network.
pub const POLICY_TABLE: &str = "shoal_policy";

/// Prefix of the host's ends of the sandboxes' uplinks.
pub const HOST_LINK_PREFIX: &str = LinkName::OWN_UPLINK;
/// Prefix of the host's own links on overlays.
pub const ACCESS_PREFIX: &str = LinkName::OWN_ACCESS;
/// Prefix of the ports of the host's bridges.
const HOST_PORT_PREFIX: &str = LinkName::OWN_PORT;
/// Prefix of the host's bridges, unless the user named them.
const HOST_BRIDGE_PREFIX: &str = LinkName::OWN_BRIDGE;
/// Prefix of links that are created in the host's namespace and then moved. A daemon that was killed in between may
/// leave one behind; the next daemon deletes it.
pub const PASSING_PREFIX: &str = "shx~";

const TUNNEL_PREFIX: &str = "wg";

/// The alias (`ip link set … alias`) that marks a host link as ours if its name cannot: a bridge that a user has named,
/// or a VLAN link. Without the alias, such a link belongs to another program.
pub const MARK: &str = "shoal";

/// The port at 127.0.0.11 to which a task's namespace redirects DNS queries. It is above the ephemeral range, so that
/// it does not collide with ports of the container. Port 53 itself stays free for the container.
pub const RESOLVER_PORT: u16 = 61_053;

/// The sysctls that are observed in a namespace: only those that are ever set there. (The more namespaces there are,
/// the longer the kernel takes to find a sysctl by its name.)
pub const fn sysctls(ns: Ns) -> &'static [&'static str] {
    match ns {
        Ns::Host => &[IP_FORWARD, "net/ipv6/conf/all/forwarding", "net/ipv6/conf/default/forwarding"],
        Ns::Tunnel => &[
            "net/ipv4/ip_forward",
            "net/ipv4/conf/all/rp_filter",
            "net/ipv4/conf/default/rp_filter",
            "net/ipv6/conf/all/disable_ipv6",
            "net/ipv6/conf/default/disable_ipv6",
        ],
        Ns::Mesh => &[BRIDGE_FILTERS_V4, BRIDGE_FILTERS_V6],
        Ns::Trial => &[],
        Ns::Sandbox(_) => &[
            "net/ipv4/ip_forward",
            "net/ipv6/conf/all/forwarding",
            BRIDGE_FILTERS_V4,
            BRIDGE_FILTERS_V6,
            "net/ipv4/conf/all/send_redirects",
            "net/ipv4/conf/default/send_redirects",
            "net/ipv6/conf/all/disable_ipv6",
            "net/ipv6/conf/default/disable_ipv6",
            "net/ipv6/conf/all/accept_dad",
            "net/ipv6/conf/default/accept_dad",
            CLOSE_WAIT,
        ],
        Ns::Guest(_) => &["net/ipv6/conf/all/disable_ipv6", "net/ipv6/conf/default/disable_ipv6"],
        Ns::Task(_) => &[
            IP_FORWARD,
            "net/ipv6/conf/all/disable_ipv6",
            "net/ipv6/conf/default/disable_ipv6",
            "net/ipv6/conf/all/accept_dad",
            "net/ipv6/conf/default/accept_dad",
            "net/ipv6/conf/default/accept_ra",
            "net/ipv4/ip_unprivileged_port_start",
        ],
    }
}

pub const IP_FORWARD: &str = "net/ipv4/ip_forward";

/// Whether IPv4 packets that arrive on a link are forwarded.
pub fn forwarding_v4(link: &str) -> String {
    format!("net/ipv4/conf/{link}/forwarding")
}

/// For `all`: whether IPv6 packets are forwarded. For a link: whether the host acts as a router there.
pub fn forwarding_v6(link: &str) -> String {
    format!("net/ipv6/conf/{link}/forwarding")
}

pub fn accept_ra(link: &str) -> String {
    format!("net/ipv6/conf/{link}/accept_ra")
}

/// How long half-closed connections are tracked.
pub const CLOSE_WAIT: &str = "net/netfilter/nf_conntrack_tcp_timeout_close_wait";

/// Whether frames that only cross a bridge pass the hooks of IP (br_netfilter). A new namespace has both on.
pub(crate) const BRIDGE_FILTERS_V4: &str = "net/bridge/bridge-nf-call-iptables";
pub(crate) const BRIDGE_FILTERS_V6: &str = "net/bridge/bridge-nf-call-ip6tables";

/// The sysctls that are observed for each of our links in the host's namespace, except for containers' ports
/// ([`is_host_port`]): the parts of their paths before and after the link's name.
pub const LINK_SYSCTLS: &[(&str, &str)] = &[
    ("net/ipv4/conf/", "/route_localnet"),
    ("net/ipv4/conf/", "/forwarding"),
    ("net/ipv4/conf/", "/rp_filter"),
    ("net/ipv4/conf/", "/src_valid_mark"),
    ("net/ipv6/conf/", "/disable_ipv6"),
    ("net/ipv6/conf/", "/accept_ra"),
    ("net/ipv6/conf/", "/accept_dad"),
];

/// The link that a sysctl belongs to, if it belongs to one.
pub fn sysctl_link(path: &str) -> Option<&str> {
    let rest = path.strip_prefix("net/ipv4/conf/").or_else(|| path.strip_prefix("net/ipv6/conf/"))?;
    rest.rsplit_once('/').map(|(link, _)| link).filter(|link| !["all", "default"].contains(link))
}

/// Whether a link in the host's namespace is ours by its name. Others are ours by their [`MARK`]. No other link is
/// touched.
pub fn is_ours(link: &LinkName) -> bool {
    let name = link.as_str();
    let digits = |prefix, radix| name.strip_prefix(prefix).and_then(|d| u64::from_str_radix(d, radix).ok());
    let vni = |prefix| digits(prefix, 16).and_then(|n| Vni::try_from(u32::try_from(n).ok()?).ok());
    let bridge = digits(HOST_BRIDGE_PREFIX, 10).is_some_and(|id| host_bridge(NetworkId(id)) == *link);
    name.starts_with(PASSING_PREFIX)
        || bridge
        || vni(HOST_LINK_PREFIX).is_some_and(|vni| host_uplink(vni) == *link)
        || vni(ACCESS_PREFIX).is_some_and(|vni| host_access(vni) == *link)
        || is_host_port(link)
}

/// Whether a link in the host's namespace is a container's port on a bridge. There are as many as containers, and we
/// never set their sysctls, so those are not observed.
pub fn is_host_port(link: &LinkName) -> bool {
    let port = link.as_str().strip_prefix(HOST_PORT_PREFIX).and_then(|rest| {
        let (id, nth) = rest.split_once('-')?;
        Some((u64::from_str_radix(id, 36).ok()?, u8::from_str_radix(nth, 36).ok()?))
    });
    port.is_some_and(|(id, nth)| host_port(WorkloadId(id), nth) == *link)
}

fn link(name: String) -> LinkName {
    name.parse().expect("our link names have at most 15 bytes")
}

/// The bridge of a network, in its sandbox.
pub fn bridge() -> LinkName {
    link("br0".to_owned())
}

/// The VXLAN link of a network, in its sandbox.
pub fn vxlan() -> LinkName {
    link("vx0".to_owned())
}

/// The routing mesh's unencrypted VXLAN link, or its encrypted one, in [`Ns::Mesh`].
pub fn mesh_vxlan(encrypted: bool) -> LinkName {
    link(format!("vx{}", u8::from(encrypted)))
}

/// The WireGuard link of an encrypted cluster, in [`Ns::Tunnel`].
pub fn tunnel() -> LinkName {
    link(format!("{TUNNEL_PREFIX}0"))
}

/// The WireGuard link of a turn, in [`Ns::Tunnel`].
pub fn tunnel_of(turn: Turn) -> LinkName {
    // The limit keeps the name short enough. No cluster reaches it, because a turn takes at least 30 s.
    link(format!("{TUNNEL_PREFIX}{}", turn.0.min(999_999_999_999)))
}

/// The turn in the name of a WireGuard link.
pub fn turn_of(link: &LinkName) -> Option<Turn> {
    link.as_str().strip_prefix(TUNNEL_PREFIX)?.parse().ok().filter(|turn| *turn > 0).map(Turn)
}

/// The sandbox's end of its uplink, which is a veth pair to the host.
pub fn uplink() -> LinkName {
    link("up0".to_owned())
}

/// The host's end of a sandbox's uplink: `shx` and the VNI, hex.
pub fn host_uplink(vni: Vni) -> LinkName {
    link(format!("{HOST_LINK_PREFIX}{:x}", vni.get()))
}

/// The host's own link on an overlay with host access.
pub fn host_access(vni: Vni) -> LinkName {
    link(format!("{ACCESS_PREFIX}{:x}", vni.get()))
}

pub fn is_host_access(link: &LinkName) -> bool {
    link.as_str().starts_with(ACCESS_PREFIX) && is_ours(link)
}

/// The other end of [`host_access`]: a port of the sandbox's bridge.
pub fn access_port() -> LinkName {
    link("host0".to_owned())
}

/// The bridge of a bridge network: `shb` and the network's number, base 36 when decimal would not fit.
pub fn host_bridge(network: NetworkId) -> LinkName {
    let decimal = format!("{HOST_BRIDGE_PREFIX}{}", network.0);
    let fits = decimal.len() <= LinkName::MAX_BYTES;
    link(if fits { decimal } else { format!("{HOST_BRIDGE_PREFIX}{}", base36(network.0 % HOST_NUMBERS)) })
}

/// The bridge of the default network, which every host has.
pub fn default_bridge() -> LinkName {
    link(BridgeOptions::DEFAULT_LINK.to_owned())
}

/// The address fe80::1, which the default bridge has besides its own, as in Docker.
pub fn link_local_gateway() -> IpNet {
    IpNet::V6(ipnet::Ipv6Net::new_assert([0xfe80, 0, 0, 0, 0, 0, 0, 1].into(), 64))
}

/// IDs are taken modulo this number, so that they fit a name in 9 digits, base 36. IDs are handed out in sequence, so
/// no two of them on one host are that far apart.
const HOST_NUMBERS: u64 = 36u64.pow(9);

/// A container's port on a bridge of the host: `shp`, its number in base 36, and the number of its link.
pub fn host_port(id: WorkloadId, nth: u8) -> LinkName {
    link(format!("{HOST_PORT_PREFIX}{}-{}", base36(id.0 % HOST_NUMBERS), base36(nth.into())))
}

/// A task's port on the bridge of a sandbox: `t` and the task's number, base 36 when decimal would not fit.
pub fn port(task: WorkloadId) -> LinkName {
    let decimal = format!("t{}", task.0);
    link(if decimal.len() <= LinkName::MAX_BYTES { decimal } else { format!("t{}", base36(task.0)) })
}

/// The end of a guest's link that its runtime moves into the container. Shoal must leave it alone, so [`is_ours`]
/// rejects this name.
pub fn moved(id: WorkloadId) -> LinkName {
    link(format!("shg{}", base36(id.0 % HOST_NUMBERS)))
}

/// The task's own end: eth0, eth1, …
pub fn eth(nth: u8) -> LinkName {
    link(format!("eth{nth}"))
}

fn base36(mut n: u64) -> String {
    let mut digits = Vec::new();
    while n > 0 || digits.is_empty() {
        digits.push(char::from_digit(u32::try_from(n % 36).unwrap_or(0), 36).unwrap_or('0'));
        n /= 36;
    }
    digits.iter().rev().collect()
}

/// The bridge of a bridge network, in the host's namespace.
pub(crate) fn bridge_of(id: NetworkId, options: &BridgeOptions) -> LinkName {
    match &options.link {
        Some(link) => link.clone(),
        None if options.is_default => default_bridge(),
        None => host_bridge(id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_fits_a_link() {
        assert_eq!(port(WorkloadId(7)).as_str(), "t7");
        assert!(port(WorkloadId(u64::MAX)).as_str().len() <= LinkName::MAX_BYTES);
        assert_eq!(host_uplink(Vni::LAST).as_str(), "shxffffff");
        assert_eq!(host_port(WorkloadId(36), 0).as_str(), "shp10-0");
        assert!(host_port(WorkloadId(u64::MAX), u8::MAX).as_str().len() <= LinkName::MAX_BYTES);
        assert_eq!(host_bridge(NetworkId(7)).as_str(), "shb7");
        assert!(host_bridge(NetworkId(u64::MAX)).as_str().len() <= LinkName::MAX_BYTES);
    }

    #[test]
    fn a_sysctl_of_one_link_is_recognised() {
        assert_eq!(sysctl_link("net/ipv4/conf/br-lan.5/route_localnet"), Some("br-lan.5"));
        assert_eq!(sysctl_link("net/ipv6/conf/all/forwarding"), None);
        assert_eq!(sysctl_link("net/ipv4/ip_forward"), None);
    }

    #[test]
    fn only_names_that_we_generate_are_ours() {
        for (name, ours) in [
            ("shx1000", true),
            ("shxffffff", true),
            ("shxh1000", true),
            ("shxh", false),
            ("shx", false),
            ("shx0", false),
            ("shx01", false),
            ("shxA", false),
            ("shx1000000", false),
            ("eth0", false),
            ("shp10-0", true),
            ("shpa-1z", true),
            ("shp10", false),
            ("shpA-0", false),
            ("shx~1005", true),
            ("shb7", true),
            ("shb07", false),
            ("shb", false),
            ("shoal0", false),
        ] {
            let link: LinkName = name.parse().unwrap();
            assert_eq!(is_ours(&link), ours, "{name}");
            assert!(link.is_reserved() || !ours, "{name}");
        }
    }
}
