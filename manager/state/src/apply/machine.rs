//! Records copies of a node, hosts of a lost history, and nodes whose address another has taken.

use shoal_common::{
    Invalid, Level, NodeId,
    node::{Liveness, Role},
    timeline::Position,
};
use std::net::IpAddr;

use super::not_found;
use crate::{
    command::MachineChange,
    reply::{Outcome, Reply},
    state::{KnownCopy, Machines, Node, State},
};

impl State {
    /// Whether the position is not in this log. `is_newest` says that the state has all that was committed when a host named it.
    pub fn lacks(&self, position: Position, is_newest: bool) -> bool {
        // A log that was reverted to before an upgrade has no timelines, but its hosts have.
        let has_timelines = self.level >= Level::HAS_TIMELINES || position.timeline.is_some();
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

    pub(super) fn change_machine(&mut self, id: NodeId, change: &MachineChange) -> Outcome {
        let mut node = self.nodes.get(&id).ok_or_else(|| not_found("node", id))?.clone();
        match *change {
            MachineChange::Copied { first, copy } => {
                let is_new = copy != first && node.machines.copies.iter().all(|known| known.machine != copy);
                if is_new && node.machine() == Some(first) {
                    add_copy(&mut node.machines, KnownCopy { machine: copy, is_settled: false });
                }
            }
            MachineChange::CopyLeft { boot } => node.machines.copies.retain(|copy| copy.machine.boot != boot),
            MachineChange::Choose { address } => choose(&mut node, address)?,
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
        self.nodes.insert(id, node);
        Ok(Reply::Done)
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

fn choose(node: &mut Node, address: IpAddr) -> Result<(), Invalid> {
    if node.description.control_addr.ip() != address {
        let copies = &node.machines.copies;
        let Some(at) = copies.iter().rposition(|copy| copy.machine.address.ip() == address) else {
            let known = copies.iter().map(|copy| copy.machine.address).chain([node.description.control_addr]);
            let known = Vec::from_iter(known.map(|it| it.ip().to_string())).join(", ");
            return Err(Invalid::new(
                "machine",
                address,
                format!("the address of one of the node's machines: {known}"),
            ));
        };
        if node.role == Role::Manager {
            return Err(Invalid::because("machine", address, "a manager's copy has an old log: demote the node first"));
        }
        let (first, chosen) = (node.machine(), node.machines.copies.remove(at).machine);
        first.into_iter().for_each(|machine| add_copy(&mut node.machines, KnownCopy { machine, is_settled: true }));
        (node.description.boot_id, node.description.control_addr) = (Some(chosen.boot), chosen.address);
    }
    node.machines.copies.iter_mut().for_each(|copy| copy.is_settled = true);
    Ok(())
}
