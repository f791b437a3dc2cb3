//! What the leader keeps between decisions, so that the cost of a decision depends on what has changed.
//!
//! All of it follows from the state: an empty [`Survey`] examines everything and decides the same. The tests compare
//! the two at every decision.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use shoal_common::{
    Level, NetworkId, NodeId, ServiceId, TaskId, Timestamp,
    node::Availability,
    port::PublishedPort,
    service::{Amount, Mode, generic::Given},
    task::TaskState,
};
use shoal_state::{
    Node, State, Task, TaskChange,
    table::{key, sides},
};

use crate::{
    Decision,
    board::{Board, Load, Loads, TaskView},
    draft::{BATCH_CHANGES, Draft},
    drain,
    orchestrator::{self, Interest},
    reaper,
    scheduler::resting::may_rest,
};

/// The services to examine, and the loads of the nodes.
///
/// A service is examined after a change of its spec, of one of its tasks or of a node that they are on, when one of its
/// delays ends, and again until nothing is left to change. A service with pending tasks is also examined when the free
/// capacity of nodes or networks has changed. When a batch is full, the remaining services wait for the next decision.
///
/// Most changes of tasks are steps of their starts, which most services do not depend on. These are skipped, or each
/// report would cost a scan of all tasks of its service.
#[derive(Debug, Default)]
pub struct Survey {
    /// The state and the time of the last decision.
    state: State,
    now: Timestamp,
    known_by_all: Level,
    loads: Loads,
    /// Tasks that had not ended when their nodes were lost.
    lost: BTreeSet<TaskId>,
    dirty: BTreeSet<ServiceId>,
    /// Services that depend on every node: a slot waits for one, or they are being rebalanced.
    waiting: BTreeSet<ServiceId>,
    /// Services that need no decision when their tasks start.
    steady: BTreeSet<ServiceId>,
    /// Services that wait for others of their stack.
    awaiting: BTreeSet<ServiceId>,
    /// Nodes that are stalled, or whose overlays are broken. Whether a task leaves one depends on other tasks and hosts.
    faulty: BTreeSet<NodeId>,
    /// When a task that is tied to a drained node ends depends on the other tasks there too.
    drained: BTreeSet<NodeId>,
    delays: Delays,
}

/// When to examine each service even if nothing changes.
#[derive(Debug, Default)]
struct Delays {
    of: BTreeMap<ServiceId, Timestamp>,
    by_end: BTreeSet<(Timestamp, ServiceId)>,
}

impl Delays {
    fn set(&mut self, service: ServiceId, end: Option<Timestamp>) {
        if let Some(before) = self.of.remove(&service) {
            self.by_end.remove(&(before, service));
        }
        if let Some(end) = end {
            self.of.insert(service, end);
            self.by_end.insert((end, service));
        }
    }

    fn next_end(&self) -> Option<Timestamp> {
        self.by_end.first().map(|(end, _)| *end)
    }
}

impl Survey {
    /// Gives the same result as [`crate::decide`].
    pub fn decide(&mut self, state: &State, now: Timestamp) -> Decision {
        self.follow(state, now);
        // This comes first, because later decisions may need the level.
        let known = self.known_by_all.min(Level::KNOWN);
        if known > state.level {
            return Decision { commands: state.raise_commands(known), wake_at: None };
        }
        let mut draft = Draft::default();
        let mut board = Board::new(state, self.loads.clone());
        self.lost.iter().take(BATCH_CHANGES).for_each(|task| draft.push(TaskChange::Orphan { task: *task }));
        let (mut queue, removed): (BTreeSet<_>, BTreeSet<_>) =
            self.dirty.iter().copied().partition(|id| state.services.contains_key(id));
        let mut has_promised = false;
        while !draft.is_full()
            && let Some(service) = queue.pop_first()
        {
            self.look(service, &mut board, &mut draft);
            if board.take_capacity_changed() {
                queue.extend(self.waiting.range((Bound::Excluded(service), Bound::Unbounded)));
                has_promised = true;
            }
        }
        self.dirty.extend(queue);
        if has_promised {
            // The promised capacity stays free if the change that needs it is withdrawn or refused.
            self.dirty.extend(&self.waiting);
        }
        for service in removed {
            if draft.may_forget() {
                self.look(service, &mut board, &mut draft);
            }
        }
        // After a full batch, the next decision follows at once.
        let wake_at = self.delays.next_end().filter(|_| !draft.is_full());
        Decision { commands: draft.into_commands(), wake_at }
    }

    fn look(&mut self, id: ServiceId, board: &mut Board<'_>, draft: &mut Draft) {
        let state = board.state;
        let mut tasks: Vec<TaskView<'_>> = state.tasks_of_service(id).map(|task| TaskView::of(state, task)).collect();
        let asked = draft.asked;
        let Interest { waits, follows_starts } = match board.state.services.get(&id) {
            Some(service) => orchestrator::decide(service, &mut tasks, board, self.now, draft),
            None => {
                orchestrator::claim::claim(&tasks, state, draft);
                orchestrator::silence::follow(None, &tasks, state, self.now, draft);
                reaper::clear_removed_service(&tasks, draft);
                Interest { waits: false, follows_starts: true }
            }
        };
        self.delays.set(id, draft.take_wake());
        let rebalances = state.services.get(&id).is_some_and(|service| service.rebalances_after.is_some());
        put(&mut self.waiting, id, waits || rebalances);
        // Examine the service again if it needed changes: the state may refuse them, or they may not have fitted in the batch.
        let is_done = draft.asked == asked && !(waits && draft.is_full()) && !tasks.iter().any(|view| view.lost);
        put(&mut self.dirty, id, !is_done);
        put(&mut self.steady, id, !follows_starts && !waits);
    }

    /// Finds what has changed since the last decision.
    fn follow(&mut self, state: &State, now: Timestamp) {
        if now < self.now {
            // The clock was set back, so delays that had ended may be running again.
            *self = Self::default();
        }
        self.now = now;
        let before = std::mem::replace(&mut self.state, state.clone());
        let (mut capacity_changed, mut moved) = (false, BTreeSet::new());
        for row in before.tasks.diff(&state.tasks) {
            let [old, new] = sides(&row);
            if let Some(service) = old.or(new).map(|task| task.service) {
                moved.insert(service);
                if !(is_start(old, new) && self.steady.contains(&service)) {
                    self.dirty.insert(service);
                }
            }
            put(&mut self.lost, key(&row), new.is_some_and(|task| TaskView::of(state, task).lost));
            let [was, is] = [old, new].map(|task| Load::of(task?));
            if was != is {
                was.into_iter().for_each(|(node, load)| self.loads.remove(node, load));
                is.into_iter().for_each(|(node, load)| self.loads.add(node, load));
            }
            let reserved = |load: Option<(NodeId, Load)>| {
                load.map(|(node, load)| (node, load.reserved)).filter(|(_, reserved)| *reserved != Amount::default())
            };
            capacity_changed |= reserved(was) != reserved(is) || things(old) != things(new);
            // The tasks of a slot decide whether it keeps its place on a host.
            let service = || old.or(new).and_then(|task| state.services.get(&task.service));
            capacity_changed = capacity_changed || (!is_start(old, new) && service().is_some_and(may_rest));
            // A service that was created again waits for the tasks of the removed one.
            capacity_changed |= old.is_some_and(|task| !state.services.contains_key(&task.service));
        }
        for row in before.containers.diff(&state.containers) {
            let [old, new] = sides(&row);
            capacity_changed |= old.map(|container| &container.ports) != new.map(|container| &container.ports);
        }
        for row in before.services.diff(&state.services) {
            let [old, new] = sides(&row);
            if let Some(service) = old.or(new) {
                moved.insert(service.id);
                self.dirty.insert(service.id);
                put(&mut self.awaiting, service.id, new.is_some_and(|service| !service.awaits.is_empty()));
            }
            capacity_changed |= old.into_iter().chain(new).any(may_rest);
            if let (Some(removed), None) = (old, new) {
                self.waiting.remove(&removed.id);
                self.dirty.extend(&removed.replaces);
                self.delays.set(removed.id, None);
            }
        }
        for row in before.preparations.diff(&state.preparations) {
            self.dirty.insert(key(&row).0);
            capacity_changed = true;
        }
        self.dirty.extend(before.proven.diff(&state.proven).map(|row| key(&row).0));
        let history_limit = |state: &State| state.cluster.as_ref().and_then(|cluster| cluster.history_limit);
        if before.level != state.level || history_limit(&before) != history_limit(state) {
            self.dirty.extend(state.services.keys());
        }
        let awaits_moved = |id: &&ServiceId| {
            state.services.get(*id).is_some_and(|service| service.awaits.keys().any(|other| moved.contains(other)))
        };
        self.dirty.extend(self.awaiting.iter().filter(awaits_moved));
        // Tasks wait for the hosts that have their data.
        let volumes = before.volumes.diff(&state.volumes).map(|row| key(&row));
        for node in volumes.chain(before.paths.diff(&state.paths).map(|row| key(&row))) {
            let with_mounts = state.tasks_of_node(node).filter(|task| task.spec.mounts().next().is_some());
            self.dirty.extend(with_mounts.map(|task| task.service));
            capacity_changed = true;
        }
        capacity_changed |= before.outage != state.outage;
        // The reason of a task that waits for its data names its snapshots.
        capacity_changed |= before.snapshots != state.snapshots;
        capacity_changed |= before.instances.diff(&state.instances).next().is_some();
        for row in before.claims.diff(&state.claims) {
            capacity_changed = true;
            let names = sides(&row).into_iter().flatten().map(|claim| claim.of.service.as_str());
            for service in names.filter_map(|name| state.find_service(name)) {
                // Whether the tasks that it has replaced are waited for depends on where its data is.
                self.dirty.extend(service.replaces.iter().chain([&service.id]));
            }
        }
        capacity_changed |= self.follow_nodes(&before, state);
        self.dirty.extend(self.faulty.iter().flat_map(|node| state.tasks_of_node(*node)).map(|task| task.service));
        for node in self.drained.iter().filter_map(|id| state.nodes.get(id)) {
            let live = state.tasks_of_node(node.id).filter(|task| task.is_live());
            self.dirty.extend(live.filter(|task| drain::may_end_last(state, node, task)).map(|task| task.service));
        }
        capacity_changed |= before.lans.given_up.diff(&state.lans.given_up).next().is_some();
        capacity_changed |= before.floating.diff(&state.floating).next().is_some();
        // A slot that is no longer due to run gives up its addresses if a subnet is full.
        capacity_changed |= moved.iter().filter_map(|id| state.services.get(id)).any(|it| state.has_reservations(it));
        let (had, has) = (&before.reservations, &state.reservations);
        let networks: BTreeSet<NetworkId> = (before.networks.diff(&state.networks).map(|row| key(&row)))
            .chain(had.slots.diff(&has.slots).map(|row| key(&row).0))
            .chain(had.unconfirmed.diff(&has.unconfirmed).map(|row| key(&row).0))
            .collect();
        let is_on_one = |id: &ServiceId| {
            let service = state.services.get(id);
            !networks.is_empty() && service.is_some_and(|service| !service.networks().is_disjoint(&networks))
        };
        self.dirty.extend(self.waiting.iter().copied().filter(|id| capacity_changed || is_on_one(id)));
        let ended = self.delays.by_end.iter().take_while(|(end, _)| *end <= now);
        self.dirty.extend(ended.map(|(_, service)| *service));
    }

    /// Updates the survey for the nodes that have changed, and returns whether there were any.
    fn follow_nodes(&mut self, before: &State, state: &State) -> bool {
        let changed: Vec<NodeId> = before.nodes.diff(&state.nodes).map(|row| key(&row)).collect();
        if changed.is_empty() {
            return false;
        }
        self.known_by_all = state.known_by_all();
        for id in &changed {
            let is_faulty = |node: &Node| node.data_path.is_broken() || state.is_stalled(node);
            put(&mut self.faulty, *id, state.nodes.get(id).is_some_and(is_faulty));
            put(
                &mut self.drained,
                *id,
                state.nodes.get(id).is_some_and(|node| node.availability == Availability::Drain),
            );
        }
        for task in changed.into_iter().flat_map(|node| state.tasks_of_node(node)) {
            self.dirty.insert(task.service);
            put(&mut self.lost, task.id, TaskView::of(state, task).lost);
        }
        let global = state.services.values().filter(|service| service.spec.mode == Mode::Global);
        self.dirty.extend(global.map(|service| service.id));
        true
    }
}

/// Whether the change is only a step in the start of a task that already had its node.
fn is_start(old: Option<&Arc<Task>>, new: Option<&Arc<Task>>) -> bool {
    let starts =
        |task: &Arc<Task>| task.is_live() && (TaskState::Assigned..=TaskState::Running).contains(&task.status.state);
    old.is_some_and(starts) && new.is_some_and(starts) && old.map(|it| &it.mounts) == new.map(|it| &it.mounts)
}

/// The ports and generic resources that a task holds on its host.
fn things(task: Option<&Arc<Task>>) -> Option<(&[PublishedPort], &Given)> {
    let task = task.filter(|task| !task.status.state.is_terminal())?;
    Some((&task.ports[..], &task.given)).filter(|(ports, given)| !ports.is_empty() || !given.is_empty())
}

fn put<T: Ord>(set: &mut BTreeSet<T>, item: T, belongs: bool) {
    match belongs {
        true => set.insert(item),
        false => set.remove(&item),
    };
}

#[cfg(test)]
mod tests;
