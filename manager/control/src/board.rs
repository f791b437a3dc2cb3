//! The cluster as the scheduler sees it: the load of each node, and every task with its node.

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{
    NodeId, TaskId,
    node::Liveness,
    port::{PublishMode, PublishedPort},
    service::{
        Amount, ServiceSpec,
        generic::{Given, Need},
    },
    task::{DesiredState, TaskState},
};
use shoal_state::{Node, State, Table, Task};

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
    /// Whether the task had not ended when its node went down. The current batch orphans it.
    pub(crate) lost: bool,
}

impl<'a> TaskView<'a> {
    pub(crate) fn of(state: &'a State, task: &'a Task) -> Self {
        let node = task.node.and_then(|id| state.nodes.get(&id));
        let gone = task.node.is_some() && node.is_none_or(|node| node.liveness == Liveness::Down);
        Self { task, node, lost: gone && !task.status.state.is_terminal() }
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

/// The state, and how the present decision has changed the loads of nodes so far.
#[derive(Debug, Clone)]
pub(crate) struct Board<'a> {
    pub(crate) state: &'a State,
    loads: Loads,
    /// Ports of nodes that the present decision gives to new tasks.
    ports: BTreeMap<NodeId, Vec<PublishedPort>>,
    /// The generic resources that the current decision gives to new tasks.
    given: BTreeMap<NodeId, Vec<Given>>,
    /// See [`Board::suppose_ended`].
    ended: BTreeSet<TaskId>,
    /// See [`Board::take_capacity_changed`].
    capacity_changed: bool,
}

impl<'a> Board<'a> {
    pub(crate) fn new(state: &'a State, loads: Loads) -> Self {
        Self {
            state,
            loads,
            ports: BTreeMap::new(),
            given: BTreeMap::new(),
            ended: BTreeSet::new(),
            capacity_changed: false,
        }
    }

    pub(crate) fn live(&self, node: NodeId) -> u32 {
        self.loads.of(node).live
    }

    /// The node's free capacity: what its tasks have not reserved.
    pub(crate) fn left(&self, node: &Node) -> Amount {
        let (capacity, reserved) = (node.description.capacity, self.loads.of(node.id).reserved);
        Amount {
            nano_cpus: capacity.nano_cpus.saturating_sub(reserved.nano_cpus),
            memory_bytes: capacity.memory_bytes.saturating_sub(reserved.memory_bytes),
        }
    }

    pub(crate) fn has_port(&self, node: NodeId, port: &PublishedPort) -> bool {
        let tasks = self.state.tasks_of_node(node).filter(|task| !self.ended.contains(&task.id));
        let tasks = tasks.flat_map(|task| &task.ports);
        let containers = self.state.containers_of_node(node).flat_map(|container| &container.ports);
        let given = self.ports.get(&node).into_iter().flatten();
        tasks.chain(containers).chain(given).any(|other| other.clashes(port))
    }

    /// The generic resources that one more task on the node would get.
    pub(crate) fn choose<'n>(&self, node: &Node, need: &'n Need) -> Result<Given, &'n str> {
        let given: Vec<&Given> = self.given.get(&node.id).into_iter().flatten().collect();
        self.state.choose(node, need, &given)
    }

    /// Counts one more task of the service.
    pub(crate) fn place(&mut self, node: NodeId, spec: &ServiceSpec) {
        let reserved = spec.resources.reservations;
        self.loads.add(node, Load { live: 1, reserved });
        let ports: Vec<PublishedPort> = ports(spec).collect();
        let of = self.state.nodes.get(&node).filter(|_| !spec.generic.is_empty());
        if let Some(Ok(given)) = of.map(|node| self.choose(node, &spec.generic)) {
            self.capacity_changed = true;
            self.given.entry(node).or_default().push(given);
        }
        if reserved != Amount::default() || !ports.is_empty() {
            self.capacity_changed = true;
            self.ports.entry(node).or_default().extend(ports);
        }
    }

    /// Stops counting a task for spreading, because this decision ends the task.
    pub(crate) fn leave(&mut self, view: &TaskView<'_>) {
        if let Some(node) = view.node {
            self.loads.remove(node.id, Load { live: 1, reserved: Amount::default() });
        }
    }

    /// Frees the reservations and ports of a task, to see where its replacement would fit.
    pub(crate) fn suppose_ended(&mut self, task: &Task) {
        Load::of(task).into_iter().for_each(|(node, load)| self.loads.remove(node, load));
        self.ended.insert(task.id);
    }

    /// Whether any node's free capacity has shrunk since the last call.
    pub(crate) fn take_capacity_changed(&mut self) -> bool {
        std::mem::take(&mut self.capacity_changed)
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
