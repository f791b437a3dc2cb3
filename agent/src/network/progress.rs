//! How far the reconciler has brought the kernel's networking, for the loops that wait for it.

use shoal_common::{
    Generation, Mtu, NetworkId, WorkloadId,
    assignment::{Assignment, NetworkKind},
    chain,
    condition::Condition,
    lan::LanReport,
    tunnel::{PublicKey, Turn},
};
use shoal_kernel::OpError;
use shoal_plan::{Ns, Publisher};
use shoal_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

use super::tunnels;
use crate::{containers, host::Networks};

/// The result of the reconciler's last pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Converged {
    /// The highest generation at which nothing was left to do.
    pub(crate) generation: Generation,
    /// The workloads whose network is ready for a start. Each is listed with the number of that
    /// start, because the namespace of an earlier start may be about to be removed.
    pub(crate) wired: BTreeMap<WorkloadId, u64>,
    /// The workloads that have a namespace, wired or not. The removal of a container is reported once it has none.
    pub(crate) namespaces: BTreeSet<WorkloadId>,
    /// The last failure in each namespace.
    pub(crate) failures: BTreeMap<Ns, Failure>,
    /// The generation of the assignment that the last pass worked on.
    pub(crate) seen: Generation,
    pub(crate) failed_operations: u32,
    /// Containers that cannot have one of their published ports, and why: mostly, another program of the host has it.
    pub(crate) closed: BTreeMap<WorkloadId, String>,
    /// Each port that cannot be published, with the container or service that it belongs to, and a message.
    pub(crate) taken: Vec<(Publisher, u16, String)>,
    /// The guests that exist. Any other assigned guest has been deleted by its runtime.
    pub(crate) guests: BTreeSet<WorkloadId>,
    /// The workloads that are not ready to start, because the resolver does not listen at one of their published ports yet.
    pub(crate) unlistened: BTreeSet<WorkloadId>,
    /// What is wrong with the host's own network: at most one condition for each code.
    pub(crate) conditions: Vec<Condition>,
    pub(crate) lan: LanReport,
}

/// The facts about this host's links that the reconciler finds in the kernel, and that other hosts must know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LinkFacts {
    /// The current MTU of the underlay.
    pub(crate) underlay_mtu: Mtu,
    /// The keys of this host's links of turns.
    pub(crate) keys: BTreeMap<Turn, PublicKey>,
    /// `None` until a trial has a result.
    pub(crate) trial: Option<Reached>,
}

/// How many hosts of a trial answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reached {
    Nobody,
    Several,
    All,
}

/// Why a namespace is not as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) why: String,
    /// Whether retries fail until somebody removes the cause.
    pub(crate) is_permanent: bool,
}

impl Failure {
    pub(crate) fn of(error: &OpError) -> Self {
        let is_permanent = error.is_permanent();
        // The cause of a permanent failure is clear by itself. Other causes need the failed operation as context.
        Self { why: if is_permanent { chain(&error.cause) } else { chain(error) }, is_permanent }
    }
}

impl Converged {
    /// Whether no container's network has a problem.
    pub(crate) fn is_quiet(&self) -> bool {
        self.failures.is_empty() && self.closed.is_empty() && self.unlistened.is_empty()
    }

    /// The assigned guests, without those that are known to be gone.
    pub(crate) fn present<'a>(&'a self, assignment: &'a Assignment) -> impl Iterator<Item = WorkloadId> + 'a {
        // A pass over an older assignment knows nothing about the newest guests, so they count as present.
        let is_seen = self.seen >= assignment.generation;
        assignment.guests.keys().copied().filter(move |guest| !is_seen || self.guests.contains(guest))
    }

    /// Why this task's network is not ready, if something failed.
    pub(crate) fn failure(&self, assignment: &Assignment, task: WorkloadId) -> Option<Failure> {
        if self.failures.is_empty() && self.unlistened.is_empty() {
            return None;
        }
        let unlistened = || {
            let why = "the resolver of this host does not listen at its published ports yet".to_owned();
            self.unlistened.contains(&task).then_some(Failure { why, is_permanent: false })
        };
        let failure = needs(assignment, task).iter().find_map(|ns| self.failures.get(ns)).cloned();
        let failure = failure.or_else(unlistened)?;
        // An assignment newer than the last pass may have removed the cause.
        let may_end =
            self.seen < assignment.generation || self.awaits_address(assignment, assignment.netns_owner(task));
        Some(Failure { is_permanent: failure.is_permanent && !may_end, ..failure })
    }

    /// Whether another machine has an automatic address of the workload. The managers then give it another.
    fn awaits_address(&self, assignment: &Assignment, id: WorkloadId) -> bool {
        let wishes = || assignment.containers.get(&id).into_iter().flat_map(|it| it.spec.attachments());
        let mut answered = self.lan.answered.iter().filter(|(of, _)| *of == id).peekable();
        !assignment.guests.contains_key(&id)
            && answered.peek().is_some()
            && answered.all(|(_, ip)| !wishes().any(|wish| wish.names(*ip)))
    }
}

impl Networks for watch::Receiver<Converged> {
    fn wiring(&self, assignment: &Assignment, id: WorkloadId) -> Option<pb::Wiring> {
        let (container, converged) = (assignment.containers.get(&id)?, self.borrow());
        let failure = converged.failure(assignment, id);
        Some(pb::Wiring {
            name: container.spec.name.to_string(),
            networks: container.endpoints.iter().map(|endpoint| endpoint.network.0).collect(),
            is_done: converged.seen >= assignment.generation && failure.is_none(),
            is_permanent: failure.as_ref().is_some_and(|it| it.is_permanent),
            failure: failure.map(|it| it.why).unwrap_or_default(),
        })
    }
}

/// The namespaces that must be complete before a task can be reached.
pub(crate) fn needs(assignment: &Assignment, task: WorkloadId) -> Vec<Ns> {
    let is_overlay =
        |id: &NetworkId| assignment.networks.get(id).is_some_and(|n| matches!(n.kind, NetworkKind::Overlay { .. }));
    // Bridges are in the host's namespace.
    let networks = assignment.local_endpoints(task).iter().map(|e| e.network).filter(is_overlay).map(Ns::Sandbox);
    let tunnel = tunnels::are_needed_by(task, assignment).then_some(Ns::Tunnel);
    [Ns::Host, containers::ns(assignment, task)].into_iter().chain(tunnel).chain(networks).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    #[test]
    fn a_failure_is_permanent_only_if_the_newest_assignment_was_tried() {
        let task = WorkloadId(1);
        let failure = Failure { why: "no link nosuch0".to_owned(), is_permanent: true };
        let converged = Converged {
            failures: [(Ns::Task(task), failure.clone())].into(),
            seen: Generation(7),
            ..Converged::default()
        };
        for (generation, is_permanent) in [(6, true), (7, true), (8, false)] {
            let said = converged.failure(&fixture::assignment(generation, &[1, 2]), task);
            assert_eq!(said, Some(Failure { is_permanent, ..failure.clone() }), "{generation}");
        }
        assert_eq!(converged.failure(&fixture::assignment(7, &[1, 2]), WorkloadId(2)), None);
    }
}
