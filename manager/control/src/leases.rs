//! When the leases on silent hosts have run out. A wall clock may jump, so the leader's steady clock decides, and
//! every new leader waits for the whole lease.

use std::{collections::BTreeMap, time::Duration};

use shoal_common::{NodeId, Timestamp, assignment::LeaseTerm, node::Liveness};
use shoal_state::{Command, Node, State, Task, TaskChange};

use crate::{draft::entries, scheduler::filter::unmet, selection::Selection};

/// The shortest time between two scans of all nodes.
const PERIOD: Duration = Duration::from_millis(500);

/// Times are milliseconds of one steady clock with any origin.
#[derive(Debug, Clone, Default)]
pub struct Leases {
    /// For each node that is down: the time in the log since which it is, and when this leader first saw that.
    down: BTreeMap<NodeId, (Timestamp, Timestamp)>,
    scanned: Option<Timestamp>,
    adaptable: Selection,
}

impl Leases {
    /// Waives the leases of the tasks that no other host could take, and offers them again once one could. A host that is
    /// down, paused or drained counts, because it may be back when it is needed.
    pub fn adapt(&mut self, state: &State) -> Vec<Command> {
        let change = |task: &Task| {
            let (own, placement) = (state.nodes.get(&task.node?)?, &state.services.get(&task.service)?.spec.placement);
            let could_take = |node: &Node| node.id != own.id && !node.left && unmet(node, placement).is_none();
            match (state.nodes.values().any(could_take), task.lease_term == LeaseTerm::Waived) {
                (true, true) => Some(TaskChange::OfferLease { task: task.id }),
                (false, false) if own.liveness == Liveness::Ready => Some(TaskChange::WaiveLease { task: task.id }),
                _ => None,
            }
        };
        let leased = self.adaptable.of(state, |task| task.may_waive_lease && task.lease.is_some() && task.is_live());
        entries(leased.filter_map(|task| change(task)))
    }

    /// A `ConfirmSilence` for each node on which a lease or the time of `--recover-after` has run out, unless the state
    /// knows that. `now` must be read after `state`.
    pub fn expired(&mut self, state: &State, now: Timestamp) -> Vec<Command> {
        if self.scanned.is_some_and(|at| now.since(at) < PERIOD) {
            return Vec::new();
        }
        self.scanned = Some(now);
        let (before, mut commands) = (std::mem::take(&mut self.down), Vec::new());
        for node in state.nodes.values().filter(|node| node.liveness == Liveness::Down) {
            let since = node.liveness_since;
            let seen = before.get(&node.id).filter(|(logged, _)| *logged == since).map_or(now, |(_, seen)| *seen);
            self.down.insert(node.id, (since, seen));
            let lasted = now.since(seen);
            let tasks = state.tasks_of_node(node.id).filter(|task| !task.status.state.is_terminal());
            let services =
                state.claims_on(node.id).filter_map(|(claim, _)| state.services.named(claim.of.service.as_str()));
            let recoveries = services.filter_map(|service| service.spec.snapshots.recover_after);
            let mut times = tasks.filter_map(|task| task.frozen_after()).chain(recoveries);
            if times.any(|time| node.silent_for < time && time <= lasted) {
                commands.push(Command::ConfirmSilence { node: node.id, since, lasted });
            }
        }
        commands
    }
}
