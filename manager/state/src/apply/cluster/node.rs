//! How nodes join, change and leave.

use shoal_common::{
    Invalid, Level, NodeId, WorkloadId,
    mesh::NodeIndex,
    name::Labels,
    node::{Availability, Liveness, NodeDescription, Role},
    task::TaskState,
};
use std::time::Duration;

use crate::{
    apply::{Entry, not_found},
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{DataPath, Node, NodeKey, State},
};

impl State {
    pub(in crate::apply) fn register_node(
        &mut self,
        entry: Entry,
        role: Role,
        description: &NodeDescription,
        public_key_sha256: &str,
    ) -> Outcome {
        if public_key_sha256.is_empty() {
            return Err(Invalid::new("public key", public_key_sha256, "the SHA-256 of the node's public key").into());
        }
        let known = self.nodes.with(NodeKey::PublicKey(public_key_sha256.into())).next();
        if let Some(id) = known.map(|n| n.id) {
            self.describe_node(entry, id, description)?;
            return Ok(Reply::Node(id));
        }
        if role == Role::Manager {
            self.admits(description)?;
        }
        let id = NodeId(self.next_id());
        self.insert_node(entry, id, role, description, public_key_sha256);
        Ok(Reply::Node(id))
    }

    pub(in crate::apply) fn insert_node(
        &mut self,
        entry: Entry,
        id: NodeId,
        role: Role,
        description: &NodeDescription,
        public_key_sha256: &str,
    ) {
        let node = Node {
            id,
            role,
            availability: Availability::Active,
            liveness: Liveness::Unknown,
            liveness_since: entry.at,
            description: description.clone(),
            public_key_sha256: public_key_sha256.to_owned(),
            labels: Labels::new(),
            left: false,
            joined: entry.at,
            index: self.index_for(id, description),
            silent_for: Duration::ZERO,
            restarts: None,
            booted: None,
            data_path: DataPath::Whole,
            machines: Default::default(),
        };
        self.nodes.insert(id, node);
        self.settle_default_bridge(entry, id);
    }

    /// The index that the node already has, or else a free one.
    fn index_for(&self, id: NodeId, description: &NodeDescription) -> Option<NodeIndex> {
        if !description.supports_mesh {
            return None;
        }
        let is_free = |index: &NodeIndex| self.nodes.with(NodeKey::Index(*index)).next().is_none();
        self.nodes.get(&id).and_then(|node| node.index).or_else(|| NodeIndex::all_from(id.0).find(is_free))
    }

    /// Ignores errors: a host without a default bridge is better than no host. A container that needs the bridge is
    /// refused later, with the reason.
    fn settle_default_bridge(&mut self, entry: Entry, id: NodeId) {
        let before = self.clone();
        if self.ensure_default_bridge(entry, id).is_err() {
            *self = before;
        }
    }

    pub(in crate::apply) fn describe_node(
        &mut self,
        entry: Entry,
        id: NodeId,
        description: &NodeDescription,
    ) -> Outcome {
        let node = self.nodes.get(&id).ok_or_else(|| not_found("node", id))?;
        let has_booted = node.description.boot_id.zip(description.boot_id).is_some_and(|(before, now)| before != now);
        let (index, booted) = (self.index_for(id, description), if has_booted { Some(entry.at) } else { node.booted });
        let has_other_paths = node.description.unreached != description.unreached
            || node.description.unreached_only != description.unreached_only
            || node.description.refuses_mesh() != description.refuses_mesh();
        // A host describes itself a moment before it counts as ready again. Its tasks must not be replaced in between.
        let restarts =
            node.restarts.filter(|_| self.level >= migration::JUDGES_HOSTS && node.liveness == Liveness::Down);
        let mut machines = node.machines.clone();
        if let Some(boots) = node
            .description
            .boot_id
            .zip(description.boot_id)
            .filter(|_| has_booted && self.level >= migration::KNOWS_MACHINES)
        {
            machines.note_boot(boots.into(), node.liveness == Liveness::Down, entry.at);
        }
        let node = Node { description: description.clone(), index, restarts, booted, machines, ..node.clone() };
        self.update_machine(node);
        if has_other_paths {
            self.judge_data_paths();
        }
        if has_booted {
            self.note_outage(entry);
        }
        self.settle_default_bridge(entry, id);
        Ok(Reply::Done)
    }

    pub(in crate::apply) fn update_node(
        &mut self,
        id: NodeId,
        availability: Option<Availability>,
        role: Option<Role>,
        labels_add: &Labels,
        labels_remove: &[String],
    ) -> Outcome {
        let is_last_manager = self.managers().all(|n| n.id == id);
        let node = self.nodes.get(&id).ok_or_else(|| not_found("node", id))?;
        if role == Some(Role::Worker) && node.role == Role::Manager && is_last_manager {
            return Err(Rejection::LastManager { node: self.node_name(id) });
        }
        if role == Some(Role::Worker) {
            self.check_last_copies(id)?;
        }
        if role == Some(Role::Manager) && node.role == Role::Worker {
            let description = node.description.clone();
            self.admits(&description)?;
        }
        let mut node = node.clone();
        node.role = role.unwrap_or(node.role);
        node.availability = availability.unwrap_or(node.availability);
        for label in labels_remove {
            node.labels.remove(label);
        }
        node.labels.extend(labels_add.clone());
        if node.is_schedulable() {
            self.spread_again();
        }
        if node.availability != Availability::Drain {
            // The mark of a task that the drain has ended keeps a migration from starting again.
            let listed = self.tasks_of_node(id).filter(|task| task.ends_with_drain);
            let listed = listed.filter(|task| task.is_live() || self.level < Level::V0_5);
            let listed = Vec::from_iter(listed.map(|task| task.id));
            for task in listed {
                self.change_task(task, |task| task.ends_with_drain = false);
            }
        }
        self.nodes.insert(id, node);
        Ok(Reply::Done)
    }

    /// Removes a node for a user. Its slots wait for their data. Before level 6 they abandon it, unless the host left
    /// cleanly and may join again.
    pub(in crate::apply) fn give_up_node(&mut self, entry: Entry, id: NodeId, force: bool) -> Outcome {
        let has_left = self.nodes.get(&id).is_some_and(|node| node.left);
        self.remove_node(entry, id, force)?;
        let given_up = self.claims_on(id).filter(|_| !has_left && self.level < migration::KNOWS_DIRECTORIES);
        let given_up = given_up.map(|(claim, _)| claim.id);
        for claim in given_up.collect::<Vec<_>>() {
            self.claims.remove(&claim);
        }
        Ok(Reply::Done)
    }

    pub(in crate::apply) fn remove_node(&mut self, entry: Entry, id: NodeId, force: bool) -> Outcome {
        let node = self.nodes.get(&id).ok_or_else(|| not_found("node", id))?;
        if node.role == Role::Manager {
            return Err(Rejection::NodeIsManager { node: self.node_name(id) });
        }
        if node.liveness == Liveness::Ready && !force {
            return Err(Rejection::NodeIsReady { node: self.node_name(id) });
        }
        // The user asserts that a silent host is off. Like those of a host that has left, its tasks then pass their addresses on.
        if node.liveness == Liveness::Down && self.level >= migration::KEEPS_ADDRESSES {
            let node = Node { left: true, ..node.clone() };
            self.nodes.insert(id, node);
        }
        let tasks: Vec<WorkloadId> =
            self.tasks_of_node(id).filter(|t| !t.status.state.is_terminal()).map(|t| t.id).collect();
        let hostname = self.hostname(id);
        for task in tasks {
            self.change_task(task, |task| {
                task.status.state = TaskState::Orphaned;
                task.status.since = entry.at;
                task.status.message = format!("{hostname} was removed from the cluster");
            });
        }
        let containers: Vec<WorkloadId> = self.containers_of_node(id).map(|c| c.id).collect();
        for container in containers {
            self.forget_container(container);
        }
        let guests: Vec<WorkloadId> = self.guests_of_node(id).map(|guest| guest.id).collect();
        guests.into_iter().for_each(|guest| self.forget_guest(guest));
        self.forget_networks_of(id);
        self.checkpoints.remove(&id);
        self.confirmed.remove(&id);
        self.forget_volumes_of(id);
        self.release_given_up_on(id);
        self.nodes.remove(&id);
        self.judge_data_paths();
        Ok(Reply::Done)
    }

    /// The host left the cluster. From now on it is down, whatever heartbeats arrive later.
    pub(in crate::apply) fn leave_cluster(&mut self, entry: Entry, id: NodeId) -> Outcome {
        let mut node = self.nodes.get(&id).ok_or_else(|| not_found("node", id))?.clone();
        if !node.left {
            (node.left, node.liveness, node.liveness_since) = (true, Liveness::Down, entry.at);
        }
        // A manager that is locked, or cannot open its log, has not demoted itself.
        if self.level >= migration::KNOWS_MACHINES && self.managers().any(|other| other.id != id) {
            node.role = Role::Worker;
        }
        self.nodes.insert(id, node);
        self.judge_data_paths();
        self.forget_volumes_of(id);
        self.release_given_up_on(id);
        Ok(Reply::Done)
    }

    /// Ignores nodes that have left or were removed.
    pub(in crate::apply) fn set_liveness(&mut self, entry: Entry, nodes: &[(NodeId, Liveness)]) -> Outcome {
        let (mut made, ends_restarts) = (0, self.level >= migration::JUDGES_HOSTS);
        // An outage lasts until the entry that ends it. A host that falls silent long after it began is no part of it.
        if self.level < Level::V0_5 || nodes.iter().any(|(_, liveness)| *liveness != Liveness::Down) {
            self.note_outage(entry);
        }
        for (id, liveness) in nodes {
            if self.nodes.get(id).is_some_and(|n| n.liveness != *liveness && !n.left)
                && let Some(node) = self.nodes.get_mut(id)
            {
                node.restarts.take_if(|_| ends_restarts && node.liveness == Liveness::Down);
                (node.liveness, node.machines.replaced_by) = (*liveness, None);
                (node.liveness_since, node.silent_for) = (entry.at, Duration::ZERO);
                made += 1;
            }
        }
        self.note_outage(entry);
        self.judge_data_paths();
        if made > 0 && nodes.iter().any(|(_, liveness)| *liveness == Liveness::Ready) {
            self.spread_again();
        }
        Ok(Reply::Made(made))
    }
}
