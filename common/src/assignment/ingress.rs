//! The ports that every host publishes for a service.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use crate::{LogIndex, NodeId, mesh::MeshBackend, port::IngressPort};

/// The ingress ports of a service, and the hosts to which they lead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IngressAssignment {
    pub ports: Vec<IngressPort>,
    /// The hosts with tasks that serve, or that are finishing existing connections.
    pub hosts: BTreeMap<NodeId, IngressHost>,
    /// All addresses of the `hosts` that take part in the routing mesh. Connections from these addresses cannot be
    /// answered through another host.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub own: BTreeSet<IpAddr>,
    /// Whether the routing mesh has to encrypt the service's connections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// The former versions of the service whose ports differ from `ports`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former: BTreeMap<LogIndex, FormerIngress>,
}

/// The ports that lead to the tasks of a former version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FormerIngress {
    pub ports: Vec<IngressPort>,
    /// How many of each host's serving tasks have this version.
    pub tasks: BTreeMap<NodeId, u32>,
}

impl IngressAssignment {
    /// The published ports of all versions, each once.
    pub fn all_ports(&self) -> Vec<&IngressPort> {
        let mut all: Vec<&IngressPort> = self.ports.iter().collect();
        for port in self.former.values().flat_map(|former| &former.ports) {
            if !all.iter().any(|other| is_same_port(other, port)) {
                all.push(port);
            }
        }
        all
    }

    /// The port of the container to which a published port leads in this version, if the version has that port.
    pub fn target(&self, port: &IngressPort, version: LogIndex) -> Option<u16> {
        let ports = self.former.get(&version).map_or(&self.ports, |former| &former.ports);
        ports.iter().find(|own| is_same_port(own, port)).map(|own| own.target)
    }

    /// How many tasks of a host serve a published port.
    pub fn serving(&self, port: &IngressPort, node: NodeId) -> u32 {
        let has_it = |ports: &[IngressPort]| ports.iter().any(|own| is_same_port(own, port));
        let (mut newest, mut serving) = (self.hosts.get(&node).map_or(0, |host| host.tasks), 0);
        for former in self.former.values() {
            let tasks = former.tasks.get(&node).copied().unwrap_or(0);
            newest = newest.saturating_sub(tasks);
            serving += if has_it(&former.ports) { tasks } else { 0 };
        }
        serving + if has_it(&self.ports) { newest } else { 0 }
    }
}

/// Whether clients see no difference between the two ports.
fn is_same_port(a: &IngressPort, b: &IngressPort) -> bool {
    (a.port, a.protocol, a.host_ip()) == (b.port, b.protocol, b.host_ip())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IngressHost {
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    /// How many tasks serve there.
    pub tasks: u32,
    /// How the routing mesh reaches the host. `None`: it has no node index, so it is reached at the published port
    /// itself.
    #[serde(rename = "relayed", default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshBackend>,
}
