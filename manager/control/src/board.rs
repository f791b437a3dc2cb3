//! The cluster as the scheduler sees it: the load of each node, and every task with its node.

use std::{cell::OnceCell, collections::BTreeMap};

use shoal_common::{
    NodeId, ServiceId, TaskId, Timestamp,
    node::Liveness,
    port::{PublishMode, PublishedPort},
    preparation::PreparationStatus,
    service::{
        Amount, ServiceSpec,
        generic::{Given, Need},
    },
    task::{DesiredState, TaskState},
};
use shoal_state::{Census, Node, Service, State, Table, Task};

/// The resources that tasks use on one node. Sums wrap, so that removing a task always undoes adding it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Load {
    /// How many tasks occupy a slot. Spreading counts these.
    pub(crate) live: u32,
    /// The reservations of all tasks that have not ended. A task that is being stopped still uses its share.
    pub(crate) reserved: Amount,
}

impl Load {
    /// The load of a task, and the node that it is on.
    pub(crate) fn of(task: &Task) -> Option<(NodeId, Self)> {
        let node = task.node.filter(|_| !task.status.state.is_terminal())?;
        Some((node, Self { live: u32::from(task.is_live()), reserved: task.spec.resources.reservations }))
    }

    fn plus(self, other: Self) -> Self {
        self.combine(other, u32::wrapping_add, u64::wrapping_add)
    }

    fn less(self, other: Self) -> Self {
        self.combine(other, u32::wrapping_sub, u64::wrapping_sub)
    }

    fn combine(self, other: Self, count: fn(u32, u32) -> u32, amount: fn(u64, u64) -> u64) -> Self {
        Self {
            live: count(self.live, other.live),
            reserved: Amount {
                nano_cpus: amount(self.reserved.nano_cpus, other.reserved.nano_cpus),
                memory_bytes: amount(self.reserved.memory_bytes, other.reserved.memory_bytes),
            },
        }
    }
}

/// The load of each node that has any. A clone is cheap.
#[derive(Debug, Clone, Default)]
pub(crate) struct Loads(Table<NodeId, Load>);

impl Loads {
    fn of_all(state: &State) -> Self {
        let mut loads = Self::default();
        state.tasks.values().filter_map(|task| Load::of(task)).for_each(|(node, load)| loads.add(node, load));
        loads
    }

    pub(crate) fn of(&self, node: NodeId) -> Load {
        self.0.get(&node).copied().unwrap_or_default()
    }

    pub(crate) fn add(&mut self, node: NodeId, load: Load) {
        self.set(node, self.of(node).plus(load));
    }

    pub(crate) fn remove(&mut self, node: NodeId, load: Load) {
        self.set(node, self.of(node).less(load));
    }

    fn set(&mut self, node: NodeId, load: Load) {
        match load == Load::default() {
            true => drop(self.0.remove(&node)),
            false => drop(self.0.insert(node, load)),
        }
    }
}

/// A task and its node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskView<'a> {
    pub(crate) task: &'a Task,
    /// `None` while the task is pending, and after its node was removed from the cluster.
    pub(crate) node: Option<&'a Node>,
    /// Whether the task had not ended when its node left or was removed. The current batch orphans it.
    pub(crate) lost: bool,
    /// Whether the task may still run on a node that is down.
    pub(crate) silent: bool,
}

impl<'a> TaskView<'a> {
    pub(crate) fn of(state: &'a State, task: &'a Task) -> Self {
        let node = task.node.and_then(|id| state.nodes.get(&id));
        let gone = task.node.is_some() && node.is_none_or(|node| node.liveness == Liveness::Down);
        let silent = gone && state.silent_node(task).is_some();
        Self { task, node, lost: gone && !silent && !task.status.state.is_terminal(), silent }
    }

    /// See [`State::stalled_node`].
    pub(crate) fn stalled_node(&self, state: &'a State) -> Option<&'a Node> {
        self.node.filter(|node| state.is_stalled(node)).and_then(|_| state.stalled_node(self.task))
    }

    /// Whether the task is known to run, and is meant to.
    pub(crate) fn serves(&self) -> bool {
        self.is_live() && self.is_running() && !self.silent
    }

    /// Since when the task has been running.
    pub(crate) fn started(&self) -> Timestamp {
        self.task.started.unwrap_or(self.task.status.since)
    }

    /// Whether the task occupies its slot.
    pub(crate) fn is_live(&self) -> bool {
        !self.lost && self.task.is_live()
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.task.status.state == TaskState::Pending
    }

    pub(crate) fn is_running(&self) -> bool {
        self.task.status.state == TaskState::Running
    }

    /// Whether the task ended although it was meant to run.
    pub(crate) fn ended_by_itself(&self) -> bool {
        self.task.desired == DesiredState::Running && self.task.status.state.is_terminal()
    }
}

/// The task that a new one replaces.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Replaced<'a> {
    pub(crate) task: &'a Task,
    /// Whether it ends before the new task starts, so that the new task may have its resources.
    pub(crate) ends_first: bool,
}

impl<'a> Replaced<'a> {
    /// A task that does not serve has nothing to lose by ending first.
    pub(crate) fn of(service: &Service, view: TaskView<'a>, state: &State) -> Self {
        let starts_first = view.serves() && crate::slot_data::starts_first(service, view.task, state);
        Self { task: view.task, ends_first: !starts_first }
    }

    /// The task, if the new one may have its resources on this node.
    pub(crate) fn freed_on(self, node: NodeId) -> Option<&'a Task> {
        Some(self.task).filter(|it| self.ends_first && it.node == Some(node) && !it.status.state.is_terminal())
    }
}

/// What a node keeps free for a task that is being prepared there, or that the present decision places there.
#[derive(Debug, Clone)]
struct Promise {
    /// The task that the prepared one replaces. `None` for a placed task.
    old: Option<TaskId>,
    amount: Amount,
    ports: Vec<PublishedPort>,
    given: Given,
}

/// The state, and how the present decision has changed the loads of nodes so far.
#[derive(Debug, Clone)]
pub(crate) struct Board<'a> {
    pub(crate) state: &'a State,
    /// The loads in the state. They are added up when they are first needed, unless the caller has them.
    loads: OnceCell<Loads>,
    added: Loads,
    promises: BTreeMap<NodeId, Vec<Promise>>,
    /// How many tasks of each service the present decision has placed or prepared on each node.
    placed: BTreeMap<(ServiceId, NodeId), u32>,
    census: OnceCell<Census>,
    /// See [`Board::take_capacity_changed`].
    capacity_changed: bool,
}

impl<'a> Board<'a> {
    pub(crate) fn new(state: &'a State, loads: Loads) -> Self {
        Self { loads: loads.into(), ..Self::of(state) }
    }

    pub(crate) fn of(state: &'a State) -> Self {
        let (loads, added, promises, placed, census) = Default::default();
        let mut board = Self { state, loads, added, promises, placed, census, capacity_changed: false };
        for ((service, _), next) in state.preparations.iter() {
            let Some((service, task)) = state.services.get(service).zip(state.tasks.get(&next.old)) else { continue };
            let spec = service.spec_at(next.spec_version);
            if let Some(spec) = spec.filter(|_| !matches!(next.status, PreparationStatus::Failed(_))) {
                board.promise(next.node, spec, Some(Replaced::of(service, TaskView::of(state, task), state)));
            }
        }
        Self { capacity_changed: false, ..board }
    }

    fn load(&self, node: NodeId) -> Load {
        self.loads.get_or_init(|| Loads::of_all(self.state)).of(node).plus(self.added.of(node))
    }

    pub(crate) fn live(&self, node: NodeId) -> u32 {
        self.load(node).live
    }

    pub(crate) fn placed(&self, service: ServiceId, node: NodeId) -> u32 {
        self.placed.get(&(service, node)).copied().unwrap_or(0)
    }

    /// See [`Census::are_most_silent_with`].
    pub(crate) fn are_most_silent_with(&self, node: &Node) -> bool {
        self.census.get_or_init(|| self.state.census()).are_most_silent_with(node)
    }

    /// What the node has promised to other tasks than the replacement of `old`.
    fn promised(&self, node: NodeId, old: Option<Replaced<'_>>) -> impl Iterator<Item = &Promise> {
        let own = old.map(|old| old.task.id);
        self.promises.get(&node).into_iter().flatten().filter(move |promise| own.is_none() || promise.old != own)
    }

    /// The tasks whose ports and generic resources are out of reach for the replacement of `old`.
    fn holders(&self, node: NodeId, old: Option<Replaced<'_>>) -> impl Iterator<Item = &Task> {
        let freed = old.and_then(|old| old.freed_on(node)).map(|task| task.id);
        self.state.tasks_of_node(node).filter(move |task| !task.status.state.is_terminal() && Some(task.id) != freed)
    }

    /// The capacity that a new task finds on the node: what is neither reserved by a task nor promised.
    pub(crate) fn left(&self, node: &Node, old: Option<Replaced<'_>>) -> Amount {
        let of = |reserved| Load { live: 0, reserved };
        let freed = old.and_then(|old| old.freed_on(node.id)).map(|task| task.spec.resources.reservations);
        let promised = self.promised(node.id, old).map(|promise| of(promise.amount));
        let used = promised.fold(self.load(node.id), Load::plus).less(of(freed.unwrap_or_default()));
        excess(node.description.capacity, used.reserved)
    }

    /// A board that knows only this node, on which a task of each of these specs has its place too.
    pub(crate) fn with_more<'s>(&self, node: NodeId, specs: impl Iterator<Item = &'s ServiceSpec>) -> Self {
        let promises = BTreeMap::from_iter(self.promises.get(&node).map(|promises| (node, promises.clone())));
        let (state, loads, added) = (self.state, self.loads.clone(), self.added.clone());
        let (placed, census) = Default::default();
        let mut board = Self { state, loads, added, promises, placed, census, capacity_changed: false };
        specs.for_each(|spec| board.promise(node, spec, None));
        board
    }

    pub(crate) fn has_port(&self, node: NodeId, port: &PublishedPort, old: Option<Replaced<'_>>) -> bool {
        let tasks = self.holders(node, old).flat_map(|task| &task.ports);
        let containers = self.state.containers_of_node(node).flat_map(|container| &container.ports);
        let promised = self.promised(node, old).flat_map(|promise| &promise.ports);
        tasks.chain(containers).chain(promised).any(|other| other.clashes(port))
    }

    /// The generic resources that a new task on the node would get.
    pub(crate) fn choose<'n>(&self, node: &Node, need: &'n Need, old: Option<Replaced<'_>>) -> Result<Given, &'n str> {
        if need.is_empty() {
            return Ok(Given::new());
        }
        let promised = self.promised(node.id, old).map(|promise| &promise.given);
        let taken: Vec<&Given> = self.holders(node.id, old).map(|task| &task.given).chain(promised).collect();
        node.description.generic.choose(need, &taken)
    }

    /// Counts one more task of the service. With `old`, the task is only prepared.
    pub(crate) fn place(&mut self, node: NodeId, service: &Service, old: Option<Replaced<'_>>) {
        if old.and_then(|old| old.freed_on(node)).is_none() {
            self.added.add(node, Load { live: 1, reserved: Amount::default() });
            *self.placed.entry((service.id, node)).or_default() += 1;
        }
        self.promise(node, &service.spec, old);
    }

    /// Counts a task that starts where it was prepared, instead of the promise that it had.
    pub(crate) fn redeem(&mut self, node: NodeId, spec: &ServiceSpec, old: TaskId) {
        self.promises.entry(node).or_default().retain(|promise| promise.old != Some(old));
        self.added.add(node, Load { live: 1, reserved: Amount::default() });
        self.promise(node, spec, None);
    }

    fn promise(&mut self, node: NodeId, spec: &ServiceSpec, old: Option<Replaced<'_>>) {
        let (needs, ports) = (spec.resources.reservations, Vec::from_iter(ports(spec)));
        let host = self.state.nodes.get(&node);
        let given = host.and_then(|host| self.choose(host, &spec.generic, old).ok()).unwrap_or_default();
        if needs != Amount::default() || !ports.is_empty() || !given.is_empty() {
            let freed = old.and_then(|old| old.freed_on(node)).map(|task| task.spec.resources.reservations);
            let (old, amount) = (old.map(|old| old.task.id), excess(needs, freed.unwrap_or_default()));
            self.promises.entry(node).or_default().push(Promise { old, amount, ports, given });
            self.capacity_changed = true;
        }
    }

    /// Stops counting a task for spreading, because this decision ends the task.
    pub(crate) fn leave(&mut self, view: &TaskView<'_>) {
        if let Some(node) = view.node {
            self.added.remove(node.id, Load { live: 1, reserved: Amount::default() });
        }
    }

    /// Whether any node's free capacity has shrunk since the last call.
    pub(crate) fn take_capacity_changed(&mut self) -> bool {
        std::mem::take(&mut self.capacity_changed)
    }
}

/// Whether a task takes anything from its node that others may lack.
pub(crate) fn reserves(spec: &ServiceSpec) -> bool {
    spec.resources.reservations != Amount::default() || !spec.generic.is_empty() || ports(spec).next().is_some()
}

/// By how much `amount` exceeds `other`.
fn excess(amount: Amount, other: Amount) -> Amount {
    Amount {
        nano_cpus: amount.nano_cpus.saturating_sub(other.nano_cpus),
        memory_bytes: amount.memory_bytes.saturating_sub(other.memory_bytes),
    }
}

/// The host ports that each task needs on its node.
pub(crate) fn ports(spec: &ServiceSpec) -> impl Iterator<Item = PublishedPort> {
    let named = spec.published(PublishMode::Host).filter_map(|p| Some((p.published?, p)));
    named.map(|(host_port, p)| PublishedPort {
        host_ip: None,
        host_port,
        container_port: p.target,
        protocol: p.protocol,
    })
}
