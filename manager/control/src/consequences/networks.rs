//! Warns of networks and ports that do something else than their users may expect.

use shoal_common::{
    Invalid,
    network::{Driver, NetworkSpec},
    node::Liveness,
    service::{Publish, ServiceSpec},
    task::TaskState,
};
use shoal_state::{Network, Node, State, Task, network_mtu, table::key_of};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

/// How many silent hosts a warning names; the others are counted.
const HOSTS_NAMED: usize = 5;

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

/// Refuses to raise the MTU of an overlay in use above what its hosts carry. Larger packets would be lost.
pub(super) fn of_larger_mtu(old: &Network, new: &Network, state: &State) -> Option<Invalid> {
    let mtu = new.spec.mtu.filter(|mtu| old.spec.mtu.is_none_or(|old| *mtu > old))?;
    let automatic = Network { spec: NetworkSpec { mtu: None, ..new.spec.clone() }, kept_mtu: None, ..new.clone() };
    let carried = network_mtu(state, &automatic).filter(|carried| mtu > *carried)?;
    let is_used =
        state.tasks_of_network(new.id).next().is_some() || state.containers_of_network(new.id).next().is_some();
    let why = format!(
        "its hosts carry at most {} bytes, so with an MTU of {} larger packets would be lost; raise the MTU of the hosts' \
         links first",
        carried.get(),
        mtu.get()
    );
    is_used.then(|| Invalid::because("network", new.name(), why))
}

/// Names the silent hosts that miss a change of the policy, the MTU or the host access of a network.
pub(super) fn of_changes(before: &State, after: &State) -> Vec<String> {
    let policies = before.policies.diff(&after.policies).map(|row| *key_of(&row));
    let ids = BTreeSet::from_iter(before.networks.diff(&after.networks).map(|row| *key_of(&row)).chain(policies));
    let changed = ids.into_iter().filter_map(|id| {
        let [old, new] = [before, after].map(|state| {
            state.networks.get(&id).map(|network| (state.policy_of(id), network.spec.mtu, network.spec.host_access))
        });
        after.networks.get(&id).filter(|_| old != new)
    });
    changed.filter_map(|network| of_silent_hosts(before, network)).collect()
}

/// Names the silent hosts on which containers of the network may still run.
pub fn of_silent_hosts(state: &State, network: &Network) -> Option<String> {
    // A task that was given up has lost its endpoints here, but not on its host.
    let may_run = |task: &Task| {
        (!task.status.state.is_terminal() || task.status.state == TaskState::Orphaned)
            && task.networks.iter().any(|it| it.network == network.id)
    };
    let is_on_it = |node: &&Node| {
        state.tasks_of_node(node.id).any(may_run)
            || state.containers_of_node(node.id).flat_map(|it| &it.endpoints).any(|it| it.network == network.id)
            || state.guests_of_node(node.id).any(|it| it.assigned.endpoint.network == network.id)
    };
    let silent = state.nodes.values().filter(|node| node.liveness != Liveness::Ready && !node.left);
    let mut hosts = Vec::from_iter(silent.filter(is_on_it).map(|node| node.description.hostname.clone()));
    if hosts.len() > HOSTS_NAMED {
        let more = hosts.split_off(HOSTS_NAMED).len();
        hosts.push(format!("{more} more"));
    }
    (!hosts.is_empty()).then(|| {
        format!(
            "silent hosts get this change only when they answer again; until then, their containers on {} keep the old \
             settings: {}",
            network.name(),
            hosts.join(", ")
        )
    })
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
        let (family, other) = match ip {
            IpAddr::V4(_) => ("IPv6", IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
            IpAddr::V6(_) => ("IPv4", IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        };
        let is_other = |port: &Publish| *port == Publish { host_ip: Some(other), target: port.target, ..*it };
        (!new.publish.iter().any(is_other)).then(|| {
            format!("the ports of {} at {ip} close for {family}; publish them at {other} too to keep both", new.name)
        })
    });
    dark.into_iter().chain(closed).collect()
}
