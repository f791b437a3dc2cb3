//! The state itself, and functions to search it.

mod claim;
mod cluster;
mod constraint;
mod container;
pub(crate) mod copy;
mod deploy;
pub(crate) mod derived;
mod directory;
mod file;
mod history;
mod lan;
mod last_resort;
mod logs;
mod machine;
mod network;
mod node;
mod notify;
mod owner;
mod preparation;
mod reach;
mod record;
mod reservation;
mod route;
mod service;
mod silence;
mod site;
mod snapshot;
mod specs;
pub(crate) mod takeover;
mod task;
mod transport;
mod upload;
mod user;
mod version;
mod writable;

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
    sync::Arc,
};

use ipnet::{Ipv4Net, Ipv6Net};
use shoal_common::{
    Level, LogIndex, MacAddr, Name, NetworkId, NodeId, Reference, ServiceId, TaskId, Timestamp, UserId, Vni,
    WorkloadId,
    assignment::GuestAssignment,
    copy::CopyPath,
    data::{SlotName, VolumeInstances},
    directory::HostPaths,
    file::{FileKind, FileName},
    node::Role,
    quota::Quota,
    registry::{RegistryName, RegistrySettings, Repositories},
    route::HostName,
    service::{
        HostVolumes,
        generic::{Given, Need, Offer},
    },
    task::{Endpoint, Slot},
    user::{KeyDigest, Stacks},
};

use crate::{
    command::{Checkpoint, RequestId},
    reply::Outcome,
    rows::Rows,
    table::{Index, Table},
};

pub use claim::{Claim, ClaimKey, Data, Database, LastUse, MoveLease};
pub use cluster::{Cluster, KeyTurn, Rotation};
pub use container::Container;
pub use copy::CopiedFiles;
pub use deploy::{Deploy, Deploys, Release};
use derived::{Boundary, Changes, LazyVisible};
pub use file::{File, FileVersion};
use history::History;
pub use history::{Event, Happened, Subject, Workload};
pub use lan::{GivenUp, Lans};
pub use logs::LogHosts;
pub use machine::{KnownCopy, Machines, Recognition};
pub use network::{Network, NetworkKey};
pub use node::{DataPath, Node, NodeKey};
pub use notify::{Incident, Notice, Notifications};
pub use owner::Shared;
pub(crate) use owner::{FormerService, UploadOwner, labelled_stack};
pub use preparation::Preparation;
pub use reach::{Floating, Policy, Takeover};
pub use record::Record;
pub(crate) use reservation::SlotKey;
pub use reservation::{Reservation, Reservations, Unconfirmed};
pub use route::{Attempts, Domain, Proxy};
pub use service::{Earlier, Former, PendingRoutes, Run, Service, ServiceKey, UpdateStatus, Vip};
pub use silence::Census;
pub(crate) use silence::lease_of;
pub use site::Sites;
pub use snapshot::{
    Attempt, Order, Replaced, Repository, RestoreRequest, Restored, Saved, Setup, SlotSnapshots, Snapshots, Undo,
    VolumeHistory,
};
pub use task::{SidecarFailure, Task, TaskSpec, TriedHosts};
pub use upload::{Sweeps, Upload, UploadName};
pub use user::{Key, User};

/// Everything that the managers agree on. Cloning it is cheap.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// The last entry that was applied.
    pub applied: LogIndex,
    /// Behaviour of `apply` branches on this logged level, never on the version of the binary.
    pub level: Level,
    /// It has certificates and keys, and the state is cloned for each entry.
    pub cluster: Option<Arc<Cluster>>,
    pub nodes: Rows<Node>,
    pub networks: Rows<Network>,
    pub services: Rows<Service>,
    /// Each task is behind an `Arc`, so that changing one of thousands does not copy its neighbours in the tree.
    #[serde(with = "specs")]
    pub tasks: Table<TaskId, Arc<Task>>,
    /// Standalone containers. They and tasks share one sequence of ids.
    #[serde(default)]
    pub containers: Table<WorkloadId, Arc<Container>>,
    /// Containers of other runtimes. They share the same sequence of ids.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub guests: Table<WorkloadId, Guest>,
    /// The volumes of each node, as its host reports them.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub volumes: Table<NodeId, Arc<HostVolumes>>,
    /// The instance ids of each node's volumes.
    #[serde(rename = "copies", default, skip_serializing_if = "Table::is_empty")]
    pub instances: Table<NodeId, Arc<VolumeInstances>>,
    #[serde(default, skip_serializing_if = "Rows::is_empty")]
    pub claims: Rows<Claim>,
    /// A copy gets its row with its first deploy at level 8.
    #[serde(rename = "copied_files", default, skip_serializing_if = "Table::is_empty")]
    pub copies: Table<CopyPath, Arc<CopiedFiles>>,
    /// The last id that was given out, over all kinds.
    pub(crate) last_id: u64,
    /// Where the next VNI, IPv4 subnet and IPv6 subnet are searched from.
    pub(crate) last_vni: Option<Vni>,
    pub(crate) last_subnet_v4: Option<Ipv4Net>,
    pub(crate) last_subnet_v6: Option<Ipv6Net>,
    pub(crate) tasks_by_node: Index<(NodeId, TaskId)>,
    pub(crate) tasks_by_service: Index<(ServiceId, TaskId)>,
    #[serde(default)]
    pub(crate) containers_by_node: Index<(NodeId, WorkloadId)>,
    /// Addresses that programs outside of Shoal have reserved, by network and key.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub leases: Table<(NetworkId, String), Lease>,
    /// Secrets and configs.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub files: Table<(FileKind, FileName), Arc<File>>,
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub stacks: Table<Name, Arc<Stack>>,
    /// Removed stacks with a `_` in their names. They are remembered so that what they have left does not pass to a stack
    /// with a shorter name.
    #[serde(default, skip_serializing_if = "Index::is_empty")]
    pub(crate) former_stacks: Index<Name>,
    /// What each stack was deployed from. Empty before level 5.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub deploys: Table<Name, Deploys>,
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub registries: Table<RegistryName, Arc<RegistrySettings>>,
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub floating: Table<IpAddr, Arc<Floating>>,
    /// The policies of the overlays that are not open.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub policies: Table<NetworkId, Arc<Policy>>,
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub users: Table<UserId, Arc<User>>,
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub keys: Table<KeyDigest, Key>,
    /// The stacks that own volumes and floating addresses. Empty before level 6.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub owners: Table<Shared, BTreeSet<Name>>,
    /// The owners of removed services. Empty before level 7.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub(crate) former_services: Table<(Name, ServiceId), Arc<FormerService>>,
    /// The owners of uploads, by their keys in `uploads`. An upload without a row goes by its name. Empty before level 7.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub(crate) upload_owners: Table<Reference, Arc<UploadOwner>>,
    /// The stacks for which the cluster's logins may be used.
    #[serde(default, skip_serializing_if = "Index::is_empty")]
    pub login_grants: Index<(Repositories, Stacks)>,
    /// The stacks that a key covers share its quota.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub quotas: Table<Stacks, Quota>,
    /// The images that the managers keep, by their repositories and digests.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub uploads: Table<Reference, Arc<Upload>>,
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub upload_names: Table<Reference, UploadName>,
    #[serde(default, skip_serializing_if = "Proxy::is_unused")]
    pub proxy: Proxy,
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub domains: Table<HostName, Arc<Domain>>,
    #[serde(default, skip_serializing_if = "Snapshots::is_unused")]
    pub snapshots: Snapshots,
    #[serde(default, skip_serializing_if = "Notifications::is_unused")]
    pub notifications: Notifications,
    /// Where the next of [`Task::route_ports`] is searched from, on each node.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub(crate) last_route_ports: Table<NodeId, u16>,
    /// The newest records, oldest first.
    #[serde(default, skip_serializing_if = "imbl::Vector::is_empty")]
    pub audit: imbl::Vector<Arc<Record>>,
    /// The hosts that have confirmed the current step of [`Cluster::trust`].
    #[serde(default, skip_serializing_if = "Index::is_empty")]
    pub(crate) confirmed: Index<NodeId>,
    /// The slots whose next task has a node already, because their present task is about to be replaced.
    #[serde(rename = "pulls", default, skip_serializing_if = "Table::is_empty")]
    pub preparations: Table<(ServiceId, Slot), Arc<Preparation>>,
    /// The preparations that are under way.
    #[serde(rename = "pulls_by_node", default, skip_serializing_if = "Table::is_empty")]
    pub(crate) preparations_by_node: Table<(NodeId, WorkloadId), (ServiceId, Slot)>,
    /// The slots in which an unfinished update has proven a version. See [`State::good_version`].
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub proven: Table<(ServiceId, Slot), LogIndex>,
    /// The tasks that were told to end and may still run. The key has the service's name, so that a service that is
    /// created again finds them. Empty before level 6.
    #[serde(default, skip_serializing_if = "Index::is_empty")]
    pub(crate) stopping: Index<(SlotName, TaskId)>,
    /// The removed services that have such tasks.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub(crate) removed: Table<ServiceId, Arc<Service>>,
    /// Removed secrets and configs that a rollback would need. They return with that rollback.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub removed_files: Table<(FileKind, FileName), Arc<File>>,
    /// What each node has at the paths that services mount, as its host reports it.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub paths: Table<NodeId, Arc<HostPaths>>,
    /// The last time at which most hosts were silent or had just booted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<Timestamp>,
    /// Networks of former stacks, which are removed when nothing uses them any more.
    #[serde(default, skip_serializing_if = "Index::is_empty")]
    pub(crate) leaving: Index<NetworkId>,
    /// The stacks with pruned objects, which are removed once the rest of the stack runs.
    #[serde(default, skip_serializing_if = "Index::is_empty")]
    pub(crate) pruned: Index<Name>,
    /// When each lease ends.
    #[serde(default, skip_serializing_if = "Index::is_empty")]
    pub(crate) lease_ends: Index<(Timestamp, (NetworkId, String))>,
    #[serde(default, skip_serializing_if = "Index::is_empty")]
    pub(crate) guests_by_node: Index<(NodeId, WorkloadId)>,
    /// Tasks, containers, guests and hosts that hold an address of the network.
    pub(crate) tasks_by_network: Index<(NetworkId, WorkloadId)>,
    /// The MAC addresses of endpoints that do not follow from their IPv4 addresses. Empty before level 7.
    #[serde(default, skip_serializing_if = "Index::is_empty")]
    pub(crate) other_macs: Index<(MacAddr, NetworkId)>,
    #[serde(default, skip_serializing_if = "Lans::is_unused")]
    pub lans: Lans,
    #[serde(default, skip_serializing_if = "Reservations::is_unused")]
    pub reservations: Reservations,
    /// The endpoints of hosts, on networks with host access. Empty before level 7.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub host_endpoints: Table<(NetworkId, NodeId), Endpoint>,
    /// Services whose spec names the network.
    pub(crate) services_by_network: Index<(NetworkId, ServiceId)>,
    /// Services that have ports on every host, or routes.
    #[serde(default)]
    pub(crate) publishing: Index<ServiceId>,
    /// The live task of each slot.
    pub(crate) slots: Table<(ServiceId, Slot), TaskId>,
    /// The live task that will replace a slot's current task, in an update that starts the new task first.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub(crate) successors: Table<(ServiceId, Slot), TaskId>,
    /// How many tasks of a slot have failed in a row, and their version. This cannot be counted from the tasks, because
    /// ended ones are forgotten.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub(crate) failures: Table<(ServiceId, Slot), (LogIndex, u32)>,
    /// Where the ended tasks of each replica slot have served and failed.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub tried: Table<(ServiceId, Slot), TriedHosts>,
    /// Empty before level 7.
    #[serde(default, skip_serializing_if = "LogHosts::is_empty")]
    pub log_hosts: LogHosts,
    /// How many endpoints and VIPs each service and container holds in a network. The key is a name (`service web`),
    /// because tasks that are shutting down keep their addresses after their service is gone. The keys are part
    /// of the state's digest, so their wording must not change.
    pub(crate) holders: Table<(NetworkId, String), u64>,
    #[serde(skip)]
    pub(crate) changes: Changes,
    #[serde(skip)]
    pub(crate) visible: LazyVisible,
    #[serde(skip)]
    pub(crate) history: History,
    /// The last digest of each manager.
    #[serde(default, skip_serializing_if = "Table::is_empty")]
    pub(crate) checkpoints: Table<NodeId, Checkpoint>,
    #[serde(skip)]
    pub(crate) boundary: Boundary,
    /// Answers to recent requests, and the order in which to forget them.
    pub(crate) answers: Table<RequestId, Arc<Outcome>>,
    pub(crate) answer_order: imbl::Vector<RequestId>,
}

/// The compiler would derive both traits from all tables again for each method of a gRPC service, because it caches no result
/// that involves a method's lifetimes. That more than doubles the time in which it checks `shoal-manager`.
#[cfg(not(test))]
#[allow(unsafe_code, reason = "it states what the compiler would derive")]
mod auto_traits {
    // SAFETY: the build of this crate's tests lacks these lines, and compiles only if the compiler derives both traits.
    unsafe impl Send for super::State {}
    // SAFETY: the same.
    unsafe impl Sync for super::State {}
}

#[cfg(test)]
const _: fn(&State) -> &(dyn Send + Sync) = |state| state;

/// One network interface of a container that another runtime has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Guest {
    pub id: WorkloadId,
    pub node: NodeId,
    pub created: Timestamp,
    /// The guest's row in the assignment of its host. Only its ports ever change.
    pub assigned: Arc<GuestAssignment>,
}

/// Addresses that a program outside of Shoal has reserved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lease {
    pub v4: Option<Ipv4Addr>,
    pub v6: Option<Ipv6Addr>,
    pub since: Timestamp,
    /// When the lease ends if it is not renewed.
    pub until: Timestamp,
}

/// The objects that were deployed together. A user may have removed some of them since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stack {
    pub services: BTreeSet<ServiceId>,
    pub networks: BTreeSet<NetworkId>,
    pub files: BTreeSet<(FileKind, FileName)>,
    pub created: Timestamp,
    pub updated: Timestamp,
    /// The pruned objects, which are removed once the rest of the stack runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving: Option<Arc<Stack>>,
}

/// The keys of all slots of one service.
pub(crate) fn slots_of(service: ServiceId) -> std::ops::RangeInclusive<(ServiceId, Slot)> {
    (service, Slot::Replica(0))..=(service, Slot::Node(NodeId(u64::MAX)))
}

/// Finds what a user typed: by name first, then by id.
pub fn called<T, Id: FromStr>(
    typed: &str,
    named: impl FnOnce() -> Option<T>,
    with_id: impl FnOnce(Id) -> Option<T>,
) -> Option<T> {
    named().or_else(|| with_id(typed.parse().ok()?))
}

impl State {
    /// Picks generic resources of a host for one more task. `besides` are resources that are promised but not yet in
    /// the state. The error is the kind that has too few.
    pub fn choose<'n>(&self, node: &Node, need: &'n Need, besides: &[&Given]) -> Result<Given, &'n str> {
        if need.is_empty() {
            return Ok(Given::new());
        }
        let offer: &Offer = &node.description.generic;
        let tasks = self.tasks_of_node(node.id).filter(|task| !task.status.state.is_terminal()).map(|task| &task.given);
        offer.choose(need, &tasks.chain(besides.iter().copied()).collect::<Vec<_>>())
    }

    pub fn containers_of_node(&self, node: NodeId) -> impl Iterator<Item = &Container> {
        self.container_rows_of_node(node).map(Arc::as_ref)
    }

    pub(crate) fn container_rows_of_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Container>> {
        let ids = self.containers_by_node.range((node, WorkloadId(0))..=(node, WorkloadId(u64::MAX)));
        ids.filter_map(|(_, id)| self.containers.get(id))
    }

    /// Finds a container of that node by name, or any container by id.
    pub fn find_container(&self, name: &str, on: NodeId) -> Option<&Container> {
        let named = || self.containers_of_node(on).find(|c| c.spec.name.as_str() == name);
        called(name, named, |id: WorkloadId| self.containers.get(&id).map(Arc::as_ref))
    }

    pub fn tasks_of_node(&self, node: NodeId) -> impl Iterator<Item = &Task> {
        self.task_rows_of_node(node).map(Arc::as_ref)
    }

    pub(crate) fn task_rows_of_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        let ids = self.tasks_by_node.range((node, TaskId(0))..=(node, TaskId(u64::MAX)));
        ids.filter_map(|(_, id)| self.tasks.get(id))
    }

    /// The task with this id, or with a sidecar that has it.
    pub fn task_with(&self, id: WorkloadId) -> Option<&Task> {
        let of_sidecar = || self.tasks.values().find(|task| task.sidecars.contains(&id));
        self.tasks.get(&id).or_else(of_sidecar).map(AsRef::as_ref)
    }

    /// Whether a task, a sidecar or a standalone container has this id.
    pub fn has_workload(&self, id: WorkloadId) -> bool {
        self.containers.contains_key(&id) || self.task_with(id).is_some()
    }

    /// Whatever is created later has a higher id than this.
    pub fn last_id(&self) -> u64 {
        self.last_id
    }

    /// How many slots have a live task.
    pub fn filled_slots(&self) -> usize {
        self.slots.len()
    }

    /// The live task of a slot. If there are two, the older one.
    pub fn task_of_slot(&self, service: ServiceId, slot: Slot) -> Option<&Task> {
        self.tasks.get(self.slots.get(&(service, slot))?).map(Arc::as_ref)
    }

    pub fn tasks_of_service(&self, service: ServiceId) -> impl Iterator<Item = &Task> {
        self.tasks_by_service
            .range((service, TaskId(0))..=(service, TaskId(u64::MAX)))
            .filter_map(|(_, task)| self.tasks.get(task).map(Arc::as_ref))
    }

    pub fn find_service(&self, name: &str) -> Option<&Service> {
        let named = || self.services.named(name);
        called(name, named, |id: ServiceId| self.services.get(&id))
    }

    /// Finds a network of the cluster or of that node by name, or any network by id.
    pub fn find_network(&self, name: &str, on: Option<NodeId>) -> Option<&Network> {
        let named = || self.networks.named(name, on);
        called(name, named, |id: NetworkId| self.networks.get(&id))
    }

    /// Finds a node by hostname, if only one node has it, or by id.
    pub fn find_node(&self, name: &str) -> Option<&Node> {
        let mut named = self.nodes.with(NodeKey::Hostname(name.into()));
        match (named.next(), named.next()) {
            (Some(only), None) => Some(only),
            (Some(_) | None, _) => name.parse().ok().and_then(|id: NodeId| self.nodes.get(&id)),
        }
    }

    /// Empty before the cluster is initialised.
    pub fn cluster_id(&self) -> &str {
        self.cluster.as_ref().map_or("", |cluster| &cluster.settings.id)
    }

    /// The services that the stack has deployed, and that still exist.
    pub fn services_of_stack<'s>(&'s self, name: &Name) -> impl Iterator<Item = &'s Service> + use<'s> {
        self.stacks.get(name).into_iter().flat_map(|stack| &stack.services).filter_map(|id| self.services.get(id))
    }

    /// The hostname of a node, or its id if the node is gone.
    pub fn hostname(&self, node: NodeId) -> String {
        self.nodes.get(&node).map_or_else(|| node.to_string(), |node| node.description.hostname.clone())
    }

    /// The name of a node in an error and in its remedy. It is the hostname if [`State::find_node`] finds the node by
    /// it, and otherwise the id: the node is gone, or another one has the same hostname.
    pub fn node_name(&self, node: NodeId) -> String {
        let hostname = self.hostname(node);
        if self.find_node(&hostname).is_some_and(|found| found.id == node) { hostname } else { node.to_string() }
    }

    /// Whether a node that has not left has this hostname.
    pub fn has_host_named(&self, hostname: &str) -> bool {
        self.nodes.with(NodeKey::Hostname(hostname.into())).any(|node| !node.left)
    }

    /// Whether the node was in the cluster once. Ids are not reused, so this stays true.
    pub fn was_removed(&self, node: NodeId) -> bool {
        node.0 <= self.last_id && !self.nodes.contains_key(&node)
    }

    pub fn is_manager(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|n| n.role == Role::Manager)
    }

    pub fn managers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.with(NodeKey::Manager)
    }
}
