//! A container's endpoints, as `inspect` shows them.

use ipnet::IpNet;
use serde::Serialize;
use shoal_proto::pb;
use std::{collections::BTreeMap, net::IpAddr};

use crate::{is_default, text::some_id};

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointSettings {
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    #[serde(rename = "IPAddress")]
    pub ip_address: String,
    #[serde(rename = "IPPrefixLen")]
    pub ip_prefix_len: u8,
    pub gateway: String,
    #[serde(rename = "GlobalIPv6Address")]
    pub global_ipv6_address: String,
    #[serde(rename = "GlobalIPv6PrefixLen")]
    pub global_ipv6_prefix_len: u8,
    #[serde(rename = "IPv6Gateway")]
    pub ipv6_gateway: String,
    pub mac_address: String,
    pub aliases: Vec<String>,
    pub links: Vec<String>,
    pub gw_priority: i32,
    #[serde(rename = "IPAMConfig")]
    pub ipam_config: Option<EndpointAddresses>,
    // Shoal's own fields.
    pub link: String,
}

/// The addresses that the user has asked for.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct EndpointAddresses {
    #[serde(rename = "IPv4Address")]
    pub v4: String,
    #[serde(rename = "IPv6Address")]
    pub v6: String,
}

pub(super) fn networks(c: &pb::Container, spec: &pb::RunSpec) -> BTreeMap<String, EndpointSettings> {
    let mut networks = BTreeMap::new();
    for (n, endpoint) in c.endpoints.iter().enumerate() {
        let wish = spec.networks.get(n).cloned().unwrap_or_default();
        let attached = c.networks.get(n).cloned().unwrap_or_default();
        let (ip_prefix_len, gateway) = way_out(&attached, &endpoint.v4);
        let (global_ipv6_prefix_len, ipv6_gateway) = way_out(&attached, &endpoint.v6);
        let settings = EndpointSettings {
            network_id: some_id("net", endpoint.network),
            ip_address: endpoint.v4.clone(),
            ip_prefix_len,
            gateway,
            global_ipv6_address: endpoint.v6.clone(),
            global_ipv6_prefix_len,
            ipv6_gateway,
            mac_address: endpoint.mac.clone(),
            aliases: wish.aliases,
            links: wish.links.iter().map(|l| format!("{}:{}", l.container, l.alias)).collect(),
            gw_priority: wish.gw_priority,
            ipam_config: Some(EndpointAddresses { v4: wish.v4, v6: wish.v6 }).filter(|asked| !is_default(asked)),
            link: format!("eth{}", endpoint.link),
        };
        networks.insert(attached.name, settings);
    }
    if matches!(spec.stack.as_str(), "host" | "none") {
        networks.insert(spec.stack.clone(), EndpointSettings::default());
    }
    networks
}

/// The prefix length and the gateway of the address's subnet; 0 and empty if there is no address.
fn way_out(attached: &pb::Attached, address: &str) -> (u8, String) {
    let Ok(address) = address.parse::<IpAddr>() else { return (0, String::new()) };
    let mut subnets = attached.subnets.iter().filter_map(|s| Some((s.subnet.parse::<IpNet>().ok()?, s)));
    let found = subnets.find(|(net, _)| net.contains(&address));
    found.map(|(net, subnet)| (net.prefix_len(), subnet.gateway.clone())).unwrap_or_default()
}
