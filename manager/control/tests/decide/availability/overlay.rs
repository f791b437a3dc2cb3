//! **Law H.** No overlay address is in two running tasks, unless the managers have given one of them up. And no task has
//! an address that a host of the overlay takes for one outside.
//!
//! A host has a task's link for as long as its own last assignment has the task.

use shoal_common::{NodeId, TaskId, lan::LanReport, task::TaskState};
use shoal_state::{Command, command::NetworkChange};
use std::collections::BTreeMap;

use super::{Planted, World, host::Phase};

impl World {
    /// Called before each decision, which may forget such tasks.
    pub(super) fn note_given_up(&mut self) {
        let orphaned = self.lab.state.tasks.values().filter(|task| task.status.state == TaskState::Orphaned);
        self.given_up.extend(orphaned.map(|task| task.id));
    }

    pub(super) fn addresses_have_one_holder(&self) -> Result<(), String> {
        let mut holders: BTreeMap<_, TaskId> = BTreeMap::new();
        for host in &self.hosts {
            let linked = host.processes.iter().filter(|(id, it)| {
                !matches!(it.phase, Phase::Ended(_)) && host.assigned.contains_key(id) && !self.given_up.contains(id)
            });
            for (id, process) in linked {
                for endpoint in process.task.endpoints.iter().filter(|it| it.network == self.overlay.network) {
                    if let Some(other) = holders.insert(endpoint.v4, *id) {
                        return Err(format!("law H: {other} and {id} both have {:?}", endpoint.v4));
                    }
                }
            }
        }
        Ok(())
    }

    /// The subnet grows downwards, so the next task gets a new address. The clock chooses when, so that each seed keeps its history.
    pub(super) fn grow_subnet(&mut self) {
        let network = self.overlay.network;
        let wider =
            self.lab.state.networks[&network].pools[0].subnet().net.supernet().filter(|it| it.prefix_len() >= 16);
        let Some(wider) = wider.filter(|_| self.has_leader() && self.clock.is_multiple_of(3)) else { return };
        self.note(|| format!("the subnet grows to {wider}"));
        let change = NetworkChange { subnet: wider.to_string().parse().ok(), ..NetworkChange::default() };
        self.lab.propose(Command::UpdateNetwork { network, change }).unwrap();
        for node in Vec::from_iter(
            self.lab.state.nodes.keys().copied().filter(|_| self.planted == Some(Planted::HostsConfirmUnseenSubnets)),
        ) {
            let report = LanReport { grown: [(network, wider)].into(), ..LanReport::default() };
            self.lab.propose(Command::ReportLan { node, report }).unwrap();
        }
    }

    pub(super) fn confirm_subnet(&mut self, index: usize, node: NodeId) {
        let seen = self.hosts[index].seen.networks.get(&self.overlay.network).filter(|it| it.is_growing());
        let grown = seen.map(|it| (it.id, it.pools[0].subnet().net)).into_iter().collect();
        let report = self.lab.state.lan_news(node, LanReport { grown, ..LanReport::default() }, self.lab.now);
        if !report.is_empty() {
            self.lab.propose(Command::ReportLan { node, report }).unwrap();
        }
    }

    pub(super) fn hosts_know_all_addresses(&self) -> Result<(), String> {
        let (state, network) = (&self.lab.state, self.overlay.network);
        for host in &self.hosts {
            let mut own = state
                .tasks_of_network(network)
                .filter(|task| task.node == host.node && host.assigned.contains_key(&task.id));
            let Some(known) = own.next().map(|_| host.seen.networks[&network].pools[0].subnet().net) else { continue };
            let mut all =
                state.tasks_of_network(network).flat_map(|task| &task.endpoints).flat_map(|it| it.addresses());
            if let Some(ip) = all.find(|ip| !known.contains(ip)) {
                return Err(format!("law H: a task has {ip}, and {:?} still has the subnet {known}", host.node));
            }
        }
        Ok(())
    }

    /// A task crashes. The managers log its end, but their answer is lost with the host's link. So the host starts it again.
    pub(super) fn lose_an_answer(&mut self) -> Result<(), String> {
        let Some(index) = self.hosts.iter().position(|host| self.is_on_overlay(host)) else { return Ok(()) };
        self.note(|| format!("a task of host {} crashes, and the answer to its report is lost", index + 1));
        let processes = self.hosts[index].processes.values_mut();
        processes
            .filter(|it| it.task.service_name.as_str() == "web")
            .for_each(|it| it.phase = Phase::Ended(TaskState::Failed));
        self.hosts[index].has_news = true;
        self.pass(1)?;
        self.hosts[index].has_link = false;
        self.hosts[index].processes.values_mut().for_each(|it| it.is_end_reported = false);
        self.pass(20)
    }
}
