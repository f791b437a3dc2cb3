//! Records copies of a node, hosts of a lost history, and nodes whose address another has taken.

use shoal_common::{
    Invalid, NodeId,
    container::Wanted,
    machine::Machine,
    node::{Liveness, Role},
    timeline::Position,
};
use std::net::IpAddr;

use crate::{
    apply::not_found,
    command::MachineChange,
    migration,
    reply::{Outcome, Reply},
    state::{KnownCopy, Machines, Node, State},
};

impl State {
    /// Whether the position is not in this log. `is_newest` says that the state has all that was committed when a host named it.
    pub fn lacks(&self, position: Position, is_newest: bool) -> bool {
        // A log that was reverted to before an upgrade has no timelines, but its hosts have.
        let has_timelines = self.level >= migration::HAS_TIMELINES || position.timeline.is_some();
        let Some(cluster) = self.cluster.as_ref().filter(|_| has_timelines) else { return false };
        cluster.timelines.contradict(self.applied, position) || (is_newest && position.index > self.applied)
    }

    /// Whether the node's host has acted on entries that this log does not have. See [`Self::lacks`].
    pub fn has_lost(&self, node: NodeId, position: Position, is_newest: bool) -> bool {
        self.lacks(position, is_newest)
            || self.nodes.get(&node).is_some_and(|node| node.machines.lost_generation == Some(position.index))
    }

    /// The hosts that have acted on entries which this log does not have.
    pub fn witnesses_of_loss(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.machines.lost_generation.is_some() && !node.left)
    }

    pub(in crate::apply) fn change_machine(&mut self, id: NodeId, change: &MachineChange) -> Outcome {
        let mut node = self.nodes.get(&id).ok_or_else(|| not_found("node", id))?.clone();
        match *change {
            MachineChange::Copied { first, copy } => {
                let is_new = copy != first && node.machines.copies.iter().all(|known| known.machine != copy);
                if is_new && node.machine() == Some(first) {
                    add_copy(&mut node.machines, KnownCopy { machine: copy, is_settled: false });
                }
            }
            MachineChange::CopyLeft { boot } => node.machines.copies.retain(|copy| copy.machine.boot != boot),
            MachineChange::Choose { address, answered } => {
                let before = node.machine();
                choose(&mut node, address, answered)?;
                // The machine has stopped its containers as a copy. With a new start, those exits do not count.
                let stopped = self.containers_of_node(id).filter(|it| it.wanted == Wanted::Running);
                for container in Vec::from_iter(stopped.map(|it| it.id).filter(|_| node.machine() != before)) {
                    self.start_one(container, true)?;
                }
            }
            MachineChange::Returned { first } => {
                if let Some(machine) = node.machine().filter(|own| node.machines.has_displaced(*own, first)) {
                    add_copy(&mut node.machines, KnownCopy { machine, is_settled: false });
                    node.description.boot_id = Some(first.boot);
                }
            }
            MachineChange::LostHistory { generation } => node.machines.lost_generation = generation,
            MachineChange::Replaced { by } => {
                let has_its_address = |other: &&Node| other.description.control_addr == node.description.control_addr;
                let other =
                    self.nodes.get(&by).filter(|_| by != id && node.liveness == Liveness::Down).filter(has_its_address);
                if let Some(other) = other {
                    node.machines.replaced_by = Some(by);
                    // A worker's token is not enough to demote a manager.
                    if other.role == Role::Manager {
                        node.role = Role::Worker;
                    }
                }
            }
        }
        self.update_machine(node);
        Ok(Reply::Done)
    }

    /// Stores a node whose address may have changed.
    pub(super) fn update_machine(&mut self, mut node: Node) {
        let has_moved = |before: &Node| before.description.control_addr != node.description.control_addr;
        if self.level >= migration::KNOWS_MOVES && self.nodes.get(&node.id).is_some_and(has_moved) {
            node.machines.moved_after_id = Some(self.last_id);
        }
        self.nodes.insert(node.id, node);
    }
}

/// Makes room by forgetting the oldest copy that is settled.
fn add_copy(machines: &mut Machines, copy: KnownCopy) {
    let is_full = |machines: &Machines| machines.copies.len() >= Machines::MAX_COPIES;
    if let Some(at) = machines.copies.iter().position(|it| it.is_settled).filter(|_| is_full(machines)) {
        machines.copies.remove(at);
    }
    if !is_full(machines) {
        machines.copies.push(copy);
    }
    machines.displaced = None;
}

fn choose(node: &mut Node, address: IpAddr, answered: Option<Machine>) -> Result<(), Invalid> {
    if answered.is_none() && node.description.control_addr.ip() != address {
        return Err(Invalid::because("machine", address, "it does not answer as this node, so it cannot take over"));
    }
    if let Some(chosen) = answered.filter(|it| node.machine() != Some(*it)) {
        if node.role == Role::Manager {
            return Err(Invalid::because("machine", address, "a manager's copy has an old log: demote the node first"));
        }
        node.machines.copies.retain(|it| it.machine.boot != chosen.boot);
        let first = node.machine();
        first.into_iter().for_each(|machine| add_copy(&mut node.machines, KnownCopy { machine, is_settled: true }));
        (node.description.boot_id, node.description.control_addr) = (Some(chosen.boot), chosen.address);
    }
    node.machines.copies.iter_mut().for_each(|copy| copy.is_settled = true);
    Ok(())
}
