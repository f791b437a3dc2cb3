//! What a workload really gets on its networks: which addresses, which default routes, and the way of its published ports.
//! The managers, the hosts' plans and the commands all ask here.

use ipnet::IpNet;

use crate::service::ContainerSpec;

/// Where a network leads, apart from its own members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// It is internal.
    None,
    /// A macvlan leads to the LAN, past its host.
    Lan,
    /// A bridge or an overlay leads through its host.
    Host,
}

impl Exit {
    pub fn of(is_internal: bool, is_macvlan: bool) -> Self {
        match (is_internal, is_macvlan) {
            (true, _) => Self::None,
            (false, true) => Self::Lan,
            (false, false) => Self::Host,
        }
    }
}

/// The link over which published ports reach a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortWay<T> {
    pub link: T,
    /// Whether answers would leave by another link. The workload must then see its gateway as the client.
    pub is_detour: bool,
}

/// The link of the default route. `links` are those that have an address of one family, in the order of preference.
pub fn default_route<T>(links: impl IntoIterator<Item = (T, Exit)>) -> Option<(T, Exit)> {
    links.into_iter().find(|(_, exit)| *exit != Exit::None)
}

/// `links` is as for [`default_route`].
pub fn of_ports<T>(links: impl IntoIterator<Item = (T, Exit)>) -> Option<PortWay<T>> {
    let ways_out = links.into_iter().filter(|(_, exit)| *exit != Exit::None);
    ways_out
        .enumerate()
        .find(|(_, (_, exit))| *exit == Exit::Host)
        .map(|(n, (link, _))| PortWay { link, is_detour: n > 0 })
}

/// One network of a workload, for [`has_way_out`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Way {
    pub exit: Exit,
    /// Whether it has IPv4 and IPv6.
    pub families: [bool; 2],
    /// Whether it enforces a policy that has no outgoing rule for the workload.
    pub is_shut: bool,
}

impl Way {
    pub fn families_of(subnets: impl Iterator<Item = IpNet> + Clone) -> [bool; 2] {
        [true, false].map(|is_v4| subnets.clone().any(|net| net.addr().is_ipv4() == is_v4))
    }
}

/// Whether a workload can connect to any address outside of its networks' members. `ways` are in the order of preference.
pub fn has_way_out(ways: impl Iterator<Item = Way> + Clone) -> bool {
    let by_default = |family: usize| {
        let links = ways.clone().filter(|way| way.families[family]).map(|way| (way.is_shut, way.exit));
        default_route(links).is_some_and(|(is_shut, _)| !is_shut)
    };
    by_default(0) || by_default(1) || ways.clone().any(|way| way.exit == Exit::Lan)
}

/// Whether a `--sysctl` switches IPv6 off for the link with this name. The kernel then refuses its addresses and routes.
pub fn disables_ipv6((name, value): (&String, &String), link: &str) -> bool {
    let parts = Vec::from_iter(name.split(['.', '/']));
    matches!(parts[..], ["net", "ipv6", "conf", of, "disable_ipv6"] if ["all", "default", link].contains(&of))
        && value.trim() != "0"
}

/// Whether the link with this number gets an IPv6 address, if these containers share it and its network has IPv6.
pub fn has_ipv6<'a>(containers: impl IntoIterator<Item = &'a ContainerSpec>, link: u8) -> bool {
    let mut sysctls = containers.into_iter().flat_map(|it| &it.tuning.sysctls);
    !sysctls.any(|sysctl| disables_ipv6(sysctl, &format!("eth{link}")))
}

#[cfg(test)]
mod tests {
    use super::{Exit::*, *};

    #[test]
    fn ports_take_the_first_way_through_the_host() {
        let way = |exits: &[Exit]| of_ports(exits.iter().copied().enumerate()).map(|it| (it.link, it.is_detour));
        assert_eq!(way(&[None, Host, Lan]), Some((1, false)));
        assert_eq!(way(&[Lan, None, Host, Host]), Some((2, true)));
        assert_eq!(way(&[Lan, None]), Option::None);
    }

    #[test]
    fn a_sysctl_takes_ipv6_from_all_links_or_from_one() {
        for (name, value, expected) in [
            ("net.ipv6.conf.all.disable_ipv6", "1", [false, false]),
            ("net/ipv6/conf/eth1/disable_ipv6", "1", [true, false]),
            ("net.ipv6.conf.all.disable_ipv6", "0", [true, true]),
            ("net.ipv6.conf.lo.disable_ipv6", "1", [true, true]),
        ] {
            let mut spec = ContainerSpec::default();
            spec.tuning.sysctls.insert(name.to_owned(), value.to_owned());
            assert_eq!([0, 1].map(|link| has_ipv6([&spec], link)), expected, "{name}");
        }
    }
}
