//! The host's own list of its containers, for its users while no manager answers.

use shoal_common::{
    Timestamp, WorkloadId,
    assignment::{Assignment, ContainerAssignment, TaskAssignment},
    container::{Kind, Phase, RunStatus},
    task::{DesiredState, Endpoint},
};
use shoal_proto::{convert::RunReport, pb};
use shoal_runtime::ContainerState;
use std::{collections::BTreeMap, sync::Arc};

use crate::containers::Containers;

/// Lists the containers, or returns `None` if this host never had an assignment. `host` is the host's name. `reports`
/// has the latest reports to the managers, whether or not they arrived.
pub(crate) fn containers(
    host: &str,
    assignment: &Assignment,
    reports: &BTreeMap<WorkloadId, RunReport>,
    there: &Containers,
) -> Option<pb::ListContainersReply> {
    let node = assignment.node.as_ref()?.id;
    let container = |(id, assigned): (&WorkloadId, &Arc<ContainerAssignment>)| {
        let status = status(&assigned.known, reports.get(id), there.get(id));
        // A container that has ended has released its ports.
        let has_ended = status.phase == Phase::Exited && status.start == assigned.start;
        let ports = assigned.ports.iter().filter(|_| !has_ended);
        let wishes = assigned.spec.attachments().iter();
        let endpoints = wishes.filter_map(|wish| assigned.endpoints.iter().find(|e| e.network == wish.network));
        pb::Container {
            id: id.0,
            node: node.0,
            node_name: host.to_owned(),
            spec: Some(assigned.spec.clone().into()),
            wanted: assigned.wanted.to_string(),
            start: assigned.start,
            status: Some(status.into()),
            ports: ports.copied().map(Into::into).collect(),
            created_ms: assigned.created.0,
            networks: endpoints.clone().map(|e| attached(assignment, e)).collect(),
            endpoints: endpoints.cloned().map(Into::into).collect(),
            host_down: false,
            service: 0,
            sidecars: Vec::new(),
        }
    };
    // Sidecars are not listed, because they are part of their task.
    let is_own = |(_, container): &(&WorkloadId, &Arc<ContainerAssignment>)| container.spec.kind != Kind::Sidecar;
    let tasks = assignment.tasks.iter().map(|(id, task)| of_service(host, assignment, *id, task, there.get(id)));
    let containers = assignment
        .containers
        .iter()
        .filter(is_own)
        .map(container)
        .chain(tasks.map(|c| pb::Container { node: node.0, ..c }));
    let containers = containers.collect();
    Some(pb::ListContainersReply { containers, known_by: host.to_owned() })
}

/// A task of a service, with the state of its container.
fn of_service(
    host: &str,
    assignment: &Assignment,
    id: WorkloadId,
    task: &TaskAssignment,
    there: Option<&ContainerState>,
) -> pb::Container {
    let (phase, since_ms, exit_code) = match there {
        None | Some(ContainerState::Created) => (Phase::Created, 0, None),
        Some(ContainerState::Running { started_at_ms, .. }) => (Phase::Running, *started_at_ms, None),
        Some(ContainerState::Exited(exit)) => (Phase::Exited, exit.finished_at_ms, Some(exit.code)),
    };
    let spec = pb::RunSpec {
        name: format!("{}.{id}", task.name),
        container: Some((*task.container).clone().into()),
        resources: Some(task.resources.into()),
        stack: if task.endpoints.is_empty() { "none" } else { "own" }.to_owned(),
        restart: "no".to_owned(),
        ..Default::default()
    };
    let status = pb::RunStatus { phase: phase.to_string(), start: 1, since_ms, exit_code, ..Default::default() };
    pb::Container {
        id: id.0,
        node_name: host.to_owned(),
        spec: Some(spec),
        wanted: if task.desired == DesiredState::Running { "running" } else { "stopped" }.to_owned(),
        start: 1,
        status: Some(status),
        endpoints: task.endpoints.iter().cloned().map(Into::into).collect(),
        ports: task.ports.iter().copied().map(Into::into).collect(),
        networks: task.endpoints.iter().map(|e| attached(assignment, e)).collect(),
        service: task.service.0,
        // The assignment has no creation time. The start time is close, because a task starts only once.
        created_ms: if phase == Phase::Running { since_ms } else { 0 },
        ..Default::default()
    }
}

fn attached(assignment: &Assignment, endpoint: &Endpoint) -> pb::Attached {
    let network = assignment.networks.get(&endpoint.network);
    network.map_or_else(pb::Attached::default, |network| pb::Attached {
        name: network.name.to_string(),
        subnets: network.subnets.iter().cloned().map(Into::into).collect(),
    })
}

/// The status of a container. The last report wins over the managers' older record. The time comes from the container.
fn status(known: &RunStatus, report: Option<&RunReport>, there: Option<&ContainerState>) -> RunStatus {
    let Some(report) = report else { return known.clone() };
    RunStatus {
        phase: report.phase,
        start: report.start,
        since: match there {
            Some(ContainerState::Running { started_at_ms, .. }) => Timestamp(*started_at_ms),
            Some(ContainerState::Exited(exit)) => Timestamp(exit.finished_at_ms),
            Some(ContainerState::Created) | None => known.since,
        },
        message: report.message.clone(),
        exit_code: report.exit_code,
        restarts: report.restarts,
        health: report.health,
        unstarted: report.unstarted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::{
        NetworkId,
        container::{Attachment, Networking, PublishedPort},
        service::Protocol,
    };
    use shoal_runtime::Exit;

    const DB: WorkloadId = WorkloadId(5);

    /// An assignment with only this container.
    fn assignment(container: ContainerAssignment) -> Assignment {
        Assignment { containers: [(DB, Arc::new(container))].into(), ..fixture::assignment(3, &[]) }
    }

    fn only(assignment: &Assignment, reports: &[RunReport], there: &[(WorkloadId, ContainerState)]) -> pb::Container {
        let reports = reports.iter().map(|r| (r.container, r.clone())).collect();
        let known = containers("w1", assignment, &reports, &there.iter().cloned().collect()).unwrap();
        assert_eq!((known.known_by.as_str(), known.containers.len()), ("w1", 1));
        known.containers.into_iter().next().unwrap()
    }

    fn report(phase: Phase, exit_code: Option<i32>) -> RunReport {
        RunReport {
            container: DB,
            start: 1,
            phase,
            message: String::new(),
            exit_code,
            restarts: 0,
            health: None,
            unstarted: false,
        }
    }

    #[test]
    fn a_host_without_an_assignment_has_no_list() {
        assert_eq!(containers("w1", &Assignment::default(), &[].into(), &[].into()), None);
    }

    #[test]
    fn an_end_that_no_manager_knows_of_is_shown_and_frees_the_ports() {
        let port = PublishedPort { host_ip: None, host_port: 8080, container_port: 80, protocol: Protocol::Tcp };
        let assignment = assignment(ContainerAssignment { ports: vec![port], ..fixture::container(DB.0) });
        let seen = |c: pb::Container| {
            let status = c.status.unwrap();
            (status.phase, status.exit_code, status.since_ms, c.ports.len())
        };
        // A daemon that has just started has no reports yet.
        assert_eq!(seen(only(&assignment, &[], &[])), ("running".to_owned(), None, 2_000, 1));
        let running = (DB, ContainerState::Running { pid: 7, started_at_ms: 3_000 });
        let reports = [report(Phase::Running, None)];
        assert_eq!(seen(only(&assignment, &reports, &[running])), ("running".to_owned(), None, 3_000, 1));
        let exit = Exit { code: 3, signal: None, oom: false, finished_at_ms: 4_000, reason: None };
        let (reports, there) = ([report(Phase::Exited, Some(3))], [(DB, ContainerState::Exited(exit))]);
        assert_eq!(seen(only(&assignment, &reports, &there)), ("exited".to_owned(), Some(3), 4_000, 0));
        let restarting = [report(Phase::Restarting, Some(3))];
        assert_eq!(seen(only(&assignment, &restarting, &there)), ("restarting".to_owned(), Some(3), 4_000, 1));
    }

    #[test]
    fn networks_are_shown_in_the_order_that_the_user_gave() {
        let mut container = fixture::container(DB.0);
        let other = Endpoint { network: NetworkId(6), link: 1, ..container.endpoints[0].clone() };
        // The network of the default route comes first, whatever order the user gave.
        container.endpoints.insert(0, other);
        container.spec.networking =
            Networking::Own([fixture::NETWORK, NetworkId(6)].into_iter().map(Attachment::to).collect());
        let shown = only(&assignment(container), &[], &[]);
        let spec = shown.spec.unwrap();
        assert_eq!((spec.name.as_str(), shown.node_name.as_str(), shown.created_ms), ("db", "w1", 1_000));
        assert_eq!(shown.endpoints.iter().map(|e| e.network).collect::<Vec<_>>(), [7, 6]);
        let [blue, unknown] = shown.networks.as_slice() else { panic!("{:?}", shown.networks) };
        assert_eq!((blue.name.as_str(), blue.subnets[0].gateway.as_str()), ("blue", "10.0.1.1"));
        assert_eq!(unknown, &pb::Attached::default());
    }
}
