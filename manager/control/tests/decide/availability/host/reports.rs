//! What a modelled host tells the managers.

use std::collections::BTreeSet;

use shoal_common::{
    NodeId,
    condition::{Condition, Effect},
    finding::Code,
    inventory::Inventory,
    task::TaskState,
};
use shoal_state::{Command, PathsReport, TaskReport};

use super::{super::address::ADDRESS, Host, Phase, VOLUME, World};

const STALLED_AFTER_SECONDS: u64 = 10;

impl World {
    /// Probes the other hosts of the overlay. A host that has reached nobody remembers that for a while. A host without a task
    /// there probes the published port, and reports only if no way answers.
    pub(super) fn probe(&mut self, index: usize, node: NodeId) {
        let own = &self.hosts[index];
        let peers = self.hosts.iter().filter(|it| it.node != own.node && self.is_on_overlay(it));
        let is_reached = |peer: &&Host| self.has_path(own, peer);
        let reports = self.is_on_overlay(own) || !peers.clone().any(|it| is_reached(&it));
        let unreached = BTreeSet::from_iter(peers.filter(|it| reports && !is_reached(it)).filter_map(|it| it.node));
        let known = &self.lab.state.nodes[&node].description.unreached;
        let remembers = !own.has_data_path && unreached.is_empty() && known.len() >= 2;
        if *known != unreached && !remembers {
            self.lab.describe(node.0, |description| description.unreached = unreached);
        }
    }

    /// Reports the host's conditions, and whether it has the floating address.
    pub(super) fn report_surroundings(&mut self, index: usize, node: NodeId) {
        let (host, known) = (&self.hosts[index], &self.lab.state.nodes[&node].description);
        let is_stalled = host.is_hung && self.clock >= host.hung_since + STALLED_AFTER_SECONDS;
        let is_low = host.is_full && (self.clock.is_multiple_of(5) || known.is_avoided());
        let codes = [(is_stalled, Code::Stalled), (is_low, Code::DiskLow), (host.off_at.is_some(), Code::ShuttingDown)];
        let codes = codes.into_iter().filter_map(|(holds, code)| holds.then_some(code));
        let conditions = Vec::from_iter(codes.map(|code| Condition::of(code, "", Effect::Avoid)));
        let floating = Vec::from_iter(host.has_address.then_some(ADDRESS));
        if (&known.conditions, &known.floating) != (&conditions, &floating) {
            self.lab.describe(node.0, |it| (it.conditions, it.floating) = (conditions, floating));
        }
    }

    /// Reports the volumes and the paths, and then the tasks.
    pub(super) fn report(&mut self, index: usize, node: NodeId) {
        let (is_dependency_away, has_changed) = (self.is_dependency_away(), self.clock <= self.dependency_back_at);
        let host = &mut self.hosts[index];
        let has_unhealthy = || self.lab.state.tasks_of_node(node).any(|task| task.may_recover);
        if !std::mem::take(&mut host.has_news) && !has_changed && !has_unhealthy() {
            return;
        }
        let instances = host.volume.iter().map(|(_, instance)| (VOLUME.parse().unwrap(), *instance));
        let volumes = instances.clone().map(|(name, _)| (name, None)).collect();
        let inventory = Inventory { volumes, instances: instances.collect(), ..Inventory::default() };
        if let Some(report) = self.lab.state.volumes_report(node, inventory) {
            self.lab.propose(Command::ReportContainers { reports: vec![], volumes: vec![report] }).unwrap();
        }
        let paths = host.paths(self.planted);
        if self.lab.state.paths.get(&node).is_none_or(|known| **known != paths) {
            self.lab.propose(Command::ReportPaths { reports: vec![PathsReport { node, paths }] }).unwrap();
        }
        let mut reports = Vec::new();
        for (id, process) in &mut host.processes {
            process.is_end_reported = matches!(process.phase, Phase::Ended(_));
            let state = match process.phase {
                Phase::Starting => TaskState::Starting,
                Phase::Running if process.is_healthy(is_dependency_away) => TaskState::Running,
                Phase::Running => TaskState::Unhealthy,
                Phase::Stopping => continue,
                Phase::Ended(state) => state,
            };
            let known = self.lab.state.tasks.get(id).filter(|task| !task.status.state.is_terminal());
            if let Some(task) =
                known.filter(|task| task.status.state < state || (task.may_recover && state == TaskState::Running))
            {
                let exit_code = (state == TaskState::Failed && process.data.is_some()).then_some(1);
                self.ledger.note_data(task, process.data.filter(|_| state == TaskState::Running));
                reports.push(TaskReport { node, task: *id, state, message: String::new(), exit_code, start: 0 });
            }
        }
        if !reports.is_empty() {
            self.note(|| {
                format!("  {node} reports {:?}", Vec::from_iter(reports.iter().map(|it| (it.task.0, it.state))))
            });
            self.lab.propose(Command::ReportStatus { reports }).unwrap();
        }
    }
}
