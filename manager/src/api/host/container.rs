//! Standalone containers, and tasks that are addressed like containers.

use shoal_common::{Invalid, Name, NodeId, WorkloadId, container::Attachment, label, node::Role, user::Right};
use shoal_proto::{
    Call,
    convert::{attachment, run_spec},
    pb,
};
use shoal_state::{Command, Container, Rejection, Reply, RequestId, State, Task};
use std::time::Duration;

use super::task;
use crate::{
    Manager,
    api::{
        caller::Caller,
        find, view,
        write::{request, reused, write},
    },
    refusal::Refusal,
};

/// How many containers a worker may create itself. Every manager keeps each of them in memory.
pub(super) const CONTAINERS: usize = 2000;

pub(super) async fn create(
    manager: &Manager,
    caller: Caller,
    asked: pb::CreateContainerRequest,
) -> Result<pb::ContainerReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::HostControlCreateContainer, &asked)?;
    let state = caller.read(manager).await?;
    let node = caller.node(&state, &asked.node)?;
    if caller.role == Role::Worker && state.containers_of_node(node).count() >= CONTAINERS {
        return Err(Refusal::TooMuch(format!(
            "{} already has {CONTAINERS} containers, the most that a worker may create",
            state.node_name(node)
        )));
    }
    let mut spec = asked.spec.ok_or_else(|| Invalid::new("spec", "", "the spec of a container"))?;
    spec.fill_defaults();
    let network = |name: &str| state.network_for(Right::Use, name, node).map(|n| n.id);
    let container = |name: &str| {
        let found = either(&state, name, node, false)?;
        caller.may(found.node()).map(|()| found.id())
    };
    let spec = Box::new(run_spec(spec, |name| network(name).map_err(Refusal::from), container)?);
    label::refuse_reserved(&spec.container.labels, &[])?;
    reply(manager, caller, request, Command::CreateContainer { node, spec }).await
}

pub(super) async fn start(
    manager: &Manager,
    caller: Caller,
    asked: pb::StartContainerRequest,
) -> Result<pb::ContainerReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::HostControlStartContainer, &asked)?;
    let container = standalone(manager, caller, asked.container, "started").await?.0;
    reply(manager, caller, request, Command::StartContainer { container, again: asked.again }).await
}

pub(super) async fn stop(
    manager: &Manager,
    caller: Caller,
    asked: pb::StopContainerRequest,
) -> Result<pb::ContainerReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::HostControlStopContainer, &asked)?;
    let container = match (named(manager, caller, asked.container).await?, asked.grace_ms) {
        (Named::Container(id, _), _) => id,
        (Named::Task(id, _), None) => return task::stop(manager, caller, id).await,
        (Named::Task(task, service), Some(_)) => {
            return Err(Refusal::TaskOfService { task, service, what: "stopped with another grace period" });
        }
    };
    let grace = asked.grace_ms.map(Duration::from_millis);
    reply(manager, caller, request, Command::StopContainer { container, grace }).await
}

pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    asked: pb::RemoveContainerRequest,
) -> Result<pb::ContainerReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::HostControlRemoveContainer, &asked)?;
    let container = match named(manager, caller, asked.container).await? {
        Named::Container(id, _) => id,
        Named::Task(id, _) => return task::remove(manager, caller, id, asked.force).await,
    };
    let (force, volumes) = (asked.force, asked.volumes);
    reply(manager, caller, request, Command::RemoveContainer { container, force, volumes }).await
}

pub(super) async fn rename(
    manager: &Manager,
    caller: Caller,
    asked: pb::RenameContainerRequest,
) -> Result<pb::ContainerReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::HostControlRenameContainer, &asked)?;
    let container = standalone(manager, caller, asked.container, "renamed").await?.0;
    let name = asked.name.parse().map_err(|e: Invalid| e.at("name"))?;
    reply(manager, caller, request, Command::RenameContainer { container, name }).await
}

pub(super) async fn connect(
    manager: &Manager,
    caller: Caller,
    asked: pb::ConnectContainerRequest,
) -> Result<pb::ContainerReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::HostControlConnectContainer, &asked)?;
    let (container, node) = standalone(manager, caller, asked.container, "connected to a network").await?;
    let wish = asked.attachment.ok_or_else(|| Invalid::new("attachment", "", "the network to connect to"))?;
    find::refuse_stack(&wish.network, Refusal::StackJoined)?;
    let state = caller.read(manager).await?;
    let attachment: Attachment = attachment(wish, |name| state.network_for(Right::Use, name, node).map(|n| n.id))?;
    reply(manager, caller, request, Command::ConnectContainer { container, attachment }).await
}

pub(super) async fn disconnect(
    manager: &Manager,
    caller: Caller,
    asked: pb::DisconnectContainerRequest,
) -> Result<pb::ContainerReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::HostControlDisconnectContainer, &asked)?;
    let (container, node) = standalone(manager, caller, asked.container, "disconnected from a network").await?;
    find::refuse_stack(&asked.network, Refusal::StackLeft)?;
    let network = find::network(&*caller.read(manager).await?, &asked.network, node)?.id;
    reply(manager, caller, request, Command::DisconnectContainer { container, network }).await
}

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListContainersRequest,
) -> Result<pb::ListContainersReply, Refusal> {
    let state = caller.read(manager).await?;
    let node = caller.node(&state, &asked.node)?;
    let anywhere = is_anywhere(caller, &asked.node);
    let found: Vec<Found> = if !asked.containers.is_empty() {
        asked.containers.iter().map(|name| either(&state, name, node, anywhere)).collect::<Result<_, _>>()?
    } else if asked.all_nodes {
        let tasks = state.tasks.values().filter(|task| task.node.is_some());
        let containers = state.containers.values().map(|c| Found::Container(c.as_ref()));
        containers.chain(tasks.map(|task| Found::Task(task.as_ref()))).collect()
    } else {
        let containers = state.containers_of_node(node).map(Found::Container);
        containers.chain(state.tasks_of_node(node).map(Found::Task)).collect()
    };
    for one in &found {
        caller.may(one.node())?;
    }
    Ok(pb::ListContainersReply {
        containers: found.into_iter().map(|one| view::redacted(&state, one.shown(&state))).collect(),
        known_by: String::new(),
    })
}

/// The container or task that a name or id refers to.
enum Found<'a> {
    Container(&'a Container),
    Task(&'a Task),
}

impl Found<'_> {
    /// A task without a node has no container, so no host is asked about it.
    fn node(&self) -> NodeId {
        match self {
            Found::Container(container) => container.node,
            Found::Task(task) => task.node.unwrap_or(NodeId(0)),
        }
    }

    fn id(&self) -> WorkloadId {
        match self {
            Found::Container(container) => container.id,
            Found::Task(task) => task.id,
        }
    }

    fn shown(&self, state: &State) -> pb::Container {
        match self {
            Found::Container(container) => view::container(state, container),
            Found::Task(task) => task::shown(state, task),
        }
    }
}

/// Finds a standalone container or a task; the container wins if both have the name. With `anywhere`, the task may be
/// on another host.
fn either<'a>(state: &'a State, name: &str, on: NodeId, anywhere: bool) -> Result<Found<'a>, Rejection> {
    let elsewhere = || task::find(state, name, None).filter(|_| anywhere);
    match (state.find_container(name, on), task::find(state, name, Some(on))) {
        (Some(container), _) => Ok(Found::Container(container)),
        // The task's slot may have moved to another host since it ended.
        (None, Some(task)) if task.status.state.is_terminal() => Ok(Found::Task(elsewhere().unwrap_or(task))),
        (None, Some(task)) => Ok(Found::Task(task)),
        (None, None) => elsewhere().map(Found::Task).ok_or_else(|| find::unknown("container", name)),
    }
}

/// Whether a request concerns the tasks of all hosts. The names of tasks are unique in the cluster.
fn is_anywhere(caller: Caller, node: &str) -> bool {
    caller.role == Role::Manager && node.is_empty()
}

/// What a request has named: a container with its host, or a task with its service.
enum Named {
    Container(WorkloadId, NodeId),
    Task(WorkloadId, Name),
}

async fn named(manager: &Manager, caller: Caller, asked: Option<pb::ContainerRef>) -> Result<Named, Refusal> {
    let asked = asked.ok_or_else(|| Invalid::new("container", "", "the name or id of a container"))?;
    let state = caller.read(manager).await?;
    let node = caller.node(&state, &asked.node)?;
    let found = either(&state, &asked.container, node, is_anywhere(caller, &asked.node))?;
    caller.may(found.node())?;
    Ok(match found {
        Found::Container(container) => Named::Container(container.id, container.node),
        Found::Task(task) => Named::Task(task.id, task.service_name.clone()),
    })
}

/// Like [`named`], for operations that only a standalone container supports.
async fn standalone(
    manager: &Manager,
    caller: Caller,
    asked: Option<pb::ContainerRef>,
    what: &'static str,
) -> Result<(WorkloadId, NodeId), Refusal> {
    match named(manager, caller, asked).await? {
        Named::Container(id, node) => Ok((id, node)),
        Named::Task(task, service) => Err(Refusal::TaskOfService { task, service, what }),
    }
}

async fn reply(
    manager: &Manager,
    caller: Caller,
    request: RequestId,
    command: Command,
) -> Result<pb::ContainerReply, Refusal> {
    let Reply::Container(id, start) = write(manager, caller, request, command).await? else {
        return Err(reused(request));
    };
    Ok(pb::ContainerReply { id: id.0, start })
}
