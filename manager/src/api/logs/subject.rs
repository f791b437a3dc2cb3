//! The subject of a log request: the containers of a service or of one task, their sidecars, or the proxies.

use shoal_common::{
    Name, NodeId, ServiceId, TaskId, Timestamp, WorkloadId,
    node::Liveness,
    task::{LOGS_KEPT_FOR, Slot, TaskState},
};
use shoal_proto::pb;
use shoal_state::{Rejection, Service, State, Task};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use crate::api::{find, view};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Subject {
    of: Of,
    /// The name of a sidecar. Empty: the tasks' own containers.
    sidecar: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Of {
    Services(BTreeSet<ServiceId>),
    /// Every task that is or was in the slot, such as `web.1`.
    Slot {
        service: ServiceId,
        name: Name,
        slot: Slot,
    },
    Task(TaskId),
    Proxies,
}

/// A container that may have written something, and its host.
#[derive(Debug, Clone)]
pub(super) struct Source {
    /// The container's id, which is that of the task or of a sidecar. A proxy has the number of its node.
    pub(super) task: TaskId,
    pub(super) name: String,
    pub(super) node: NodeId,
    pub(super) host_name: String,
    /// The host's address. `None`: the node has left the cluster.
    pub(super) addr: Option<SocketAddr>,
    pub(super) is_down: bool,
    /// When the task has ended.
    pub(super) ended: Option<Timestamp>,
    /// Whether the reader gets a notice if the host has no log.
    pub(super) is_expected: bool,
    /// If present, the source is no single container, but all of these.
    pub(super) group: Option<pb::EndedTasks>,
}

impl Subject {
    pub(super) fn proxies() -> Self {
        Self { of: Of::Proxies, sidecar: String::new() }
    }

    pub(super) fn find(state: &State, asked: &pb::ServiceLogsRequest) -> Result<Self, Rejection> {
        let id = |name: &String| state.find_service(name).map(|it| it.id).ok_or_else(|| find::unknown("service", name));
        let of = match asked.services.is_empty() {
            true => Of::find(state, &asked.service)?,
            false => Of::Services(asked.services.iter().map(id).collect::<Result<_, _>>()?),
        };
        let sidecar = asked.sidecar.as_str();
        let found = Self { of, sidecar: sidecar.to_owned() };
        let has_it = |task: &&Task| task.sidecars().any(|(_, s)| s.name.as_str() == sidecar);
        let mut specs = found.of.services(state).into_iter().flat_map(|service| &service.spec.sidecars);
        if !sidecar.is_empty()
            && !found.of.tasks(state).iter().any(has_it)
            && !specs.any(|it| it.name.as_str() == sidecar)
        {
            return Err(find::unknown("sidecar", sidecar));
        }
        Ok(found)
    }

    /// The containers whose logs to read, oldest first. With `early`, the list also has containers that may not exist
    /// yet, such as the sidecars of a task that is still starting.
    pub(super) fn sources(&self, state: &State, early: bool) -> Vec<Source> {
        if self.of == Of::Proxies {
            return state
                .proxy_hosts()
                .map(|it| on_host(state, it.id, WorkloadId(it.id.0), "proxy".to_owned()))
                .collect();
        }
        let begins = |task: &Task| matches!(task.status.state, TaskState::Preparing | TaskState::Starting);
        // A task counts as starting until its first health check passes, so it may already have a log.
        let may_start = early || self.sidecar.is_empty();
        let of_task = |task: &Task| {
            let is_there = has_started(task)
                || (may_start && task.status.state == TaskState::Starting)
                || (early && !self.sidecar.is_empty() && begins(task));
            let own = source(state, task).filter(|_| is_there)?;
            if self.sidecar.is_empty() {
                return Some(own);
            }
            let (id, sidecar) = task.sidecars().find(|(_, s)| s.name.as_str() == self.sidecar)?;
            Some(Source { task: id, name: format!("{}/{}", own.name, sidecar.name), ..own })
        };
        self.of.tasks(state).into_iter().filter_map(of_task).collect()
    }

    /// The sources of all tasks that have ended since that time, the latest first. `listed` are those that the state
    /// still has. A host that keeps logs is one source for each service, however many tasks it has had.
    pub(super) fn history(&self, state: &State, listed: Vec<Source>, since: Timestamp, now: Timestamp) -> Vec<Source> {
        let mut groups = BTreeMap::new();
        for service in self.of.services(state) {
            let (only, name) = match &self.of {
                Of::Slot { slot, name, .. } => (Some(*slot), format!("{name}.{slot}")),
                Of::Services(_) | Of::Task(_) | Of::Proxies => (None, service.spec.name.to_string()),
            };
            let (sidecar, last_id) = (self.sidecar.clone(), state.last_id());
            let all = pb::EndedTasks { service: service.id.0, name, sidecar, last_id, ..Default::default() };
            for (slot, node, at) in state.log_hosts.of_service(service.id) {
                if only.is_none_or(|only| only == slot) && now.since(at) <= LOGS_KEPT_FOR {
                    let (last, _) = groups.entry((service.id, node)).or_insert_with(|| (at, all.clone()));
                    *last = at.max(*last);
                }
            }
        }
        let mut listed = BTreeMap::from_iter(listed.into_iter().map(|source| (source.task, source)));
        let mut sources = Vec::new();
        for task in self.of.tasks(state) {
            let mut ids = task.sidecars.iter().chain([&task.id]);
            let group = task.node.and_then(|node| groups.get_mut(&(task.service, node)));
            if !task.status.state.is_terminal() {
                if let Some((_, group)) = group {
                    group.except.extend(ids.map(|id| id.0));
                }
            } else if let Some(source) = ids.find_map(|id| listed.remove(id)) {
                let (id, ended_ms) = (source.task.0, task.status.since.0);
                match group {
                    Some((_, group)) if task.has_run() => {
                        group.listed.push(pb::ListedTask { id, name: source.name, ended_ms })
                    }
                    Some(_) => {}
                    None => sources.push(Source { is_expected: task.has_run(), ..source }),
                }
            }
        }
        sources.extend(groups.into_iter().map(|((_, node), (last, group))| {
            let host = on_host(state, node, WorkloadId(0), group.name.clone());
            Source { ended: Some(last), is_expected: true, group: Some(group), ..host }
        }));
        // A host that answers is always asked, because a task that was given up may have run on.
        sources.retain(|it| it.ended >= Some(since) || (it.addr.is_some() && !it.is_down));
        sources.sort_by_key(|source| std::cmp::Reverse(source.ended));
        sources
    }

    /// Whether more tasks may come.
    pub(super) fn may_grow(&self, state: &State) -> bool {
        match &self.of {
            Of::Services(ids) => ids.iter().any(|id| state.services.contains_key(id)),
            Of::Slot { service, .. } => state.services.contains_key(service),
            Of::Task(id) => state.tasks.get(id).is_some_and(|t| !has_started(t) && t.is_live()),
            Of::Proxies => true,
        }
    }
}

impl Of {
    fn find(state: &State, name: &str) -> Result<Self, Rejection> {
        if let Some(service) = state.find_service(name) {
            return Ok(Self::Services([service.id].into()));
        }
        if let Some(task) = name.parse().ok().and_then(|id: TaskId| state.tasks.get(&id)) {
            return Ok(Self::Task(task.id));
        }
        if let Some((service, slot)) = name.rsplit_once('.')
            && let Some(service) = state.services.named(service)
            && let Some((slot, ..)) = state.log_hosts.of_service(service.id).find(|it| it.0.to_string() == slot)
        {
            return Ok(Self::Slot { service: service.id, name: service.spec.name.clone(), slot });
        }
        // Take the newest, because an earlier service of the same name may have been removed.
        let bearer = state.tasks.values().rfind(|t| t.name() == name);
        let bearer = bearer.ok_or_else(|| find::unknown("service or task", name))?;
        Ok(Self::Slot { service: bearer.service, name: bearer.service_name.clone(), slot: bearer.slot })
    }

    fn services<'a>(&self, state: &'a State) -> Vec<&'a Service> {
        match self {
            Self::Services(ids) => ids.iter().filter_map(|id| state.services.get(id)).collect(),
            Self::Slot { service, .. } => Vec::from_iter(state.services.get(service)),
            Self::Task(_) | Self::Proxies => Vec::new(),
        }
    }

    fn tasks<'a>(&self, state: &'a State) -> Vec<&'a Task> {
        match self {
            Self::Services(ids) => ids.iter().flat_map(|id| state.tasks_of_service(*id)).collect(),
            Self::Slot { service, slot, .. } => state.tasks_of_service(*service).filter(|t| t.slot == *slot).collect(),
            Self::Task(id) => state.tasks.get(id).map(AsRef::as_ref).into_iter().collect(),
            Self::Proxies => Vec::new(),
        }
    }
}

fn source(state: &State, task: &Task) -> Option<Source> {
    let ended = task.status.state.is_terminal().then_some(task.status.since);
    Some(Source { ended, ..on_host(state, task.node?, task.id, task.name()) })
}

fn on_host(state: &State, node: NodeId, task: TaskId, name: String) -> Source {
    Source {
        task,
        name,
        node,
        host_name: view::host_name(state, Some(node)),
        addr: state.nodes.get(&node).map(|n| n.description.control_addr),
        is_down: state.nodes.get(&node).is_some_and(|n| n.liveness == Liveness::Down),
        ended: None,
        is_expected: false,
        group: None,
    }
}

/// Whether the host has reported that the process runs or ran. Before that there may be no container to read from.
fn has_started(task: &Task) -> bool {
    match task.status.state {
        TaskState::Pending | TaskState::Assigned | TaskState::Preparing | TaskState::Starting | TaskState::Rejected => {
            false
        }
        TaskState::Running
        | TaskState::Unhealthy
        | TaskState::Complete
        | TaskState::Shutdown
        | TaskState::Failed
        | TaskState::Orphaned => true,
    }
}
