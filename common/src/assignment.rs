//! Everything that one host has to know, computed from the cluster's state at one [`Generation`].
//!
//! An assignment consists of ordered maps. So a change is a difference of maps: if one task moves, one task and one
//! endpoint cross the wire, not a network of thousands.

pub mod backends;
mod ingress;
mod networks;
pub mod offline;
mod patch;
mod routes;
mod tables;
#[cfg(test)]
mod tests;
mod workloads;

use imbl::OrdMap;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use crate::{
    Generation, LogIndex, NetworkId, NodeId, ServiceId, WorkloadId,
    copy::Copies,
    data::Claimed,
    floating::Duty,
    lan::LanAddresses,
    mesh::{MeshConfig, MeshPeer},
    name::Labels,
    node::Role,
    snapshot::SnapshotAssignment,
    task::Endpoint,
    timeline::{Position, Timeline},
    trust::Trust,
    tunnel::{TunnelDuty, Turn},
    views::Views,
};

pub use crate::delta::{MapDelta, Row, Table};
pub use ingress::{FormerIngress, IngressAssignment, IngressHost, IngressIndex};
pub use networks::{EndpointAssignment, NetworkAssignment, NetworkKind, ServiceAssignment, TunnelAssignment};
pub use patch::{BackendsPatch, IngressPatch};
pub use routes::{ProxyAssignment, RouteBackend, RouteFile, RoutesAssignment};
pub use tables::Store;
pub use workloads::{
    ContainerAssignment, GuestAssignment, LeaseTerm, LinkAssignment, PreparationAssignment, TaskAssignment,
};

/// The endpoints of one network. Clones share their common rows, so cloning and comparing cost only as much as they
/// differ.
pub type Endpoints = OrdMap<WorkloadId, Arc<EndpointAssignment>>;

/// The tunnels of other hosts. Clones share their rows, as with [`Endpoints`].
pub type Tunnels = OrdMap<NodeId, Arc<TunnelAssignment>>;

/// The hosts that may forward connections to this one. Clones share their rows, as with [`Endpoints`].
pub type IngressNodes = OrdMap<NodeId, MeshPeer>;

type ByNetwork<K, V> = BTreeMap<NetworkId, OrdMap<K, V>>;

// To add a table, add one line here and a message in `proto`. The letter is the prefix of the table's keys on a host's
// disk.
tables::assignment! {
    /// The networks of this node's tasks and containers, and its own bridges.
    b'n' networks: BTreeMap<NetworkId, NetworkAssignment>,
    /// Every endpoint of the networks in `networks`, on this node and elsewhere. No network has an empty map.
    b'e' endpoints: ByNetwork<WorkloadId, Arc<EndpointAssignment>>,
    /// Every service on the networks in `networks`.
    b's' services: BTreeMap<(NetworkId, ServiceId), ServiceAssignment>,
    /// The tasks of this node that have not ended.
    b't' tasks: BTreeMap<WorkloadId, Arc<TaskAssignment>>,
    /// The standalone containers of this node.
    b'c' containers: BTreeMap<WorkloadId, Arc<ContainerAssignment>>,
    /// The containers of other runtimes on this node.
    b'g' guests: BTreeMap<WorkloadId, Arc<GuestAssignment>>,
    /// The services that have ports on every host of the cluster, or routes.
    b'i' ingress: BTreeMap<ServiceId, Arc<IngressAssignment>>,
    /// The hosts with the links of a [`Turn`], this one included. Empty if this node sends nothing through such links.
    b'w' tunnels: OrdMap<NodeId, Arc<TunnelAssignment>>,
    /// The tasks that this node has to prepare for, before the tasks that they replace may end.
    #[serde(rename = "pulls")]
    b'p' preparations: BTreeMap<WorkloadId, PreparationAssignment>,
    /// All hosts of the routing mesh. Empty if no task of this node has a port on every host.
    #[serde(rename = "entries")]
    b'r' ingress_nodes: OrdMap<NodeId, MeshPeer>,
    /// The paths that services mount. Every host reports what it has there.
    #[serde(skip_serializing_if = "is_empty")]
    b'b' paths: OrdMap<ServiceId, Arc<MountedPaths>>,
}

fn is_empty<T: Default + PartialEq>(table: &T) -> bool {
    *table == T::default()
}

/// The paths of hosts that one service mounts ([`crate::service::Mount::checked_path`]).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountedPaths(pub BTreeSet<String>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeAssignment {
    pub id: NodeId,
    /// The role that the node's certificate should have. If it changes, the daemon renews the certificate, and starts
    /// or stops being a manager.
    pub role: Role,
    /// UDP port of VXLAN, the same on every host of the cluster.
    pub data_path_port: u16,
    /// The addresses of all managers, so that the agent can fail over to another one.
    pub managers: BTreeMap<NodeId, std::net::SocketAddr>,
    #[cfg(feature = "next-level")]
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub next_level: String,
    #[serde(default, skip_serializing_if = "TunnelDuty::is_none")]
    pub tunnel: TunnelDuty,
    /// `None`: the cluster has a transport, or no network asks for encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_turn: Option<Turn>,
    /// The other DNS schemas (Kubernetes, Mesos) in which the node's resolver also answers.
    #[serde(default, skip_serializing_if = "Views::is_off")]
    pub views: Views,
    /// The node's hostname, which templates in service specs can use.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    /// The volumes that hold the data of services. The host refuses to remove them.
    #[serde(default, skip_serializing_if = "Claimed::is_empty")]
    pub claimed: Claimed,
    #[serde(default, skip_serializing_if = "Trust::is_empty")]
    pub trust: Trust,
    /// The node's part in the routing mesh. `None`: it has no node index, or no service publishes an ingress port.
    #[serde(rename = "relaying", default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshConfig>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub floating: BTreeMap<IpAddr, Duty>,
    /// `None`: the cluster has no route, or this host runs no proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<ProxyAssignment>,
    #[serde(default, skip_serializing_if = "SnapshotAssignment::is_empty")]
    pub snapshots: SnapshotAssignment,
    /// Whether the managers record the writable mounts of tasks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reports_mounts: bool,
    /// The addresses of the host's workloads that have ended or were given up, and that pass to no other host before its report.
    #[serde(default, skip_serializing_if = "LanAddresses::is_empty")]
    pub given_up: LanAddresses,
    /// The subnets of the overlays with host access on which this host has no address, and to which it has no other way.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub out_of_reach: BTreeSet<IpNet>,
    /// The subnets of the overlays with host access that must not take this host's default route.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub barriers: BTreeSet<IpNet>,
    /// The timeline of the assignment's generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Timeline>,
    /// The hosts whose tasks other hosts do not reach. See [`backends::correct`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub cut_off: BTreeSet<NodeId>,
    /// The services of whose ended tasks the host keeps the output. It deletes that of all others.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub keeps_logs: BTreeSet<ServiceId>,
    /// The writable copies in the volumes that its tasks mount, or that slots have claimed there.
    #[serde(default, skip_serializing_if = "Copies::is_empty")]
    pub copies: Copies,
}

/// An assignment or a change that the host cannot accept.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("received an outdated assignment: generation {got}, but this host has {have}")]
    Older { have: Generation, got: Generation },
    /// The same generation arrived with other content. Either two managers have different states, or their versions
    /// compute different assignments at the same level.
    #[error("received two different assignments for generation {have}")]
    Other { have: Generation },
    #[error("received a change from generation {from}, but this host has {have}: some changes were missed")]
    Gap { have: Generation, from: Generation },
}

impl Assignment {
    pub fn position(&self) -> Position {
        Position { index: LogIndex(self.generation.0), timeline: self.node.as_ref().and_then(|node| node.timeline) }
    }

    /// The other DNS schemas in which the node's resolver also answers.
    pub fn views(&self) -> Views {
        self.node.as_ref().map(|node| node.views.clone()).unwrap_or_default()
    }

    /// Whether the connections of this service cross the routing mesh inside a tunnel.
    pub fn encrypts_mesh(&self, row: &IngressAssignment) -> bool {
        row.encrypted || self.node.as_ref().is_some_and(|node| node.tunnel.encrypts())
    }

    /// The container whose network stack this one uses, which is usually the container itself.
    pub fn netns_owner(&self, id: WorkloadId) -> WorkloadId {
        self.containers.get(&id).and_then(|container| container.spec.networking.shared()).unwrap_or(id)
    }

    /// The containers that share another's network stack, as pairs of the stack's owner and the container.
    pub fn sharing(&self) -> impl Iterator<Item = (WorkloadId, WorkloadId)> {
        self.containers.iter().filter_map(|(id, container)| Some((container.spec.networking.shared()?, *id)))
    }

    /// The endpoints of a task, container or guest of this node.
    pub fn local_endpoints(&self, id: WorkloadId) -> &[Endpoint] {
        let id = self.netns_owner(id);
        let task = self.tasks.get(&id).map(|task| &task.endpoints[..]);
        let container = || self.containers.get(&id).map(|container| &container.endpoints[..]);
        let guest = || self.guests.get(&id).map(|guest| std::slice::from_ref(&guest.endpoint));
        task.or_else(container).or_else(guest).unwrap_or_default()
    }

    /// The endpoint of this host itself, on a network with host access.
    pub fn host_endpoint(&self, network: NetworkId) -> Option<&Endpoint> {
        let row = self.endpoints.get(&network)?.get(&EndpointAssignment::key_of_host(self.node.as_ref()?.id))?;
        row.is_host.then_some(&row.endpoint)
    }

    /// Whether a guest gets default routes through its network. A container with several interfaces has one guest for
    /// each. The first of them that can have default routes gets them.
    pub fn routes_guest(&self, id: WorkloadId) -> bool {
        let Some(container) = self.guests.get(&id).map(|guest| &guest.spec.key.container) else { return false };
        let has_way_out = |guest: &GuestAssignment| {
            let network = self.networks.get(&guest.endpoint.network);
            guest.spec.key.container == *container && network.is_some_and(|network| !network.internal)
        };
        self.guests.iter().find(|(_, guest)| has_way_out(guest)).is_some_and(|(first, _)| *first == id)
    }

    /// Replaces the whole assignment with a newer one. An equal assignment of the same generation is accepted too,
    /// because a reconnect sends it again.
    pub fn replace(&mut self, next: Assignment) -> Result<(), Refused> {
        if next.generation < self.generation {
            return Err(Refused::Older { have: self.generation, got: next.generation });
        }
        if next.generation == self.generation && self.node.is_some() && *self != next {
            return Err(Refused::Other { have: self.generation });
        }
        *self = next;
        Ok(())
    }

    /// Saves memory: a task in `delta` whose spec equals one in this assignment gets a pointer to that spec.
    pub fn share_specs_with(&self, delta: &mut AssignmentDelta) {
        if delta.tasks.upsert.is_empty() {
            return;
        }
        let version = |task: &TaskAssignment| (task.service, task.spec_version);
        let held: BTreeMap<_, _> = self.tasks.values().map(|task| (version(task), &task.container)).collect();
        for task in delta.tasks.upsert.values_mut() {
            if let Some(same) = held.get(&version(task)).filter(|held| ***held == task.container) {
                Arc::make_mut(task).container = Arc::clone(same);
            }
        }
    }

    /// Applies a change. After [`Refused::Gap`], the caller requests the whole assignment.
    pub fn fold(&mut self, delta: AssignmentDelta) -> Result<(), Refused> {
        if delta.to < self.generation {
            return Err(Refused::Older { have: self.generation, got: delta.to });
        }
        if delta.from != self.generation {
            return Err(Refused::Gap { have: self.generation, from: delta.from });
        }
        self.fold_rows(&delta);
        (self.generation, self.node) = (delta.to, delta.node);
        Ok(())
    }
}
