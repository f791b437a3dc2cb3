//! Checks the addresses and keys that a host reports for itself. Other hosts send traffic there, so a host must not
//! report those of others.

use shoal_common::{Invalid, NodeId, node::NodeDescription, tunnel::PublicKey};
use shoal_state::{Node, State};
use std::{collections::BTreeSet, net::IpAddr};

/// Whether `node` (`None` if it is joining) may report this description over a connection from `from`.
///
/// A host has several addresses and connects from one of them, so it may report any address that no other node has. It
/// may report another node's address only if it also connects from an address of that node. In that case it is the same
/// host, which is joining again.
pub(crate) fn check(
    state: &State,
    node: Option<NodeId>,
    from: IpAddr,
    description: &NodeDescription,
) -> Result<(), Invalid> {
    let from = from.to_canonical();
    let has = |other: &Node, address| claims(&other.description).any(|(_, a)| a == address);
    let others = state.nodes.values().filter(|other| Some(other.id) != node && !other.left && !has(other, from));
    let others: Vec<&Node> = others.collect();
    // A VXLAN link supports one address family, and every host sends to every other host.
    let wrong = |other: &&&Node| other.description.vtep.is_ipv4() != description.vtep.is_ipv4();
    if let Some(other) = others.iter().find(wrong) {
        let family = if description.vtep.is_ipv4() { "IPv6" } else { "IPv4" };
        let (name, vtep) = (state.node_name(other.id), other.description.vtep);
        let expected =
            format!("an {family} address, because all hosts of a cluster use one family ({name} has {vtep})");
        return Err(Invalid::new("advertise-addr", description.vtep, expected));
    }
    // Hosts identify each other by their tunnel keys. A host that reported another host's key would get that host's traffic.
    let taken = |key: &PublicKey| others.iter().any(|other| keys(&other.description).any(|has| has == *key));
    if let Some(key) = keys(description).find(taken) {
        return Err(Invalid::because("keys", key, "another host has this key already"));
    }
    for (field, address) in claims(description).collect::<BTreeSet<_>>() {
        if !is_of_a_host(address, from) {
            let expected = "an address of this host that other hosts can reach";
            return Err(Invalid::new(field, address, expected));
        }
        if let Some(holder) = others.iter().find(|other| has(other, address)) {
            let name = state.node_name(holder.id);
            let reason = format!("node {name} has this address; if that host is gone, run: shoal node rm {name}");
            return Err(Invalid::because(field, address, reason));
        }
    }
    Ok(())
}

/// Whether the advertised address is neither in the host's subnets nor the source of its connection. Such an address is
/// behind NAT, or mistyped.
pub(crate) fn is_unproven(from: IpAddr, description: &NodeDescription) -> bool {
    let NodeDescription { vtep, underlay, own, .. } = description;
    // Older versions report no `own` addresses. They also refuse addresses behind NAT, so they need no check.
    let is_elsewhere = !own.is_empty() && !underlay.iter().any(|subnet| subnet.contains(vtep));
    is_elsewhere && from.to_canonical() != *vtep
}

fn keys(description: &NodeDescription) -> impl Iterator<Item = PublicKey> {
    description.tunnel.map(|tunnel| tunnel.peer.key).into_iter().chain(description.keys.values().copied())
}

fn claims(description: &NodeDescription) -> impl Iterator<Item = (&'static str, IpAddr)> {
    let named = [("control_addr", description.control_addr.ip()), ("vtep", description.vtep)];
    let others = description.addresses.iter().map(|address| ("addresses", *address));
    named.into_iter().chain(others).map(|(field, address)| (field, address.to_canonical()))
}

/// A cluster on one machine may use loopback addresses.
fn is_of_a_host(address: IpAddr, from: IpAddr) -> bool {
    if address.is_loopback() {
        return from.is_loopback();
    }
    let broadcast = matches!(address, IpAddr::V4(v4) if v4.is_broadcast());
    !address.is_unspecified() && !address.is_multicast() && !broadcast
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::{LogIndex, Mtu, Timestamp, node::Role, service::Amount, tunnel::Turn};
    use shoal_state::{ClusterSettings, Command, Proposal};

    fn described(control: &str, vtep: &str, addresses: &[&str]) -> NodeDescription {
        NodeDescription {
            boot_id: None,
            unplugged: Vec::new(),
            tunnel: None,
            keys: Default::default(),
            generic: Default::default(),
            routes: Vec::new(),
            conditions: Vec::new(),
            hostname: "w".to_owned(),
            control_addr: control.parse().unwrap(),
            vtep: vtep.parse().unwrap(),
            underlay_mtu: Mtu::ETHERNET,
            underlay: Vec::new(),
            capacity: Amount { nano_cpus: 1, memory_bytes: 1 },
            os: "linux".to_owned(),
            arch: "x86_64".to_owned(),
            version: "0.1.0".to_owned(),
            level: shoal_common::Level::KNOWN,
            addresses: addresses.iter().map(|a| a.parse().unwrap()).collect(),
            default_bridge: None,
            floating: Default::default(),
            own: Default::default(),
            supports_mesh: false,
            unreached: Default::default(),
            unreached_only: Default::default(),
        }
    }

    /// node-1 has 192.0.2.1; node-2 has 192.0.2.2.
    fn state() -> State {
        let cluster = ClusterSettings {
            encryption: Default::default(),
            id: "c1".to_owned(),
            ca_certificate_pem: String::new(),
            ca_key_pem: String::new(),
            worker_join_secret: "w".to_owned(),
            manager_join_secret: "m".to_owned(),
            address_pools: vec!["10.0.0.0/8".parse().unwrap()],
            subnet_prefix_len: 24,
            ula_prefix: "fd5a:1:2::/48".parse().unwrap(),
            data_path_port: 4789,
        };
        let node = described("192.0.2.1:2377", "192.0.2.1", &["192.0.2.1", "2001:db8::1"]);
        let second = described("192.0.2.2:2377", "192.0.2.2", &[]);
        let commands = [
            Command::InitCluster { cluster: Box::new(cluster), node },
            Command::RegisterNode { role: Role::Worker, description: second, public_key_sha256: "k".to_owned() },
        ];
        let mut state = State::default();
        for command in commands {
            apply(&mut state, command);
        }
        state
    }

    fn apply(state: &mut State, command: Command) {
        let index = LogIndex(state.applied.0 + 1);
        state.apply(index, &Proposal { by: None, at: Timestamp(1), request: None, command }).unwrap();
    }

    #[test]
    fn no_node_takes_the_key_of_another() {
        let mut state = state();
        let ids: Vec<NodeId> = state.nodes.keys().copied().collect();
        let keys = || [(Turn(1), PublicKey([7; 32]))].into();
        let first = NodeDescription { keys: keys(), ..described("192.0.2.1:2377", "192.0.2.1", &[]) };
        apply(&mut state, Command::DescribeNode { node: ids[0], description: first.clone() });
        assert_eq!(check(&state, Some(ids[0]), first.vtep, &first), Ok(()));
        let second = NodeDescription { keys: keys(), ..described("192.0.2.2:2377", "192.0.2.2", &[]) };
        assert_eq!(check(&state, Some(ids[1]), second.vtep, &second).unwrap_err().field, "keys");
        let tunnel = Some(shoal_common::tunnel::HostTunnel::with(PublicKey([7; 32])));
        let second = NodeDescription { tunnel, ..described("192.0.2.2:2377", "192.0.2.2", &[]) };
        assert_eq!(check(&state, Some(ids[1]), second.vtep, &second).unwrap_err().field, "keys");
    }

    #[test]
    fn no_node_takes_the_address_of_another() {
        let state = state();
        let ids: Vec<NodeId> = state.nodes.keys().copied().collect();
        let (first, second) = (Some(ids[0]), Some(ids[1]));
        for (node, from, control, vtep, addresses, wrong) in [
            // Its own address, and a new one.
            (first, "192.0.2.1", "192.0.2.1:2377", "192.0.2.1", &["198.51.100.1"][..], None),
            (None, "192.0.2.9", "192.0.2.9:2377", "203.0.113.9", &[], None),
            (None, "192.0.2.9", "192.0.2.1:2377", "192.0.2.9", &[], Some("control_addr")),
            (None, "192.0.2.9", "192.0.2.9:2377", "192.0.2.1", &[], Some("vtep")),
            (second, "192.0.2.2", "192.0.2.2:2377", "192.0.2.2", &["2001:db8::1"], Some("addresses")),
            (second, "192.0.2.2", "192.0.2.2:2377", "192.0.2.2", &["::ffff:192.0.2.1"], Some("addresses")),
            // The same host joins again with all its addresses. No other host may.
            (None, "192.0.2.2", "192.0.2.2:2377", "192.0.2.2", &[], None),
            (None, "192.0.2.1", "192.0.2.1:2377", "192.0.2.1", &["2001:db8::1"], None),
            (None, "192.0.2.9", "192.0.2.9:2377", "192.0.2.2", &[], Some("vtep")),
            (None, "192.0.2.9", "0.0.0.0:2377", "192.0.2.9", &[], Some("control_addr")),
            (None, "192.0.2.9", "192.0.2.9:2377", "239.1.1.1", &[], Some("vtep")),
            (None, "192.0.2.9", "127.0.0.1:2377", "192.0.2.9", &[], Some("control_addr")),
            (None, "127.0.0.1", "127.0.0.1:2377", "127.0.0.1", &[], None),
            (None, "2001:db8::9", "[2001:db8::9]:2377", "2001:db8::9", &["192.0.2.9"], Some("advertise-addr")),
        ] {
            let checked = check(&state, node, from.parse().unwrap(), &described(control, vtep, addresses));
            assert_eq!(checked.map_err(|e| e.field).err().as_deref(), wrong, "{node:?} {from} {control} {vtep}");
        }
    }
}
