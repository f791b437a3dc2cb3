//! MAC addresses are unique on a network, and among the macvlan networks of one LAN.

use shoal_common::{
    Invalid, MacAddr, NetworkId, WorkloadId,
    assignment::EndpointAssignment,
    network::{Driver, MacvlanMode},
    task::Endpoint,
};
use std::net::{IpAddr, Ipv4Addr};

use crate::{
    migration,
    reply::Rejection,
    state::{Network, State},
};

/// The second bytes for an automatic MAC address whose usual one a user has given to another container.
const OTHER_PREFIXES: std::ops::RangeInclusive<u8> = 0x44..=0xff;

/// Whether the endpoint's MAC address is not the one that follows from its IPv4 address.
pub(crate) fn has_other_mac(endpoint: &Endpoint) -> bool {
    endpoint.v4.map(MacAddr::of_v4) != Some(endpoint.mac)
}

impl State {
    /// The network, and those that share its LAN.
    fn on_same_link(&self, id: NetworkId) -> Vec<&Network> {
        let Some(network) = self.networks.get(&id) else { return Vec::new() };
        [network].into_iter().chain(self.lan_of(network).into_iter().flat_map(|lan| lan.others)).collect()
    }

    /// The MAC address for a new endpoint with this address.
    pub(crate) fn free_mac(&self, network: NetworkId, ip: Option<Ipv4Addr>) -> MacAddr {
        let usual = MacAddr::of_v4(ip.expect("every network has an IPv4 subnet"));
        let is_free = |mac: &MacAddr| {
            let mut users = self.other_macs.range((*mac, NetworkId(0))..=(*mac, NetworkId(u64::MAX)));
            !users.any(|(_, on)| self.on_same_link(network).iter().any(|it| it.id == *on))
                && self.lans.given_up.values().all(|it| it.mac != *mac)
        };
        let MacAddr([first, _, a, b, c, d]) = usual;
        let others = OTHER_PREFIXES.map(|second| MacAddr([first, second, a, b, c, d]));
        [usual].into_iter().chain(others).find(is_free).unwrap_or(usual)
    }

    /// Refuses a MAC address that a user asks for, if something else has it.
    pub(crate) fn refuse_mac_on(&self, network: NetworkId, mac: MacAddr) -> Result<(), Rejection> {
        let lan = self.networks.get(&network).filter(|it| self.lan_of(it).is_some());
        if lan.is_some_and(
            |it| matches!(&it.spec.driver, Driver::Macvlan(options) if options.mode == MacvlanMode::Passthru),
        ) {
            return Err(
                Invalid::because("mac-address", mac, "a passthru link has the MAC address of its parent").into()
            );
        }
        let on_lan = lan.is_some();
        let given_up = || self.lans.given_up.values().find(|it| on_lan && it.mac == mac).map(|it| it.name.clone());
        let holder = self.on_same_link(network).into_iter().find_map(|it| self.holder_of_mac(it, mac));
        holder
            .or_else(given_up)
            .map_or(Ok(()), |holder| Err(Rejection::AddressTaken { address: mac.to_string(), holder }))
    }

    fn holder_of_mac(&self, network: &Network, mac: MacAddr) -> Option<String> {
        let id = network.id;
        let is_gateways = |ip: IpAddr| matches!(ip, IpAddr::V4(ip) if MacAddr::of_v4(ip) == mac);
        if self.level >= migration::KNOWS_LANS && network.subnets().any(|subnet| is_gateways(subnet.gateway)) {
            return Some(format!("the gateway of network {}", network.name()));
        }
        let containers = self.containers_of_network(id).map(|c| (c.spec.name.to_string(), &c.endpoints));
        let tasks = self.tasks_of_network(id).map(|t| (t.name(), &t.endpoints));
        let holder = containers.chain(tasks).find(|(_, all)| all.iter().any(|e| e.network == id && e.mac == mac));
        let guest = || self.guests_of_network(id).find(|guest| guest.assigned.endpoint.mac == mac);
        let host = || self.hosts_of_network(id).find(|(_, it)| it.mac == mac).map(|(node, _)| self.hostname(node));
        holder
            .map(|(holder, _)| holder)
            .or_else(|| guest().map(|guest| guest.assigned.spec.name().to_owned()))
            .or_else(host)
    }

    /// Enters an endpoint in the indexes.
    pub(crate) fn index_endpoint(&mut self, id: WorkloadId, endpoint: &Endpoint) {
        self.tasks_by_network.insert((endpoint.network, id));
        if self.level >= migration::KNOWS_LANS && has_other_mac(endpoint) {
            self.other_macs.insert((endpoint.mac, endpoint.network));
        }
    }

    pub(crate) fn unindex_endpoint(&mut self, id: WorkloadId, endpoint: &Endpoint) {
        self.tasks_by_network.remove(&(endpoint.network, id));
        if has_other_mac(endpoint) {
            self.other_macs.remove(&(endpoint.mac, endpoint.network));
        }
    }

    /// The endpoints of all tasks, containers, guests and hosts.
    pub fn endpoints(&self) -> impl Iterator<Item = (WorkloadId, &Endpoint)> {
        let tasks = self.tasks.values().flat_map(|it| it.endpoints.iter().map(|endpoint| (it.id, endpoint)));
        let containers = self.containers.values().flat_map(|it| it.endpoints.iter().map(|endpoint| (it.id, endpoint)));
        let hosts = self.host_endpoints.iter().map(|((_, node), it)| (EndpointAssignment::key_of_host(*node), it));
        tasks.chain(containers).chain(self.guests.values().map(|it| (it.id, &it.assigned.endpoint))).chain(hosts)
    }

    /// Takes the endpoints of an earlier level as they are. Findings name those that share an address.
    pub(crate) fn adopt_endpoints(&mut self) {
        let before = self.clone();
        before.endpoints().for_each(|(id, endpoint)| self.index_endpoint(id, endpoint));
        self.lans.unchecked_up_to = self.last_id;
    }
}
