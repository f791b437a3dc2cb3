//! A small host for tests: node 1, on network 7, with some tasks there and one elsewhere.

use shoal_common::{
    Generation, LogIndex, MacAddr, NetworkId, NodeId, ServiceId, Subnet, Timestamp, WorkloadId,
    assignment::{
        Assignment, ContainerAssignment, EndpointAssignment, NetworkAssignment, NetworkKind, NodeAssignment,
        TaskAssignment,
    },
    container::{Attachment, Networking, Phase, RestartMode, RunSpec, RunStatus, Wanted},
    node::Role,
    service::{ContainerSpec, Resources},
    task::{DesiredState, Endpoint, Slot, TaskState},
};
use std::{net::Ipv4Addr, sync::Arc};

pub(crate) const HERE: NodeId = NodeId(1);
pub(crate) const ELSEWHERE: NodeId = NodeId(2);
pub(crate) const NETWORK: NetworkId = NetworkId(7);
pub(crate) const SERVICE: ServiceId = ServiceId(3);

fn endpoint(task: u64) -> Endpoint {
    // In 10.0.0.0/16, after the gateway 10.0.1.1.
    let [high, low] = u16::try_from(256 + task + 10).unwrap().to_be_bytes();
    let ip = Ipv4Addr::new(10, 0, high, low);
    Endpoint { network: NETWORK, link: 0, mac: MacAddr::of_v4(ip), v4: Some(ip), v6: None }
}

pub(crate) fn task(id: u64) -> TaskAssignment {
    TaskAssignment {
        route_ports: Default::default(),
        restart: None,
        lease_term: Default::default(),
        may_recover: false,
        never_pulls: false,
        blocks_link_local: false,
        is_restart: false,
        start: Default::default(),
        start_checks: Default::default(),
        directories: Default::default(),
        data: Default::default(),
        lease: None,
        instances: Default::default(),
        service: SERVICE,
        service_name: "web".parse().unwrap(),
        slot: Slot::Replica(u32::try_from(id).unwrap()),
        name: format!("web.{id}"),
        container: ContainerSpec { image: "web:1".to_owned(), ..ContainerSpec::default() }.into(),
        resumes: false,
        resources: Resources::default(),
        endpoints: vec![endpoint(id)],
        desired: DesiredState::Running,
        known: TaskState::Assigned,
        spec_version: LogIndex(1),
        ports: vec![],
        service_labels: Default::default(),
    }
}

/// A standalone container `db` on network 7, which is running according to the managers' record.
pub(crate) fn container(id: u64) -> ContainerAssignment {
    ContainerAssignment {
        spec: RunSpec {
            ipc_of: None,
            name: "db".parse().unwrap(),
            container: ContainerSpec { image: "db:1".to_owned(), ..ContainerSpec::default() },
            resources: Resources::default(),
            networking: Networking::Own(vec![Attachment::to(NETWORK)]),
            ports: vec![],
            exposed: [].into(),
            restart: RestartMode::No,
            auto_remove: false,
            links: vec![],
            kind: Default::default(),
        },
        created: Timestamp(1_000),
        endpoints: vec![endpoint(id)],
        ports: vec![],
        links: vec![],
        gateways: vec![[172, 17, 0, 1].into()],
        stop_grace: ContainerSpec::DEFAULT_STOP_GRACE,
        blocks_link_local: false,
        after: None,
        wanted: Wanted::Running,
        start: 1,
        known: RunStatus {
            phase: Phase::Running,
            start: 1,
            since: Timestamp(2_000),
            message: String::new(),
            exit_code: None,
            restarts: 0,
            health: None,
            unstarted: false,
        },
    }
}

/// The endpoint of a task on that network.
pub(crate) fn row(id: u64, node: NodeId, serving: bool) -> Arc<EndpointAssignment> {
    Arc::new(EndpointAssignment {
        may_filter: false,
        owner: None,
        endpoint: endpoint(id),
        node,
        vtep: format!("192.0.2.{}", node.0).parse().unwrap(),
        service: Some(SERVICE),
        task_name: format!("web.{id}"),
        aliases: vec![],
        serving,
        early: false,
        keeps_name: false,
        tunnel: None,
        is_host: false,
    })
}

/// The assignment of node [`HERE`] with these tasks. Task 99 of network 7 is on node [`ELSEWHERE`].
pub(crate) fn assignment(generation: u64, tasks: &[u64]) -> Assignment {
    let net = "10.0.1.0/24".parse().unwrap();
    let subnet = Subnet { net, gateway: "10.0.1.1".parse().unwrap(), ip_range: None, aux: [].into() };
    let entry = |id: u64, node: NodeId| (WorkloadId(id), row(id, node, true));
    Assignment {
        paths: Default::default(),
        preparations: Default::default(),
        tunnels: Default::default(),
        generation: Generation(generation),
        node: Some(NodeAssignment {
            proxy: Default::default(),
            claimed: Default::default(),
            snapshots: Default::default(),
            tunnel: Default::default(),
            key_turn: None,
            trust: Default::default(),
            reports_mounts: false,
            out_of_reach: Default::default(),
            barriers: Default::default(),
            cut_off: Default::default(),
            keeps_logs: Default::default(),
            copies: Default::default(),
            timeline: None,
            given_up: Default::default(),
            views: Default::default(),
            hostname: String::new(),
            labels: Default::default(),
            id: HERE,
            role: Role::Worker,
            data_path_port: 4789,
            managers: [(ELSEWHERE, "192.0.2.2:2377".parse().unwrap())].into(),
            floating: Default::default(),
            mesh: None,
        }),
        networks: [(
            NETWORK,
            NetworkAssignment {
                name: "blue".parse().unwrap(),
                kind: NetworkKind::Overlay { encrypted: false, vni: 4097.try_into().unwrap() },
                subnets: vec![subnet],
                internal: false,
                mtu: None,
                underlay: None,
                policy: Default::default(),
                ipv6_is_outgoing: false,
                hosts: Default::default(),
                named_by: None,
                is_growing: false,
            },
        )]
        .into(),
        endpoints: [(NETWORK, tasks.iter().map(|id| entry(*id, HERE)).chain([entry(99, ELSEWHERE)]).collect())].into(),
        services: [].into(),
        tasks: tasks.iter().map(|id| (WorkloadId(*id), Arc::new(task(*id)))).collect(),
        guests: [].into(),
        containers: [].into(),
        ingress: [].into(),
        ingress_nodes: Default::default(),
    }
}

/// Adds the tasks of another assignment, and their endpoints.
#[allow(dead_code, reason = "only the integration tests use it")]
pub(crate) fn add(to: &mut Assignment, more: Assignment) {
    to.tasks.extend(more.tasks);
    for (network, rows) in more.endpoints {
        to.endpoints.entry(network).or_default().extend(rows);
    }
}

/// Removes the endpoints of these tasks.
#[allow(dead_code, reason = "only the integration tests use it")]
pub(crate) fn remove_endpoints(of: &mut Assignment, which: impl Fn(WorkloadId) -> bool) {
    for rows in of.endpoints.values_mut() {
        *rows = rows.iter().filter(|(id, _)| !which(**id)).map(|(id, row)| (*id, Arc::clone(row))).collect();
    }
    of.endpoints.retain(|_, rows| !rows.is_empty());
}

/// Like [`assignment`], but the network has room for more than ten thousand tasks.
#[allow(dead_code, reason = "only the integration tests use it")]
pub(crate) fn many(tasks: &[u64]) -> Assignment {
    let mut many = assignment(5, tasks);
    for network in many.networks.values_mut() {
        network.subnets[0].net = "10.0.0.0/16".parse().unwrap();
    }
    many
}
