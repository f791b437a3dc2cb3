//! What the managers may assume about the tasks of a silent host.
//!
//! Such a task is *unknown*: it may have ended with its host, or may run on. If it is the single writer of shared
//! storage, it has a *lease*. Its host renews the lease only while the log has the host as ready, and freezes the task
//! when the lease runs out. So once a leader's steady clock has seen the host down for longer than the lease, the task
//! writes no more.

use shoal_common::{
    Level, NodeId, ServiceId, TaskId, Timestamp,
    data::SlotName,
    node::{Availability, Liveness, Transport},
    service::{Mount, NetworkAttachment, ReplaceAfter, ServiceSpec, UpdateOrder},
    task::Slot,
};
use std::time::Duration;

use super::{Node, Service, State, Task};
use crate::migration;

impl Task {
    /// The shortest lease. It outlasts an election and a usual restart of a daemon.
    pub const MIN_LEASE: Duration = Duration::from_secs(15);
    /// How much longer than a lease the managers wait: a freeze takes a moment, and clocks run at different rates.
    const LEASE_MARGIN: Duration = Duration::from_secs(2);

    /// How long the task's host must have been down before the task is certainly frozen. `None`: no lease binds it.
    pub fn frozen_after(&self) -> Option<Duration> {
        self.lease.filter(|_| self.lease_term.is_enforced()).map(|lease| lease + lease / 1000 + Self::LEASE_MARGIN)
    }
}

/// The lease of a single writer of this service. `None` if its tasks never move away from a silent host by themselves,
/// or may overlap.
pub(crate) fn lease_of(spec: &ServiceSpec) -> Option<Duration> {
    match spec.placement.replace_after {
        _ if spec.update.order == UpdateOrder::StartFirst => None,
        Some(ReplaceAfter::Never) => None,
        Some(ReplaceAfter::Silence(time)) => Some(time.max(Task::MIN_LEASE)),
        None => Some(Task::MIN_LEASE),
    }
}

impl State {
    /// Whether the node answers, but applies no assignments.
    pub fn is_stalled(&self, node: &Node) -> bool {
        node.liveness == Liveness::Ready && (node.description.stall().is_some() || self.keeps_tasks(node))
    }

    /// The task's node, if that is stalled, and another task may take the place of this one as if the node were silent.
    pub fn stalled_node(&self, task: &Task) -> Option<&Node> {
        let node = task.node.filter(|_| self.level >= Level::V0_5 && !task.status.state.is_terminal())?;
        self.nodes.get(&node).filter(|node| self.is_stalled(node) && self.is_expendable(task))
    }

    /// Whether a stalled node keeps the tasks that nothing else replaces. The managers hold its assignments back on purpose.
    pub fn keeps_tasks(&self, node: &Node) -> bool {
        node.machines.lost_generation.is_some() || self.admits(&node.description).is_err()
    }

    /// The task's node, if the task has not ended and the node is silent.
    pub fn silent_node(&self, task: &Task) -> Option<&Node> {
        let node = task.node.filter(|_| self.level >= migration::KNOWS_SILENCE && !task.status.state.is_terminal())?;
        self.nodes.get(&node).filter(|node| node.liveness == Liveness::Down && !node.left)
    }

    /// Whether the task may still write to shared storage that its successor expects to have for itself. Nothing may
    /// then take its place.
    pub fn may_still_write(&self, task: &Task) -> bool {
        let Some(node) = task.node.and_then(|node| self.nodes.get(&node)).filter(|node| !node.left) else {
            return false;
        };
        match task.frozen_after() {
            _ if self.level < migration::KNOWS_SILENCE || task.status.state.is_terminal() => false,
            Some(time) => node.liveness != Liveness::Down || node.silent_for < time,
            // A task whose lease does not bind stays a single writer, whatever its service says meanwhile.
            None => task.lease.is_some() || self.is_single_writer(task, node.id),
        }
    }

    /// Whether another task may take this one's place without knowing of its end: it is a replica that keeps no data.
    pub fn is_expendable(&self, task: &Task) -> bool {
        let keeps_data = |mount: &Mount| {
            mount.claimed_source().is_some() || task.node.is_some_and(|it| self.writes_shared(it, mount))
        };
        let may_run_twice = |service: &Service| service.spec.job.is_none() && !self.may_have_data(&service.spec);
        let is_allowed = match self.services.get(&task.service) {
            Some(service) => may_run_twice(service) && service.spec.placement.replace_after.is_none(),
            // A new service of the same name waits for this task.
            None => self.removed.get(&task.service).is_some_and(|service| may_run_twice(service)),
        };
        matches!(task.slot, Slot::Replica(_))
            && !task.spec.mounts().any(keeps_data)
            && task.mounts.iter().all(|mount| !task.fate(mount).ties())
            && is_allowed
    }

    /// Whether a task of the service with these networks would miss packets of other hosts on this node: those of an overlay, or
    /// those of the routing mesh.
    pub fn is_unreachable_on(&self, node: &Node, service: ServiceId, networks: &[NetworkAttachment]) -> bool {
        let overlays = networks.iter().filter_map(|it| self.networks.get(&it.network)).filter(|it| it.vni.is_some());
        let mut encryptions = overlays.map(|network| self.encrypts(network));
        // Without a transport, the mesh encrypts if one of the overlays does.
        let mesh = self.publishing.contains(&service).then(|| self.is_encrypted() || encryptions.clone().any(|it| it));
        let is_broken = |is_encrypted| node.data_path.breaks(Transport::of(is_encrypted));
        encryptions.any(is_broken) || mesh.is_some_and(is_broken)
    }

    /// The lease that the task would get on this node. A task that cannot run on another host gets no successor there,
    /// so freezing it would gain nothing.
    pub fn lease_for(&self, task: &Task, node: NodeId) -> Option<Duration> {
        let needs_one = self.level >= migration::KNOWS_SILENCE && self.is_single_writer(task, node);
        let spec = &self.services.get(&task.service).filter(|_| needs_one)?.spec;
        lease_of(spec).filter(|_| self.claims_of_task(task).next().is_none() && !spec.placement.names_one_host())
    }

    /// Whether the task expects to be the only writer of shared storage, if it runs on this node.
    fn is_single_writer(&self, task: &Task, node: NodeId) -> bool {
        let service = self.services.get(&task.service).or_else(|| self.removed.get(&task.service).map(AsRef::as_ref));
        task.spec.mounts().any(|mount| self.writes_shared(node, mount))
            && service.is_some_and(|service| service.spec.has_single_writers())
    }

    /// The task whose end the slot's next task has to wait for. It may belong to a removed service of the same name, or
    /// to one that this service has replaced.
    pub fn predecessor(&self, service: &Service, slot: Slot) -> Option<&Task> {
        if let Some(task) = self.replaced_task(service, slot) {
            return Some(task);
        }
        if self.stopping.is_empty() {
            return None;
        }
        let starts_first = self.starts_first(service, slot);
        let name = SlotName { service: service.spec.name.clone(), slot };
        let mut stopping = self.stopping.range((name.clone(), TaskId(0))..=(name, TaskId(u64::MAX)));
        stopping.find_map(|(_, task)| {
            self.tasks.get(task).map(AsRef::as_ref).filter(|it| !starts_first || it.must_stop_first())
        })
    }

    /// Counts the hosts for the question whether most of them are silent. A host that was drained and then switched off
    /// does not count.
    pub fn census(&self) -> Census {
        let nodes = || self.nodes.values().filter(|node| !node.is_gone());
        let silent = nodes().filter(|it| it.liveness == Liveness::Down && it.availability != Availability::Drain);
        let mut silent_since = Vec::from_iter(silent.map(|node| node.liveness_since));
        silent_since.sort_unstable();
        Census {
            heard: nodes().filter(|node| node.liveness != Liveness::Down).count(),
            silent_since,
            together: if self.level >= Level::V0_5 { Census::TOGETHER } else { Duration::MAX },
        }
    }

    /// Whether more than half of the hosts are silent or have just booted.
    pub(crate) fn is_in_outage(&self, now: Timestamp) -> bool {
        /// The hosts that boot with the leader's host have connected this long before the others count as down.
        const JUST_BOOTED: Duration = Duration::from_secs(20);
        let heard = self.nodes.values().filter(|node| !node.is_gone() && node.liveness != Liveness::Down);
        let booted = heard.filter(|node| node.booted.is_some_and(|at| now.since(at) < JUST_BOOTED)).count();
        let census = self.census();
        census.silent_with_latest() + booted > census.heard - booted
    }
}

/// How many hosts answer, and since when the others are silent. If most hosts have fallen silent together, the network or the
/// managers are the likelier cause.
///
/// The times are compared with each other, and not with the present. Otherwise managers that stay cut off would give up all tasks.
#[derive(Debug, Clone)]
pub struct Census {
    pub heard: usize,
    /// In ascending order.
    silent_since: Vec<Timestamp>,
    together: Duration,
}

impl Census {
    /// A host that was down this long before another fell silent has nothing to do with that.
    const TOGETHER: Duration = Duration::from_secs(120);

    /// Whether more than half of the hosts are silent, without those that were down long before this one.
    pub fn are_most_silent_with(&self, node: &Node) -> bool {
        self.silent_with(node.liveness_since) > self.heard
    }

    /// [`Self::are_most_silent_with`] the host that has fallen silent last.
    pub fn are_most_silent(&self) -> bool {
        self.silent_with_latest() > self.heard
    }

    pub fn silent_with_latest(&self) -> usize {
        self.silent_since.last().map_or(0, |at| self.silent_with(*at))
    }

    fn silent_with(&self, at: Timestamp) -> usize {
        self.silent_since.len() - self.silent_since.partition_point(|since| at.since(*since) >= self.together)
    }
}
