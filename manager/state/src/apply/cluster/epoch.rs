//! Continues the state in a new [`Epoch`](shoal_common::Epoch), after the cluster has lost its managers.
//!
//! This change is not a log entry. The new log begins with its result, so nobody ever sees half of it.

use shoal_common::{
    LogIndex, NodeId, Timestamp,
    node::{Availability, Liveness, NodeDescription, Role},
    task::TaskState,
    timeline::Timeline,
    user::Actor,
};
use std::collections::BTreeSet;

use crate::{
    apply::{Entry, not_found},
    command::Command,
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{Node, State},
};

/// The single manager that the new epoch begins with.
#[derive(Debug, Clone)]
pub enum Founder {
    /// A manager that still has the state. Of the other managers, those that answer become workers, and their tasks run
    /// on. The rest are removed. All other nodes stay.
    Survivor { node: NodeId, answering: BTreeSet<NodeId> },
    /// A host outside any cluster, which has the state from a backup. All nodes of the backup are removed.
    Newcomer { description: Box<NodeDescription>, availability: Availability },
}

impl State {
    /// It begins with Raft's own entries since the last command, because a lost history may have had commands there.
    pub(in crate::apply) fn begin_timeline(&mut self, id: u64) -> Outcome {
        let from = LogIndex(self.applied.0 + 1);
        self.cluster_mut().into_iter().for_each(|cluster| cluster.timelines.begin(Timeline { id, from }));
        Ok(Reply::Done)
    }

    /// Returns the same cluster in its next epoch, and the node of its manager. Networks, services, addresses and names
    /// stay. Services replace the tasks of removed nodes.
    pub fn in_next_epoch(mut self, at: Timestamp, founder: &Founder) -> Result<(Self, NodeId), Rejection> {
        self.cluster_mut()?.timelines = Default::default();
        // The lost history may have begun an epoch too.
        let seen = self.witnesses_of_loss().filter_map(|node| node.machines.lost_generation);
        let epoch = seen.fold(self.applied, LogIndex::max).epoch().after(at);
        let entry = Entry { index: epoch.start(), at };
        self.last_id = epoch.last_id_before(self.last_id);
        if self.witnesses_of_loss().next().is_some() {
            // A host may have another container under the id of a task that it has not started yet.
            let unstarted =
                self.tasks.values().filter(|task| task.is_live() && task.status.state <= TaskState::Assigned);
            for id in Vec::from_iter(unstarted.map(|task| task.id)) {
                self.shut_down(entry, id, "its id may have been used in the history that the managers have lost");
            }
        }
        let stays = |node: &Node| match founder {
            Founder::Survivor { node: survivor, answering } => {
                node.role == Role::Worker || node.id == *survivor || answering.contains(&node.id)
            }
            Founder::Newcomer { .. } => false,
        };
        let (stay, go): (Vec<&Node>, Vec<&Node>) = self.nodes.values().partition(|node| stays(node));
        let (stay, go): (Vec<NodeId>, Vec<NodeId>) = (ids(stay), ids(go));
        for id in go {
            self.change_node(id, |node| node.role = Role::Worker);
            self.remove_node(entry, id, true)?;
        }
        for id in stay {
            self.change_node(id, |node| {
                node.role = Role::Worker;
                node.machines.was_witness |= node.machines.lost_generation.take().is_some();
                if !node.left {
                    // The host has not found this manager yet, so its liveness is unknown.
                    (node.liveness, node.liveness_since) = (Liveness::Unknown, at);
                    node.silent_for = Default::default();
                }
            });
        }
        self.forget_derived();
        let manager = match founder {
            Founder::Survivor { node, .. } => {
                // The founder is the node's machine, also if it was a copy until now.
                self.change_node(*node, |node| (node.role, node.machines) = (Role::Manager, Default::default()));
                self.nodes.get(node).ok_or_else(|| not_found("node", node))?.id
            }
            Founder::Newcomer { description, availability } => {
                self.admits(description)?;
                self.stop_snapshots();
                self.stop_notifications();
                let id = NodeId(self.next_id());
                let description = NodeDescription::clone(description).at_level(self.level);
                self.insert_node(entry, id, Role::Manager, &description, "");
                self.change_node(id, |node| node.availability = *availability);
                id
            }
        };
        let action = match founder {
            Founder::Survivor { .. } => "ContinueAlone",
            Founder::Newcomer { .. } => "Restore",
        };
        let note = Command::Note { action: action.to_owned(), target: String::new(), refusal: None };
        let record = self.record(entry, Actor::root(manager), &note, &Ok(Reply::Done));
        if let Some(record) = record.filter(|_| self.level >= migration::HAS_USERS) {
            self.keep_record(record.into());
        }
        self.forget_derived();
        self.applied = entry.index;
        Ok((self, manager))
    }

    fn change_node(&mut self, id: NodeId, change: impl FnOnce(&mut Node)) {
        if let Some(mut node) = self.nodes.get(&id).cloned() {
            change(&mut node);
            self.nodes.insert(id, node);
        }
    }

    /// Drops everything that was derived from the old state. It is computed again when it is needed.
    fn forget_derived(&mut self) {
        (self.changes, self.visible, self.history, self.boundary) = Default::default();
    }
}

fn ids(nodes: Vec<&Node>) -> Vec<NodeId> {
    nodes.into_iter().map(|node| node.id).collect()
}
