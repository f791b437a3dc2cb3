//! The tasks of an assignment. A message contains the container's spec once for all tasks that have it.

use shoal_common::{
    Invalid, LogIndex, ServiceId, WorkloadId,
    assignment::{LeaseTerm, TaskAssignment},
    health::StartChecks,
    service::ContainerSpec,
    task::Start,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    field::{Inside, enumerated, id, map, message, millis, not_empty, parsed},
    run::published,
    volume::instances,
};
use crate::pb;

type Tasks = BTreeMap<WorkloadId, Arc<TaskAssignment>>;

pub(super) fn tasks(entries: Vec<pb::TaskAssignment>) -> Result<Tasks, Invalid> {
    let mut specs: BTreeMap<u64, Arc<ContainerSpec>> = BTreeMap::new();
    map("tasks", entries, |mut t| {
        let container = match t.container_of {
            0 => Arc::new(message("container", t.container.take())?),
            other => {
                let unknown = || Invalid::new("container_of", other, "an earlier task of the same message");
                Arc::clone(specs.get(&other).ok_or_else(unknown)?)
            }
        };
        specs.insert(t.id, Arc::clone(&container));
        task(t, container)
    })
}

fn task(t: pb::TaskAssignment, container: Arc<ContainerSpec>) -> Result<(WorkloadId, Arc<TaskAssignment>), Invalid> {
    let value = TaskAssignment {
        service: id("service", t.service, ServiceId)?,
        service_name: parsed("service_name", &t.service_name)?,
        slot: message("slot", t.slot)?,
        name: not_empty("name", t.name, "a task's name such as web.1")?,
        container,
        resources: t.resources.unwrap_or_default().try_into().inside("resources")?,
        endpoints: t
            .endpoints
            .into_iter()
            .enumerate()
            .map(|(i, e)| e.try_into().inside(format!("endpoints[{i}]")))
            .collect::<Result<_, _>>()?,
        desired: enumerated::<pb::DesiredState, _>("desired", t.desired)?,
        known: enumerated::<pb::TaskState, _>("known", t.known)?,
        spec_version: LogIndex(t.spec_version),
        service_labels: t.service_labels,
        ports: published("ports", t.ports)?,
        instances: instances(&t.copies)?,
        resumes: t.resumes,
        route_ports: super::route::route_ports(&t.route_ports)?,
        directories: t.directories.into_iter().collect(),
        may_recover: t.may_recover,
        never_pulls: t.never_pulls,
        blocks_link_local: t.blocks_link_local,
        is_restart: t.is_restart,
        start: Start { number: t.start, grace: t.start_grace_ms.map(Duration::from_millis) },
        lease_term: match (t.lease_waived, t.lease_offer) {
            (true, _) => LeaseTerm::Waived,
            (false, 0) => LeaseTerm::Enforced,
            (false, offer) => LeaseTerm::Offered(LogIndex(offer)),
        },
        restart: t.restart.map(TryInto::try_into).transpose().inside("restart")?,
        data: t.data.unwrap_or_default().try_into().inside("data")?,
        lease: (t.lease_ms != 0).then(|| Duration::from_millis(t.lease_ms)),
        start_checks: StartChecks {
            routes: t.route_checks.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            grace: Duration::from_millis(t.health_grace_ms),
        },
    };
    Ok((id("id", t.id, WorkloadId)?, Arc::new(value)))
}

/// Equal tasks give equal entries, whatever they share in memory: the digest of an assignment depends on that.
pub(super) fn task_entries(tasks: &Tasks) -> Vec<pb::TaskAssignment> {
    let mut first: BTreeMap<(ServiceId, LogIndex), (WorkloadId, &Arc<ContainerSpec>)> = BTreeMap::new();
    let entries = tasks.iter().map(|(key, t)| {
        let (owner, spec) = *first.entry((t.service, t.spec_version)).or_insert((*key, &t.container));
        entry(*key, t, Some(owner).filter(|owner| owner != key && *spec == t.container))
    });
    entries.collect()
}

fn entry(key: WorkloadId, t: &TaskAssignment, container_of: Option<WorkloadId>) -> pb::TaskAssignment {
    pb::TaskAssignment {
        id: key.0,
        service: t.service.0,
        service_name: t.service_name.to_string(),
        slot: Some(t.slot.into()),
        name: t.name.clone(),
        container: container_of.is_none().then(|| ContainerSpec::clone(&t.container).into()),
        container_of: container_of.map_or(0, |other| other.0),
        resources: Some(t.resources.into()),
        endpoints: t.endpoints.iter().cloned().map(Into::into).collect(),
        desired: pb::DesiredState::from(t.desired).into(),
        known: pb::TaskState::from(t.known).into(),
        spec_version: t.spec_version.0,
        service_labels: t.service_labels.clone(),
        ports: t.ports.iter().copied().map(Into::into).collect(),
        copies: t.instances.iter().map(|(volume, id)| (volume.to_string(), id.0)).collect(),
        resumes: t.resumes,
        route_ports: t.route_ports.iter().map(|(target, own)| ((*target).into(), (*own).into())).collect(),
        directories: t.directories.iter().cloned().collect(),
        data: (!t.data.is_empty()).then(|| (&t.data).into()),
        may_recover: t.may_recover,
        never_pulls: t.never_pulls,
        blocks_link_local: t.blocks_link_local,
        is_restart: t.is_restart,
        start: t.start.number,
        start_grace_ms: t.start.grace.map(millis),
        lease_waived: t.lease_term == LeaseTerm::Waived,
        lease_offer: if let LeaseTerm::Offered(offer) = t.lease_term { offer.0 } else { 0 },
        restart: t.restart.map(Into::into),
        lease_ms: t.lease.map_or(0, millis),
        route_checks: t.start_checks.routes.iter().cloned().map(Into::into).collect(),
        health_grace_ms: millis(t.start_checks.grace),
    }
}
