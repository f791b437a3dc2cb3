//! The subject of a log request: the containers of a service or of one task, their sidecars, or the proxies.

use shoal_common::{
    Level, Name, NodeId, ServiceId, TaskId, WorkloadId,
    node::Liveness,
    task::{Slot, TaskState},
};
use shoal_state::{Rejection, State, Task};
use std::net::SocketAddr;

use crate::api::{find, view};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Subject {
    of: Of,
    /// The name of a sidecar. Empty: the tasks' own containers.
    sidecar: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Of {
    Service(ServiceId),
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Source {
    /// The container's id, which is that of the task or of a sidecar. A proxy has the number of its node.
    pub(super) task: TaskId,
    pub(super) name: String,
    pub(super) node: NodeId,
    pub(super) host_name: String,
    /// The host's address. `None`: the node has left the cluster.
    pub(super) addr: Option<SocketAddr>,
    pub(super) is_down: bool,
}

impl Subject {
    pub(super) fn proxies() -> Self {
        Self { of: Of::Proxies, sidecar: String::new() }
    }

    pub(super) fn find(state: &State, name: &str, sidecar: &str) -> Result<Self, Rejection> {
        let found = Self { of: Of::find(state, name)?, sidecar: sidecar.to_owned() };
        let has_it = |task: &&Task| task.sidecars().any(|(_, s)| s.name.as_str() == sidecar);
        if !sidecar.is_empty() && !found.of.tasks(state).iter().any(has_it) {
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
        // A task counts as starting until its first health check passes, so it may already have a log. Below `PULLS_FIRST`, a
        // host does not wait for the container of a followed task, so asking too early would lose the log.
        let may_start = early || (self.sidecar.is_empty() && state.level >= Level::PULLS_FIRST);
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

    /// Whether more tasks may come.
    pub(super) fn may_grow(&self, state: &State) -> bool {
        match &self.of {
            Of::Service(service) | Of::Slot { service, .. } => state.services.contains_key(service),
            Of::Task(id) => state.tasks.get(id).is_some_and(|t| !has_started(t) && t.is_live()),
            Of::Proxies => true,
        }
    }
}

impl Of {
    fn find(state: &State, name: &str) -> Result<Self, Rejection> {
        if let Some(service) = state.find_service(name) {
            return Ok(Self::Service(service.id));
        }
        if let Some(task) = name.parse().ok().and_then(|id: TaskId| state.tasks.get(&id)) {
            return Ok(Self::Task(task.id));
        }
        // Take the newest, because an earlier service of the same name may have been removed.
        let bearer = state.tasks.values().rfind(|t| t.name() == name);
        let bearer = bearer.ok_or_else(|| find::unknown("service or task", name))?;
        Ok(Self::Slot { service: bearer.service, name: bearer.service_name.clone(), slot: bearer.slot })
    }

    fn tasks<'a>(&self, state: &'a State) -> Vec<&'a Task> {
        match self {
            Self::Service(id) => state.tasks_of_service(*id).collect(),
            Self::Slot { service, slot, .. } => state.tasks_of_service(*service).filter(|t| t.slot == *slot).collect(),
            Self::Task(id) => state.tasks.get(id).map(AsRef::as_ref).into_iter().collect(),
            Self::Proxies => Vec::new(),
        }
    }
}

fn source(state: &State, task: &Task) -> Option<Source> {
    Some(on_host(state, task.node?, task.id, task.name()))
}

fn on_host(state: &State, node: NodeId, task: TaskId, name: String) -> Source {
    Source {
        task,
        name,
        node,
        host_name: view::host_name(state, Some(node)),
        addr: state.nodes.get(&node).map(|n| n.description.control_addr),
        is_down: state.nodes.get(&node).is_some_and(|n| n.liveness == Liveness::Down),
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
