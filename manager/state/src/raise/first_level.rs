//! The state as the release 65deef2 stored it, at [`crate::migration::FIRST`].
//!
//! Its log entries are today's. Each manager converts its own snapshot, and replays its own rest of the log. The snapshots
//! of two managers end at different entries. So at this level, `apply` has to decide exactly as that release did
//! ([`State::has_first_rules`]):
//!
//! - a service has a VIP on a macvlan network too;
//! - the ports of Shoal itself can be published;
//! - networks avoid every link of a host, however large it is;
//! - a service may have any number of networks, and its tasks get none of its labels;
//! - a late report can bring back a container that has ended.

use ipnet::{Ipv4Net, Ipv6Net};
use serde::Deserialize;
use shoal_common::{
    LogIndex, Name, NetworkId, NodeId, ServiceId, TaskId, Timestamp, Vni,
    container::PublishedPort,
    service::{ContainerSpec, NetworkAttachment, Publish, Resources},
    task::{DesiredState, Endpoint, Slot, TaskStatus},
};
use std::{collections::BTreeMap, sync::Arc};

use crate::{
    command::RequestId,
    migration,
    reply::Outcome,
    rows::Rows,
    state::{Cluster, Container, Network, Node, Service, State, Task, TaskSpec},
    table::{Index, Table},
};

/// The fields are those of [`State`].
#[derive(Debug, Deserialize)]
pub struct FirstState {
    applied: LogIndex,
    cluster: Option<Cluster>,
    nodes: Rows<Node>,
    networks: Rows<Network>,
    services: Rows<Service>,
    tasks: BTreeMap<TaskId, FirstTask>,
    containers: Table<TaskId, Arc<Container>>,
    last_id: u64,
    last_vni: Option<Vni>,
    last_subnet_v4: Option<Ipv4Net>,
    last_subnet_v6: Option<Ipv6Net>,
    tasks_by_node: Index<(NodeId, TaskId)>,
    tasks_by_service: Index<(ServiceId, TaskId)>,
    containers_by_node: Index<(NodeId, TaskId)>,
    tasks_by_network: Index<(NetworkId, TaskId)>,
    services_by_network: Index<(NetworkId, ServiceId)>,
    publishing: Index<ServiceId>,
    slots: Table<(ServiceId, Slot), TaskId>,
    holders: Table<(NetworkId, String), u64>,
    answers: Table<RequestId, Arc<Outcome>>,
    answer_order: imbl::Vector<RequestId>,
}

/// A task with its own copy of the spec.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct FirstTask {
    id: TaskId,
    service: ServiceId,
    service_name: Name,
    slot: Slot,
    node: Option<NodeId>,
    container: Arc<ContainerSpec>,
    resources: Resources,
    networks: Vec<NetworkAttachment>,
    publish: Vec<Publish>,
    spec_version: LogIndex,
    desired: DesiredState,
    status: TaskStatus,
    endpoints: Vec<Endpoint>,
    ports: Vec<PublishedPort>,
    created: Timestamp,
    started: Option<Timestamp>,
}

impl From<FirstState> for State {
    fn from(old: FirstState) -> Self {
        let mut specs: BTreeMap<(ServiceId, LogIndex), Arc<TaskSpec>> = BTreeMap::new();
        let task = |(id, old): (TaskId, FirstTask)| {
            let FirstTask { container, resources, publish, .. } = old;
            let spec = || Arc::new(TaskSpec { container, resources, publish, ..TaskSpec::default() });
            let task = Task {
                contact: Default::default(),
                lease: None,
                directories: Default::default(),
                data: Default::default(),
                mounts: Vec::new(),
                route_ports: Default::default(),
                freed_route_ports: Default::default(),
                restart: None,
                may_waive_lease: false,
                failed_sidecars: Default::default(),
                records_sidecars: false,
                ends_with_drain: false,
                lease_term: Default::default(),
                may_recover: false,
                never_pulls: false,
                blocks_link_local: false,
                is_restart: false,
                start: Default::default(),
                start_checks: Default::default(),
                id: old.id,
                service: old.service,
                service_name: old.service_name,
                slot: old.slot,
                node: old.node,
                spec: Arc::clone(specs.entry((old.service, old.spec_version)).or_insert_with(spec)),
                sidecars: Vec::new(),
                networks: old.networks,
                spec_version: old.spec_version,
                desired: old.desired,
                status: old.status,
                endpoints: old.endpoints,
                ports: old.ports,
                given: Default::default(),
                hostname: None,
                instances: Default::default(),
                has_claimed: false,
                resumes: false,
                failures: None,
                created: old.created,
                started: old.started,
            };
            (id, Arc::new(task))
        };
        Self {
            applied: old.applied,
            level: migration::FIRST,
            cluster: old.cluster.map(Arc::new),
            nodes: old.nodes,
            networks: old.networks,
            services: old.services,
            tasks: old.tasks.into_iter().map(task).collect(),
            containers: old.containers,
            last_id: old.last_id,
            last_vni: old.last_vni,
            last_subnet_v4: old.last_subnet_v4,
            last_subnet_v6: old.last_subnet_v6,
            tasks_by_node: old.tasks_by_node,
            tasks_by_service: old.tasks_by_service,
            containers_by_node: old.containers_by_node,
            tasks_by_network: old.tasks_by_network,
            services_by_network: old.services_by_network,
            publishing: old.publishing,
            slots: old.slots,
            holders: old.holders,
            answers: old.answers,
            answer_order: old.answer_order,
            ..Self::default()
        }
    }
}

impl State {
    pub(crate) fn has_first_rules(&self) -> bool {
        self.level == migration::FIRST
    }

    /// Removes what only the first level has. The level must have been raised already.
    pub(crate) fn leave_first_level(&mut self) {
        for mut service in self.services.values().cloned().collect::<Vec<_>>() {
            // No host has ever translated a VIP on a macvlan network. The name leads to the tasks instead.
            for (network, vip) in service.vips.clone() {
                if !self.wants_vip(&service, network) {
                    service.vips.remove(&network);
                    self.release_vip(network, &service.spec.name, vip);
                }
            }
            self.services.insert(service.id, service);
        }
        // Remembered rejections may differ between managers: one from a snapshot has the old wording, and one from the
        // log has today's.
        self.answer_order.retain(|id| self.answers.get(id).is_some_and(|answer| answer.is_ok()));
        self.answers =
            self.answers.iter().filter(|(_, answer)| answer.is_ok()).map(|(id, a)| (*id, a.clone())).collect();
    }
}
