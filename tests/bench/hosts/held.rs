//! The assignment of a simulated host. It applies changes with the same types from `shoal-common` as an agent, which
//! refuse a change that does not fit. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use shoal_common::{
    Generation, TaskId, WorkloadId,
    assignment::{Assignment, TaskAssignment},
    lan::{LanAddresses, LanReport},
    preparation::PreparationStatus,
    task::{DesiredState, TaskState},
};
use shoal_proto::{
    convert::{PreparationReport, Report, TaskReport, delta_after, digest},
    pb::{self, assignments_reply::Kind},
};

use super::networks::{Changes, Networks};

/// The number of reports in one message, as in the agent.
const BATCH: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Held {
    /// Without endpoints.
    assignment: Assignment,
    endpoints: Networks,
    /// For each task, the latest state that a manager has acknowledged.
    acknowledged: BTreeMap<TaskId, TaskState>,
    /// The preparations whose reports a manager has acknowledged.
    prepared: BTreeSet<WorkloadId>,
    /// The addresses of ended tasks whose release a manager has acknowledged.
    released: LanAddresses,
    /// Compare the next full assignment with the one that is held.
    pub(super) is_audited: bool,
}

/// Counts of what a host's assignment contains.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Shown {
    pub(crate) tasks: usize,
    pub(crate) running: usize,
    pub(crate) endpoints: usize,
    pub(crate) serving: usize,
}

impl Held {
    pub(super) fn generation(&self) -> Generation {
        self.assignment.generation
    }

    /// The generation and the digest of the assignment. They tell a manager what this host has missed. For an audit,
    /// the host claims to have nothing, so that it gets a full assignment.
    pub(super) fn known(&self) -> (u64, u64) {
        if self.is_audited {
            return (0, 0);
        }
        let endpoints = self.endpoints.iter().map(|(id, network)| network.encoded(*id)).collect();
        let assignment = pb::Assignment { endpoints, ..self.assignment.clone().into() };
        (assignment.generation, digest(&assignment))
    }

    pub(super) fn shown(&self) -> Shown {
        let running = self.acknowledged.values().filter(|state| **state == TaskState::Running).count();
        Shown {
            tasks: self.assignment.tasks.len(),
            running,
            endpoints: self.endpoints.values().map(|network| network.len()).sum(),
            serving: self.endpoints.values().map(|network| network.serving).sum(),
        }
    }

    /// How many hosts the published ports lead to.
    pub(super) fn backends(&self) -> usize {
        self.assignment.ingress.values().map(|row| row.hosts.len()).sum()
    }

    pub(super) fn take(&mut self, kind: Option<Kind>, changes: &Changes) -> anyhow::Result<()> {
        match kind.context("an assignment is empty")? {
            Kind::Complete(mut whole) => {
                let mut endpoints = Networks::new();
                changes.apply(&mut endpoints, std::mem::take(&mut whole.endpoints))?;
                let ingress = changes.whole_ingress.rows(std::mem::take(&mut whole.ingress))?;
                let ingress_nodes = changes.whole_ingress.nodes(std::mem::take(&mut whole.entries))?;
                let whole = Assignment { ingress, ingress_nodes, ..whole.try_into()? };
                if std::mem::take(&mut self.is_audited) {
                    let held = Assignment { generation: whole.generation, ..self.assignment.clone() };
                    let adds_up = held == whole && self.endpoints == endpoints;
                    let (last, full) = (self.generation(), whole.generation);
                    ensure!(adds_up, "the changes up to {last} do not add up to the full assignment of {full}");
                }
                self.assignment.replace(whole)?;
                self.endpoints = endpoints;
                self.compare();
            }
            Kind::Incremental(mut delta) => {
                let endpoints = std::mem::take(&mut delta.endpoints);
                let patched = changes.ingress.apply(&self.assignment, std::mem::take(&mut delta.ingress_patches))?;
                let rows = changes.whole_ingress.rows(std::mem::take(&mut delta.ingress))?;
                if self.assignment.ingress_nodes.is_empty() {
                    self.assignment.ingress_nodes = changes.whole_ingress.nodes(std::mem::take(&mut delta.entries))?;
                } else if delta.entries_gone.len() == self.assignment.ingress_nodes.len() {
                    delta.entries_gone.clear();
                    self.assignment.ingress_nodes.clear();
                }
                let mut delta = delta_after(&self.assignment, delta)?;
                delta.ingress.upsert.extend(rows.into_iter().chain(patched));
                self.assignment.fold(delta)?;
                changes.apply(&mut self.endpoints, endpoints)?;
            }
        }
        self.acknowledged.retain(|task, _| self.assignment.tasks.contains_key(task));
        Ok(())
    }

    /// Reports that no manager has acknowledged yet. A simulated host is prepared for any task.
    pub(super) fn unsent(&self) -> Vec<Report> {
        let tasks = self.assignment.tasks.iter().map(|(id, task)| (*id, due(task)));
        let tasks = tasks.filter(|(id, state)| self.acknowledged.get(id) != Some(state));
        let tasks =
            tasks.map(|(task, state)| TaskReport { task, state, message: String::new(), exit_code: None, start: 0 });
        let preparations = self.assignment.preparations.keys().filter(|id| !self.prepared.contains(id));
        let preparations = preparations.map(|id| PreparationReport { pull: *id, status: PreparationStatus::Done });
        tasks.map(Report::Task).chain(preparations.map(Report::Preparation)).take(BATCH).collect()
    }

    /// The addresses whose release no manager has acknowledged yet.
    pub(super) fn unreleased(&self) -> LanReport {
        let asked = self.assignment.node.iter().flat_map(|node| node.given_up.difference(&self.released));
        LanReport { released: asked.take(LanReport::MAX).copied().collect(), ..LanReport::default() }
    }

    pub(super) fn acknowledge_release(&mut self, sent: LanReport) {
        self.released.extend(sent.released);
    }

    pub(super) fn acknowledge(&mut self, sent: &[Report]) {
        for report in sent {
            match report {
                Report::Task(report) => drop(self.acknowledged.insert(report.task, report.state)),
                Report::Preparation(report) => drop(self.prepared.insert(report.pull)),
                Report::Container(_) => {}
            }
        }
    }

    /// Marks reports for repetition if the managers' record lacks them. A manager that is behind ignores a report about
    /// a task that it does not know yet.
    pub(super) fn compare(&mut self) {
        let tasks = &self.assignment.tasks;
        self.acknowledged.retain(|task, state| tasks.get(task).is_some_and(|t| t.known >= *state));
        self.prepared.clear();
        self.released.clear();
    }
}

/// A simulated task starts and ends immediately.
fn due(task: &TaskAssignment) -> TaskState {
    match task.desired {
        DesiredState::Running => TaskState::Running,
        DesiredState::Shutdown => TaskState::Shutdown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::{
        MacAddr, NetworkId, NodeId, ServiceId,
        assignment::{AssignmentDelta, EndpointAssignment, MapDelta},
        task::Endpoint,
    };
    use std::{net::Ipv4Addr, sync::Arc};

    const BLUE: NetworkId = NetworkId(1);

    /// Endpoints of one network, given by their task and whether they serve.
    fn endpoints(these: &[(u64, bool)]) -> BTreeMap<TaskId, Arc<EndpointAssignment>> {
        let row = |(task, serving): &(u64, bool)| {
            let ip = Ipv4Addr::new(10, 0, 0, 2);
            let row = EndpointAssignment {
                may_filter: false,
                owner: None,
                endpoint: Endpoint { network: BLUE, link: 0, mac: MacAddr::of_v4(ip), v4: Some(ip), v6: None },
                node: NodeId(3),
                vtep: [198, 18, 0, 1].into(),
                service: Some(ServiceId(9)),
                task_name: format!("web.{task}"),
                aliases: vec![],
                serving: *serving,
                early: false,
                keeps_name: false,
                tunnel: None,
                is_host: false,
            };
            (TaskId(*task), Arc::new(row))
        };
        these.iter().map(row).collect()
    }

    fn task(id: u64, desired: pb::DesiredState) -> pb::TaskAssignment {
        pb::TaskAssignment {
            id,
            service: 9,
            service_name: "web".to_owned(),
            slot: Some(pb::Slot { slot: Some(pb::slot::Slot::Replica(1)) }),
            name: format!("web.{id}"),
            container: Some(pb::ContainerSpec { image: "simulated".to_owned(), ..Default::default() }),
            desired: desired.into(),
            known: pb::TaskState::Assigned.into(),
            ..Default::default()
        }
    }

    fn take(held: &mut Held, kind: Kind) -> anyhow::Result<()> {
        held.take(Some(kind), &Changes::default())
    }

    fn whole(generation: u64, these: &[(u64, bool)], tasks: Vec<pb::TaskAssignment>) -> Kind {
        let endpoints = [(BLUE, endpoints(these).into())].into();
        let generation = Generation(generation);
        Kind::Complete(pb::Assignment { tasks, ..Assignment { generation, endpoints, ..Assignment::default() }.into() })
    }

    fn change(from: u64, to: u64, these: &[(u64, bool)], gone: &[u64]) -> Kind {
        let remove = gone.iter().copied().map(TaskId).collect();
        let endpoints = [(BLUE, MapDelta { upsert: endpoints(these), remove })].into();
        let (from, to) = (Generation(from), Generation(to));
        Kind::Incremental(AssignmentDelta { from, to, endpoints, ..AssignmentDelta::default() }.into())
    }

    #[test]
    fn endpoints_are_counted_as_they_come_and_go() {
        let mut held = Held::default();
        let counted = |held: &Held| (held.shown().endpoints, held.shown().serving);
        take(&mut held, whole(5, &[(1, true), (2, false)], vec![])).unwrap();
        assert_eq!(counted(&held), (2, 1));
        take(&mut held, change(5, 6, &[(2, true), (3, false)], &[])).unwrap();
        assert_eq!(counted(&held), (3, 2));
        take(&mut held, change(6, 8, &[(1, false)], &[2])).unwrap();
        assert_eq!(counted(&held), (2, 0));
    }

    #[test]
    fn a_change_that_does_not_fit_is_refused() {
        let mut held = Held::default();
        take(&mut held, whole(5, &[(1, true)], vec![])).unwrap();
        assert!(take(&mut held, change(6, 7, &[], &[])).is_err());
        assert!(take(&mut held, change(3, 4, &[], &[])).is_err());
    }

    #[test]
    fn an_audit_finds_a_change_that_was_never_sent() {
        let mut held = Held::default();
        take(&mut held, whole(5, &[(1, false)], vec![])).unwrap();
        take(&mut held, change(5, 6, &[(1, true)], &[])).unwrap();
        held.is_audited = true;
        take(&mut held, whole(9, &[(1, true)], vec![])).unwrap();
        assert!(!held.is_audited);
        held.is_audited = true;
        assert!(take(&mut held, whole(10, &[(1, true), (2, true)], vec![])).is_err());
    }

    #[test]
    fn each_task_is_reported_until_a_manager_has_acknowledged_it() {
        let mut held = Held::default();
        let (runs, ends) = (task(1, pb::DesiredState::Running), task(2, pb::DesiredState::Shutdown));
        take(&mut held, whole(5, &[], vec![runs, ends])).unwrap();
        let unsent = held.unsent();
        let states = unsent.iter().filter_map(|r| if let Report::Task(r) = r { Some(r.state) } else { None });
        assert_eq!(states.collect::<Vec<_>>(), [TaskState::Running, TaskState::Shutdown]);
        held.acknowledge(&unsent);
        assert_eq!((held.unsent().len(), held.shown().running), (0, 1));
        // In the managers' record, both tasks are still assigned.
        held.compare();
        assert_eq!(held.unsent(), unsent);
    }
}
