//! The ports that every host publishes for a service.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use super::RoutesAssignment;
use crate::{
    LogIndex, NodeId,
    mesh::MeshBackend,
    port::{IngressPort, Protocol},
};

/// The ingress ports of a service, and the hosts to which they lead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IngressAssignment {
    pub ports: Vec<IngressPort>,
    /// The hosts with tasks that serve, that are finishing existing connections, or that are being restarted.
    pub hosts: BTreeMap<NodeId, IngressHost>,
    /// All addresses of the `hosts` that take part in the routing mesh. Connections from these addresses cannot be
    /// answered through another host.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub own: BTreeSet<IpAddr>,
    /// Whether the service's connections take the half of the routing mesh that has the links of a [`crate::tunnel::Turn`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// The former versions of the service whose ports differ from `ports`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former: BTreeMap<LogIndex, FormerIngress>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routes: Option<RoutesAssignment>,
}

/// The ports that lead to the tasks of a former version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FormerIngress {
    pub ports: Vec<IngressPort>,
    /// How many of each host's serving tasks have this version.
    pub tasks: BTreeMap<NodeId, u32>,
}

/// What clients see of a port.
type Outside = (u16, Protocol, Option<IpAddr>);

fn outside(port: &IngressPort) -> Outside {
    (port.port, port.protocol, port.host_ip())
}

impl IngressAssignment {
    /// The published ports of all versions, each once.
    pub fn all_ports(&self) -> Vec<&IngressPort> {
        let mut all: Vec<&IngressPort> = self.ports.iter().collect();
        if !self.former.is_empty() {
            let mut seen: BTreeSet<Outside> = self.ports.iter().map(outside).collect();
            all.extend(self.former.values().flat_map(|former| &former.ports).filter(|port| seen.insert(outside(port))));
        }
        all
    }

    /// Prepares lookups by port. A service may publish thousands.
    pub fn index(&self) -> IngressIndex<'_> {
        let targets = |ports: &[IngressPort]| ports.iter().rev().map(|port| (outside(port), port.target)).collect();
        let former = self.former.iter().map(|(version, former)| (*version, targets(&former.ports))).collect();
        IngressIndex { row: self, newest: targets(&self.ports), former }
    }
}

/// The targets of a service's ports in each of its versions.
#[derive(Debug)]
pub struct IngressIndex<'a> {
    pub row: &'a IngressAssignment,
    newest: BTreeMap<Outside, u16>,
    former: BTreeMap<LogIndex, BTreeMap<Outside, u16>>,
}

impl IngressIndex<'_> {
    /// The port of the container to which a published port leads in this version, if the version has that port.
    pub fn target(&self, port: &IngressPort, version: LogIndex) -> Option<u16> {
        self.former.get(&version).unwrap_or(&self.newest).get(&outside(port)).copied()
    }

    /// How many tasks of a host serve a published port.
    pub fn serving(&self, port: &IngressPort, node: NodeId) -> u32 {
        let (mut newest, mut serving) = (self.row.hosts.get(&node).map_or(0, |host| host.tasks), 0);
        for (version, former) in &self.row.former {
            let tasks = former.tasks.get(&node).copied().unwrap_or(0);
            newest = newest.saturating_sub(tasks);
            serving += if self.target(port, *version).is_some() { tasks } else { 0 };
        }
        serving + if self.newest.contains_key(&outside(port)) { newest } else { 0 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IngressHost {
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    /// How many tasks serve there.
    pub tasks: u32,
    /// Whether the managers do not know what has become of its tasks. It is listed for the case that it returns while they are away.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_silent: bool,
    /// How the routing mesh reaches the host. `None`: it has no node index, so it is reached at the published port
    /// itself.
    #[serde(rename = "relayed", default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshBackend>,
}
