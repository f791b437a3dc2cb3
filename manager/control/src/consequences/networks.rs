//! Warns of networks and ports that do something else than their users may expect.

use shoal_common::{
    network::{Driver, NetworkSpec},
    service::{Publish, ServiceSpec},
};
use shoal_state::State;

/// What the creator of this network has to know.
pub fn of_network(spec: &NetworkSpec) -> Vec<String> {
    let name = &spec.name;
    let whole = spec.subnets.iter().filter(|it| matches!(spec.driver, Driver::Macvlan(_)) && it.ip_range.is_none());
    let whole = whole.map(|subnet| {
        format!(
            "network {name} may use every address of {}, also that of a machine which is switched off; --ip-range, or \
             ip_range in a stack file, gives it a part that nothing else uses",
            subnet.net
        )
    });
    let lacks_v4 = !spec.subnets.is_empty() && spec.subnets.iter().all(|it| it.net.addr().is_ipv6());
    whole.chain(lacks_v4.then(|| format!("network {name} gets an IPv4 subnet too"))).collect()
}

/// What a change does to the ports of a service.
pub(super) fn of_ports(old: Option<&ServiceSpec>, new: &ServiceSpec, state: &State) -> Vec<String> {
    let is_dark = |spec: &ServiceSpec| {
        let networks = spec.networks.iter().map(|it| it.network);
        !spec.publish.is_empty() && !spec.networks.is_empty() && state.port_way(networks).is_none()
    };
    let dark = (is_dark(new) && !old.is_some_and(is_dark)).then(|| {
        format!(
            "the published ports of {} lead nowhere, because it is only on macvlan and internal networks; add an overlay, \
             or connect to the addresses of its tasks",
            new.name
        )
    });
    let was_everywhere =
        |it: &&Publish| old.is_some_and(|old| old.publish.contains(&Publish { host_ip: None, ..**it }));
    let closed = new.publish.iter().filter(was_everywhere).find_map(|it| {
        let ip = it.host_ip.filter(|ip| ip.is_unspecified())?;
        let family = if ip.is_ipv4() { "IPv6" } else { "IPv4" };
        Some(format!(
            "the ports of {} at {ip} close for {family}; without the address they are open for both",
            new.name
        ))
    });
    dark.into_iter().chain(closed).collect()
}
