//! Networks.

mod options;

use ipnet::IpNet;
use serde::Serialize;
use shoal_proto::pb;
use std::{collections::BTreeMap, net::IpAddr};

use crate::{
    Empty, Labels, is_default,
    text::{listed, some_id, time},
};
pub use options::DriverOptions;

/// A row of `network ls`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Row {
    pub created_at: String,
    pub driver: String,
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "IPv6")]
    pub ipv6: String,
    pub internal: String,
    pub labels: String,
    pub name: String,
    /// swarm or local
    pub scope: String,
    /// The network's host, if its scope is local.
    pub node: String,
    pub subnets: String,
    /// open, learn or enforce. Only overlays have one.
    pub policy: String,
}

pub fn row(n: &pb::Network) -> Row {
    let spec = n.spec.clone().unwrap_or_default();
    Row {
        created_at: time(n.created_ms),
        driver: spec.driver,
        id: some_id("net", n.id),
        ipv6: spec.ipv6.to_string(),
        internal: spec.internal.to_string(),
        labels: listed(&spec.labels),
        name: spec.name,
        scope: scope(n).to_owned(),
        node: n.node_name.clone(),
        subnets: n.subnets.iter().map(|s| s.subnet.as_str()).collect::<Vec<_>>().join(","),
        policy: n.policy.clone(),
    }
}

/// Docker's name for the cluster's scope is `swarm`.
fn scope(n: &pb::Network) -> &str {
    if n.scope == "cluster" { "swarm" } else { &n.scope }
}

/// The name and driver of the networks that every host has besides the default bridge. Managers do not know them,
/// because they have no addresses.
pub const PREDEFINED: [(&str, &str); 2] = [("host", "host"), ("none", "null")];

/// A network that exists on every host and has no addresses.
pub fn predefined(name: &str, driver: &str) -> pb::Network {
    let spec = pb::NetworkSpec { name: name.to_owned(), driver: driver.to_owned(), ..Default::default() };
    pb::Network { spec: Some(spec), scope: "local".to_owned(), ..Default::default() }
}

/// By host name: whether the host's kernel is configured as the network needs it, or why the host did not answer.
pub type NetworkChecks = BTreeMap<String, Result<pb::CheckNetworkReply, String>>;

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Network {
    pub name: String,
    pub id: String,
    pub created: String,
    pub scope: String,
    pub driver: String,
    #[serde(rename = "EnableIPv4")]
    pub enable_ipv4: bool,
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    #[serde(rename = "IPAM")]
    pub ipam: Ipam,
    pub internal: bool,
    pub attachable: bool,
    pub ingress: bool,
    pub config_from: ConfigFrom,
    pub config_only: bool,
    pub containers: BTreeMap<String, Member>,
    pub options: BTreeMap<String, String>,
    pub labels: Labels,
    // Shoal's own fields.
    pub node: String,
    #[serde(rename = "VNI")]
    pub vni: u32,
    #[serde(rename = "MTU")]
    pub mtu: u32,
    pub allow_overlap: bool,
    pub policy: String,
    pub hosts: BTreeMap<String, HostCheck>,
    pub leases: BTreeMap<String, Lease>,
    /// The addresses that empty slots keep for their next tasks.
    pub reservations: BTreeMap<String, Lease>,
    /// The addresses of the hosts, if the network has host access.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub host_addresses: BTreeMap<String, Lease>,
    pub services: BTreeMap<String, VirtualIps>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Ipam {
    pub driver: &'static str,
    pub options: Empty,
    pub config: Vec<Subnet>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Subnet {
    pub subnet: String,
    #[serde(skip_serializing_if = "is_default")]
    pub gateway: String,
    #[serde(rename = "IPRange", skip_serializing_if = "is_default")]
    pub ip_range: String,
    #[serde(skip_serializing_if = "is_default")]
    pub auxiliary_addresses: BTreeMap<String, String>,
    // Shoal's own fields.
    /// The number of assignable addresses. Text, because an IPv6 subnet has more than a JSON number can hold.
    pub addresses: String,
    pub used: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigFrom {
    pub network: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    pub name: String,
    pub mac_address: String,
    #[serde(rename = "IPv4Address")]
    pub ipv4_address: String,
    #[serde(rename = "IPv6Address")]
    pub ipv6_address: String,
    pub node: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostCheck {
    /// It is `None` if the host did not answer.
    pub kernel_agrees: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub differences: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// This and the counts are only known for an overlay, from a host that has answered.
    #[serde(rename = "VTEP", skip_serializing_if = "Option::is_none")]
    pub vtep: Option<String>,
    #[serde(rename = "FDB", skip_serializing_if = "Option::is_none")]
    pub fdb: Option<Entries>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub neighbours: Option<Entries>,
}

/// How many entries a VXLAN link should have, and how many the kernel has.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Entries {
    pub desired: u64,
    pub actual: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Lease {
    #[serde(rename = "IPv4")]
    pub ipv4: String,
    #[serde(rename = "IPv6")]
    pub ipv6: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VirtualIps {
    #[serde(rename = "VIPv4")]
    pub v4: String,
    #[serde(rename = "VIPv6")]
    pub v6: String,
}

pub fn host_checks(checks: &NetworkChecks) -> BTreeMap<String, HostCheck> {
    checks.iter().map(|(name, reply)| (name.clone(), host_check(reply.clone()))).collect()
}

fn host_check(reply: Result<pb::CheckNetworkReply, String>) -> HostCheck {
    match reply {
        Ok(checked) => HostCheck {
            kernel_agrees: Some(checked.differences.is_empty()),
            differences: Some(checked.differences),
            generation: Some(checked.generation),
            error: None,
            fdb: checked.vxlan.as_ref().map(|it| Entries { desired: it.desired_fdb, actual: it.actual_fdb }),
            neighbours: checked
                .vxlan
                .as_ref()
                .map(|it| Entries { desired: it.desired_neighbours, actual: it.actual_neighbours }),
            vtep: checked.vxlan.map(|it| it.vtep),
        },
        Err(why) => HostCheck { error: Some(why), ..HostCheck::default() },
    }
}

pub fn inspected(n: &pb::Network, checks: &NetworkChecks) -> Network {
    let spec = n.spec.clone().unwrap_or_default();
    let has_v4 = n.subnets.iter().any(|s| s.subnet.parse::<IpNet>().is_ok_and(|net| net.addr().is_ipv4()));
    let vips = n.users.iter().filter(|u| u.kind == "vip");
    let leases = n.users.iter().filter(|u| u.kind == "lease");
    let members = n.users.iter().filter(|u| u.kind == "host");
    let containers = n.users.iter().filter(|u| !["vip", "lease", "host"].contains(&u.kind.as_str()));
    Network {
        options: options(&spec),
        name: spec.name,
        id: some_id("net", n.id),
        created: time(n.created_ms),
        scope: scope(n).to_owned(),
        driver: spec.driver,
        enable_ipv4: has_v4 || n.subnets.is_empty(),
        enable_ipv6: spec.ipv6,
        ipam: Ipam { driver: "default", options: Empty {}, config: n.subnets.iter().cloned().map(subnet).collect() },
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: false,
        config_from: ConfigFrom::default(),
        config_only: false,
        containers: containers.map(|u| (some_id(kind(u), u.id), member(n, u))).collect(),
        labels: spec.labels,
        node: n.node_name.clone(),
        vni: n.vni,
        mtu: n.mtu,
        allow_overlap: spec.allow_overlap,
        policy: n.policy.clone(),
        hosts: host_checks(checks),
        leases: leases.map(by_name).collect(),
        reservations: n.reservations.iter().map(by_name).collect(),
        host_addresses: members.map(by_name).collect(),
        services: vips.map(|u| (u.name.clone(), VirtualIps { v4: u.v4.clone(), v6: u.v6.clone() })).collect(),
    }
}

fn by_name(user: &pb::NetworkUser) -> (String, Lease) {
    (user.name.clone(), Lease { ipv4: user.v4.clone(), ipv6: user.v6.clone() })
}

/// Tasks and containers share one sequence of ids.
fn kind(user: &pb::NetworkUser) -> &'static str {
    if user.kind == "guest" { "guest" } else { "task" }
}

fn subnet(s: pb::Subnet) -> Subnet {
    Subnet {
        used: s.used_in_range(),
        subnet: s.subnet,
        gateway: s.gateway,
        ip_range: s.ip_range,
        auxiliary_addresses: s.aux_addresses,
        addresses: s.addresses,
    }
}

fn member(n: &pb::Network, u: &pb::NetworkUser) -> Member {
    Member {
        name: u.name.clone(),
        mac_address: u.mac.clone(),
        ipv4_address: with_length(n, &u.v4),
        ipv6_address: with_length(n, &u.v6),
        node: u.node.clone(),
    }
}

/// The address with its subnet's prefix length: `10.0.0.2/24`.
pub fn with_length(n: &pb::Network, address: &str) -> String {
    let Ok(ip) = address.parse::<IpAddr>() else { return address.to_owned() };
    let mut subnets = n.subnets.iter().filter_map(|s| s.subnet.parse::<IpNet>().ok());
    let found = subnets.find(|net| net.contains(&ip));
    found.map_or_else(|| address.to_owned(), |net| format!("{address}/{}", net.prefix_len()))
}

/// The options as `--opt` takes them.
fn options(spec: &pb::NetworkSpec) -> BTreeMap<String, String> {
    let mut out = BTreeMap::new();
    let mut option = |key: &str, value: &str| {
        if !value.is_empty() {
            out.insert(key.to_owned(), value.to_owned());
        }
    };
    if let Some(bridge) = &spec.bridge {
        let yes = |yes: bool| if yes { "true" } else { "false" };
        option("com.docker.network.bridge.name", &bridge.link);
        option("com.docker.network.bridge.enable_icc", yes(!bridge.no_icc));
        option("com.docker.network.bridge.enable_ip_masquerade", yes(!bridge.no_masquerade));
        option("com.docker.network.bridge.host_binding_ipv4", &bridge.host_binding);
        option("com.docker.network.bridge.default_bridge", if bridge.is_default { "true" } else { "" });
    }
    if let Some(encrypted) = spec.encrypted {
        option("encrypted", if encrypted { "true" } else { "false" });
    }
    option("host-access", if spec.host_access { "true" } else { "" });
    if let Some(macvlan) = &spec.macvlan {
        option("parent", &macvlan.parent);
        option("macvlan_mode", &macvlan.mode);
        for (node, parent) in &macvlan.parents {
            option(&format!("parent@{node}"), parent);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn inspected(n: &pb::Network, checks: &NetworkChecks) -> Value {
        json!(super::inspected(n, checks))
    }

    fn blue() -> pb::Network {
        let user = |id, name: &str, kind: &str, v4: &str, v6: &str| pb::NetworkUser {
            id,
            name: name.into(),
            kind: kind.into(),
            v4: v4.into(),
            v6: v6.into(),
            ..Default::default()
        };
        let aux = BTreeMap::from([("router".to_owned(), "10.0.1.5".to_owned())]);
        let v4 = pb::Subnet {
            subnet: "10.0.1.0/24".into(),
            gateway: "10.0.1.1".into(),
            aux_addresses: aux,
            addresses: "252".into(),
            used: 3,
            ..Default::default()
        };
        let v6 = pb::Subnet { subnet: "fd00::/64".into(), ip_range: "fd00::/80".into(), ..Default::default() };
        let labels = BTreeMap::from([("a".to_owned(), "1".to_owned()), ("b".to_owned(), "2".to_owned())]);
        let spec =
            pb::NetworkSpec { name: "blue".into(), driver: "overlay".into(), ipv6: true, labels, ..Default::default() };
        pb::Network {
            policy: "open".into(),
            id: 4,
            spec: Some(spec),
            vni: 4096,
            subnets: vec![v4, v6],
            created_ms: 1_000,
            users: vec![
                user(9, "web", "vip", "10.0.1.2", "fd00::2"),
                user(13, "web.1", "task", "10.0.1.3", "fd00::3"),
                user(14, "by-hand", "container", "10.0.1.4", ""),
                // Two hosts may each have a container with the same name.
                user(15, "by-hand", "container", "10.0.1.6", ""),
            ],
            reservations: vec![user(9, "web.2", "reservation", "10.0.1.7", "fd00::7")],
            scope: "cluster".into(),
            node_name: String::new(),
            hosts: Vec::new(),
            mtu: 1450,
        }
    }

    #[test]
    fn a_row_has_dockers_names_and_text_only() {
        let want = json!({
            "CreatedAt": "1970-01-01T00:00:01.000Z", "Driver": "overlay", "ID": "net-4", "IPv6": "true",
            "Internal": "false", "Labels": "a=1,b=2", "Name": "blue", "Scope": "swarm", "Node": "",
            "Subnets": "10.0.1.0/24,fd00::/64", "Policy": "open",
        });
        assert_eq!(json!(&row(&blue())), want);
    }

    #[test]
    fn inspect_has_dockers_shape_and_our_own_fields() {
        let vtep = "192.0.2.2".to_owned();
        let vxlan = Some(pb::VxlanEntries { vtep, desired_fdb: 2, desired_neighbours: 3, ..Default::default() });
        let lacks = pb::CheckNetworkReply { generation: 7, differences: vec!["ip netns add net-4".to_owned()], vxlan };
        let checks = NetworkChecks::from([
            ("m1".to_owned(), Ok(pb::CheckNetworkReply { generation: 7, differences: Vec::new(), vxlan: None })),
            ("w1".to_owned(), Ok(lacks)),
            ("w2".to_owned(), Err("no answer".to_owned())),
        ]);
        let want = json!({
            "Name": "blue", "Id": "net-4", "Created": "1970-01-01T00:00:01.000Z", "Scope": "swarm",
            "Driver": "overlay", "EnableIPv4": true, "EnableIPv6": true,
            "IPAM": { "Driver": "default", "Options": {}, "Config": [
                { "Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1", "AuxiliaryAddresses": { "router": "10.0.1.5" },
                  "Addresses": "252", "Used": 3 },
                { "Subnet": "fd00::/64", "IPRange": "fd00::/80", "Addresses": "", "Used": 0 },
            ] },
            "Internal": false, "Attachable": false, "Ingress": false, "ConfigFrom": { "Network": "" },
            "ConfigOnly": false,
            "Containers": {
                "task-13": { "Name": "web.1", "MacAddress": "", "IPv4Address": "10.0.1.3/24",
                             "IPv6Address": "fd00::3/64", "Node": "" },
                "task-14": { "Name": "by-hand", "MacAddress": "", "IPv4Address": "10.0.1.4/24",
                             "IPv6Address": "", "Node": "" },
                "task-15": { "Name": "by-hand", "MacAddress": "", "IPv4Address": "10.0.1.6/24",
                             "IPv6Address": "", "Node": "" },
            },
            "Options": {}, "Labels": { "a": "1", "b": "2" },
            "Node": "", "VNI": 4096, "MTU": 1450, "AllowOverlap": false, "Policy": "open",
            "Leases": {}, "Services": { "web": { "VIPv4": "10.0.1.2", "VIPv6": "fd00::2" } },
            "Reservations": { "web.2": { "IPv4": "10.0.1.7", "IPv6": "fd00::7" } },
            "Hosts": {
                "m1": { "KernelAgrees": true, "Differences": [], "Generation": 7 },
                "w1": { "KernelAgrees": false, "Differences": ["ip netns add net-4"], "Generation": 7,
                        "VTEP": "192.0.2.2", "FDB": { "Desired": 2, "Actual": 0 },
                        "Neighbours": { "Desired": 3, "Actual": 0 } },
                "w2": { "KernelAgrees": null, "Error": "no answer" },
            },
        });
        assert_eq!(inspected(&blue(), &checks), want);
    }

    #[test]
    fn predefined_networks_are_shown_without_an_id() {
        let none = predefined("none", "null");
        assert_eq!((row(&none).id, row(&none).scope), (String::new(), "local".to_owned()));
        assert_eq!(inspected(&none, &NetworkChecks::new())["IPAM"]["Config"], json!([]));
    }
}
