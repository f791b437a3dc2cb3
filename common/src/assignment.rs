//! Everything that one host has to know, computed from the cluster's state at one [`Generation`].
//!
//! An assignment consists of ordered maps. So a change is a difference of maps: if one task moves, one task and one
//! endpoint cross the wire, not a network of thousands.

pub mod backends;
mod ingress;
pub mod offline;
mod patch;
mod routes;
mod tables;
#[cfg(test)]
mod tests;

use imbl::OrdMap;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use crate::{
    Alias, Generation, LinkName, LogIndex, Mtu, Name, NetworkId, NodeId, ServiceId, Subnet, Timestamp, Vni, Vtep,
    WorkloadId,
    container::{RunSpec, RunStatus, Wanted},
    copy::Copies,
    data::{Claimed, VolumeInstances},
    floating::Duty,
    guest::GuestSpec,
    health::StartChecks,
    lan::LanAddresses,
    mesh::{MeshConfig, MeshPeer},
    name::Labels,
    network::{BridgeOptions, MacvlanMode, StaticNames},
    node::{Role, Transport},
    owner::Owner,
    policy::{Allowed, PolicyMode},
    port::{ExposedPort, NamedPort, PublishedPort},
    service::{ContainerSpec, EndpointMode, Resources, RestartPolicy},
    snapshot::SnapshotAssignment,
    task::{DesiredState, Endpoint, Slot, Start, TaskState},
    timeline::{Position, Timeline},
    trust::Trust,
    tunnel::{PublicKey, TunnelDuty, TunnelPeer, Turn},
    views::Views,
    writable::SlotData,
};

pub use crate::delta::{MapDelta, Row, Table};
pub use ingress::{FormerIngress, IngressAssignment, IngressHost, IngressIndex};
pub use patch::{BackendsPatch, IngressPatch};
pub use routes::{ProxyAssignment, RouteBackend, RouteFile, RoutesAssignment};
pub use tables::Store;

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

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkAssignment {
    pub name: Name,
    /// The driver, with only those options that apply to this host.
    pub kind: NetworkKind,
    pub subnets: Vec<Subnet>,
    pub internal: bool,
    /// The MTU of the network's links. `None`: the underlay's MTU, minus VXLAN's overhead in an overlay.
    pub mtu: Option<Mtu>,
    /// The smallest underlay MTU of the hosts on an overlay; `None` for other networks. A host that sends larger
    /// packets than the link of another host carries loses them, and gets no error.
    #[serde(default)]
    pub underlay: Option<Mtu>,
    #[serde(default, skip_serializing_if = "PolicyMode::is_open")]
    pub policy: PolicyMode,
    /// See [`crate::network::NetworkSpec::ipv6_is_outgoing`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ipv6_is_outgoing: bool,
    #[serde(default, skip_serializing_if = "StaticNames::is_empty")]
    pub hosts: StaticNames,
    /// The team whose names those are. `None`: they are root's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named_by: Option<Owner>,
    /// Whether the managers wait for this host to confirm the prefix of the IPv4 subnet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_growing: bool,
}

/// How a network is realised on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum NetworkKind {
    Overlay {
        vni: Vni,
        /// Whether hosts encrypt what they send one another.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        encrypted: bool,
    },
    Bridge(BridgeOptions),
    Macvlan {
        parent: LinkName,
        mode: MacvlanMode,
    },
}

impl NetworkKind {
    /// `None` for a network that does not span hosts by itself.
    pub fn transport(&self) -> Option<Transport> {
        match self {
            Self::Overlay { encrypted, .. } => Some(Transport::of(*encrypted)),
            Self::Bridge(_) | Self::Macvlan { .. } => None,
        }
    }
}

/// Where a host's links of each [`Turn`] are, and their keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TunnelAssignment {
    pub vtep: Vtep,
    pub keys: BTreeMap<Turn, PublicKey>,
}

/// One endpoint of a network. Forwarding, neighbours, VIPs and names are derived from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EndpointAssignment {
    pub endpoint: Endpoint,
    pub node: NodeId,
    pub vtep: Vtep,
    /// `None` unless the cluster is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<TunnelPeer>,
    /// `None` for a standalone container.
    pub service: Option<ServiceId>,
    /// The name by which the container is found, such as `web.1`. Unique among live tasks of the network.
    pub task_name: String,
    /// Additional names of the endpoint: the hostname, if the user gave one, and the aliases on this network.
    pub aliases: Vec<String>,
    /// Whether DNS names and VIPs lead to the endpoint: its container runs, and is meant to. Other endpoints still get
    /// packets, so that existing connections can finish.
    pub serving: bool,
    /// The container may have its own firewall, so a missing answer does not prove that the path to its host is broken.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_filter: bool,
    /// DNS names resolve to this endpoint although it does not serve yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub early: bool,
    /// The endpoint's own names resolve to it, and not those of its service. Its host is silent, and it has its slot's data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_name: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// Whether this is the endpoint of the host itself, on a network with host access. It has no names.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_host: bool,
}

impl EndpointAssignment {
    /// The key of a host's own endpoint. No workload has it, because ids are unique over all kinds.
    pub fn key_of_host(node: NodeId) -> WorkloadId {
        WorkloadId(node.0)
    }

    pub fn is_named(&self) -> bool {
        self.serving || self.early
    }

    pub fn has_own_names(&self) -> bool {
        self.is_named() || self.keeps_name
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceAssignment {
    pub name: Name,
    pub aliases: Vec<Alias>,
    pub mode: EndpointMode,
    /// In mode `vip`, a service has one virtual IP for each address family of the network.
    pub vip4: Option<Ipv4Addr>,
    pub vip6: Option<Ipv6Addr>,
    pub ports: Vec<NamedPort>,
    /// The service's policy rules. Empty unless the network enforces them.
    #[serde(default, skip_serializing_if = "Allowed::is_empty")]
    pub allowed: Allowed,
    /// Whether the service was removed. It has no names any more, but its ending tasks keep their rights.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_removed: bool,
    /// See [`crate::setting::RESOLVE_SELF`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resolves_to_self: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskAssignment {
    pub service: ServiceId,
    pub service_name: Name,
    pub slot: Slot,
    /// The task's name, such as `web.1`.
    pub name: String,
    /// The tasks of one version share this spec, because a host may have thousands of tasks and a spec up to 1 MiB.
    pub container: Arc<ContainerSpec>,
    pub resources: Resources,
    /// The endpoints, in the order in which the user named the networks: eth0, eth1, …
    pub endpoints: Vec<Endpoint>,
    pub desired: DesiredState,
    /// The task's state as the managers know it ([`TaskState::for_host`]). The agent's reports continue from this state.
    pub known: TaskState,
    /// The log index of the service's last change of spec.
    pub spec_version: LogIndex,
    /// The ports that the task publishes on its host.
    #[serde(default)]
    pub ports: Vec<PublishedPort>,
    /// The service's labels. Empty unless a template in the spec needs them.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub service_labels: Labels,
    /// The volume instances that hold the slot's data. The task does not start with other instances of these volumes.
    #[serde(rename = "copies", default, skip_serializing_if = "VolumeInstances::is_empty")]
    pub instances: VolumeInstances,
    /// Whether the host may restart the task after a reboot if no manager answers. True if the service would replace it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resumes: bool,
    /// The directories that hold the slot's data, by their sources in the spec. The task does not start without them,
    /// even if its mount would create them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub directories: BTreeSet<String>,
    /// If set, the task may run only for this long after its host last asked the managers and was confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Duration>,
    /// For each port of the container that has a route, the port by which proxies reach it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub route_ports: BTreeMap<u16, u16>,
    #[serde(default, skip_serializing_if = "SlotData::is_empty")]
    pub data: SlotData,
    #[serde(default, skip_serializing_if = "StartChecks::is_empty")]
    pub start_checks: StartChecks,
    /// If set, the host restarts the task by this policy when it ends by itself and no manager answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<RestartPolicy>,
    /// Means nothing without a lease.
    #[serde(default, skip_serializing_if = "LeaseTerm::is_enforced")]
    pub lease_term: LeaseTerm,
    /// The task is known to be unhealthy, and runs on until the managers end it or a check succeeds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_recover: bool,
    /// See [`crate::setting::NEVER_PULLS`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_pulls: bool,
    /// Whether it may open no connection to the link-local addresses at which clouds keep a host's credentials.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_link_local: bool,
    /// Whether the task follows one of its slot that has served with the same version. It then needs no manager to get clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restart: bool,
    #[serde(default, skip_serializing_if = "Start::is_first")]
    pub start: Start,
}

/// Whether a task's lease binds. The managers rely on it only while it is `Enforced`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseTerm {
    #[default]
    Enforced,
    /// No other host could take the task, so it does not freeze.
    Waived,
    /// The lease binds again since this entry, but the host has not confirmed that yet.
    Offered(LogIndex),
}

impl LeaseTerm {
    pub fn is_enforced(&self) -> bool {
        *self == Self::Enforced
    }
}

impl TaskAssignment {
    /// How far the task's life has come for good: [`Self::known`], except that a task which may recover counts as running.
    pub fn stage(&self) -> TaskState {
        if self.may_recover { TaskState::Running } else { self.known }
    }

    /// Whether the managers have neither ended the task nor recorded it as unhealthy for good.
    pub fn should_run(&self) -> bool {
        self.desired == DesiredState::Running && self.stage() <= TaskState::Running
    }

    /// Whether a user has restarted the task, and the managers have not heard that it runs again.
    pub fn is_restarting(&self) -> bool {
        !self.start.is_first() && self.desired == DesiredState::Running && self.known < TaskState::Running
    }

    /// Whether the managers lead clients to the task.
    pub fn gets_traffic(&self) -> bool {
        (self.desired, self.known) == (DesiredState::Running, TaskState::Running)
    }
}

/// What this host needs for a new task, while the old task still runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreparationAssignment {
    pub images: BTreeSet<String>,
    /// The new task without its addresses, if it has files, mounts, ports or devices that the host has to check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Arc<TaskAssignment>>,
}

/// A standalone container: everything that its host needs to run and to describe it without a manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContainerAssignment {
    /// The user's spec, with the networks that the container is on now.
    pub spec: RunSpec,
    pub created: Timestamp,
    /// One endpoint for each of the container's networks, ordered by preference for the default route.
    pub endpoints: Vec<Endpoint>,
    /// The ports that the container publishes on its host while it should run.
    pub ports: Vec<PublishedPort>,
    pub links: Vec<LinkAssignment>,
    /// The addresses for `host-gateway`.
    pub gateways: Vec<IpAddr>,
    /// The time between the stop signal and SIGKILL: that of the last `stop`, or else the container's own.
    pub stop_grace: Duration,
    pub wanted: Wanted,
    /// How often the user has started the container. If the running process has another number, the host restarts it.
    pub start: u64,
    /// The status that the managers know.
    pub known: RunStatus,
    /// See [`TaskAssignment::blocks_link_local`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_link_local: bool,
    /// For a sidecar that is a [member](crate::service::Member) of a group: the sidecars that must be ready before it starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Vec<Name>>,
}

/// A link (`--link`), with the present data of the other container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkAssignment {
    pub alias: Name,
    /// The name and hostname of the other container.
    pub name: Name,
    pub hostname: Option<String>,
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    /// The environment in the other container's spec, without the variables of its image, which the host adds itself.
    pub env: BTreeMap<String, String>,
    #[serde(default)]
    pub exposed: BTreeSet<ExposedPort>,
    #[serde(default)]
    pub image: String,
}

/// One network interface of a container that another runtime has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GuestAssignment {
    pub spec: GuestSpec,
    pub endpoint: Endpoint,
    /// The ports that the guest publishes on its host.
    pub ports: Vec<PublishedPort>,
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
