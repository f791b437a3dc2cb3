//! Shows tasks among a host's containers, where users of Docker expect them. Users can list and stop tasks there. Every
//! other change goes through the task's service.

use shoal_common::{
    NodeId, WorkloadId,
    container::Phase,
    name::Labels,
    node::Liveness,
    service::ContainerSpec,
    task::{DesiredState, TaskState},
};
use shoal_proto::pb;
use shoal_state::{Command, State, Task, TaskChange, called};

use crate::{
    Manager,
    api::{
        caller::Caller,
        view,
        write::{new_request, write},
    },
    refusal::Refusal,
};

/// The name of a task's container, such as `web.1.task-12`. It has the id because a slot may have had several tasks.
fn name(task: &Task) -> String {
    format!("{}.{}", task.name(), task.id)
}

/// Finds a task by its name, by the name of its slot (the wanted task, or else the last), or by its id. With `on`, it
/// only searches that host.
pub(super) fn find<'a>(state: &'a State, typed: &str, on: Option<NodeId>) -> Option<&'a Task> {
    let all = || {
        let there = on.into_iter().flat_map(|node| state.tasks_of_node(node));
        let everywhere = on.is_none().then(|| state.tasks.values().map(AsRef::as_ref)).into_iter().flatten();
        there.chain(everywhere)
    };
    let of_slot = || {
        let same = all().filter(|task| task.name() == typed);
        // An update may start the new task before it ends the old one.
        same.max_by_key(|task| (task.desired == DesiredState::Running, task.is_serving(), task.id))
    };
    // Every name of a task has a dot, so an id needs no search.
    let named = || typed.contains('.').then(|| all().find(|task| name(task) == typed).or_else(of_slot)).flatten();
    called(typed, named, |id: WorkloadId| state.tasks.get(&id).map(AsRef::as_ref))
}

/// The labels of a task's container, with those by which Docker's clients recognize a task.
pub(super) fn labels(task: &Task) -> Labels {
    let mut labels = task.spec.container.labels.clone();
    labels.extend([
        ("com.docker.swarm.node.id".to_owned(), task.node.map(|node| node.to_string()).unwrap_or_default()),
        ("com.docker.swarm.service.id".to_owned(), task.service.to_string()),
        ("com.docker.swarm.service.name".to_owned(), task.service_name.to_string()),
        ("com.docker.swarm.task".to_owned(), String::new()),
        ("com.docker.swarm.task.id".to_owned(), task.id.to_string()),
        ("com.docker.swarm.task.name".to_owned(), name(task)),
    ]);
    labels
}

/// The phase of a task's container.
fn phase(state: TaskState) -> Phase {
    match state {
        TaskState::Pending | TaskState::Assigned | TaskState::Preparing | TaskState::Starting => Phase::Created,
        TaskState::Running | TaskState::Unhealthy => Phase::Running,
        TaskState::Complete | TaskState::Shutdown | TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => {
            Phase::Exited
        }
    }
}

/// Shows a task as a container.
pub(super) fn shown(state: &State, task: &Task) -> pb::Container {
    let networks = task.networks.iter().map(|wish| pb::Attachment {
        network: wish.network.0.to_string(),
        aliases: wish.aliases.iter().map(ToString::to_string).collect(),
        ..Default::default()
    });
    let spec = pb::RunSpec {
        name: name(task),
        container: Some(pb::ContainerSpec {
            labels: labels(task),
            ..ContainerSpec::clone(&task.spec.container).into()
        }),
        resources: Some(task.spec.resources.into()),
        stack: match task.networks.is_empty() {
            true if task.spec.container.tuning.host.network => "host",
            true => "none",
            false => "own",
        }
        .to_owned(),
        networks: networks.collect(),
        restart: "no".to_owned(),
        ..Default::default()
    };
    let health = if task.status.state == TaskState::Unhealthy { "unhealthy" } else { "" };
    let status = pb::RunStatus {
        phase: phase(task.status.state).to_string(),
        start: 1,
        since_ms: task.status.since.0,
        message: task.status.message.clone(),
        exit_code: task.status.exit_code,
        health: health.to_owned(),
        ..Default::default()
    };
    let node = task.node.unwrap_or(NodeId(0));
    pb::Container {
        id: task.id.0,
        node: node.0,
        node_name: view::host_name(state, task.node),
        spec: Some(spec),
        wanted: if task.desired == DesiredState::Running { "running" } else { "stopped" }.to_owned(),
        start: 1,
        status: Some(status),
        endpoints: task.endpoints.iter().cloned().map(Into::into).collect(),
        ports: task.ports.iter().copied().map(Into::into).collect(),
        created_ms: task.created.0,
        networks: task.endpoints.iter().map(|e| view::attached(state, e.network)).collect(),
        host_down: state.nodes.get(&node).is_some_and(|node| node.liveness == Liveness::Down),
        service: task.service.0,
        sidecars: task.sidecars().map(|(id, s)| pb::NamedContainer { name: s.name.to_string(), id: id.0 }).collect(),
    }
}

/// Ends the task; its service creates another one in its place. Does not wait for the end.
pub(super) async fn stop(manager: &Manager, caller: Caller, task: WorkloadId) -> Result<pb::ContainerReply, Refusal> {
    change(manager, caller, TaskChange::Shutdown { task, why: "stopped by a user on its host".to_owned() }).await?;
    Ok(pb::ContainerReply { id: task.0, start: 1 })
}

/// Forgets a task that has ended. `force` ends it first, and waits for the end.
pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    task: WorkloadId,
    force: bool,
) -> Result<pb::ContainerReply, Refusal> {
    let mut states = manager.consensus.state();
    let has_ended = |state: &State| state.tasks.get(&task).is_none_or(|t| t.status.state.is_terminal());
    if !has_ended(&*manager.consensus.read().await?) {
        if !force {
            return Err(Refusal::TaskRuns(task));
        }
        stop(manager, caller, task).await?;
        // The managers give up the task of a silent host, unless it may still write to shared storage.
        let silent_writer = |state: &State| {
            let task = state.tasks.get(&task).filter(|task| state.may_still_write(task))?;
            state.silent_node(task).map(|node| node.id)
        };
        let is_decided = |state: &State| has_ended(state) || silent_writer(state).is_some();
        let state = states.wait_for(|state| is_decided(state)).await.map_err(|_| Refusal::Ending)?.clone();
        silent_writer(&state).map_or(Ok(()), |node| state.refuse_down(node))?;
    }
    change(manager, caller, TaskChange::Forget { task }).await?;
    Ok(pb::ContainerReply { id: task.0, start: 1 })
}

async fn change(manager: &Manager, caller: Caller, change: TaskChange) -> Result<(), Refusal> {
    write(manager, caller, new_request(), Command::Orchestrate { changes: vec![change] }).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_has_the_phase_of_its_container() {
        for (state, expected) in [
            (TaskState::Pending, Phase::Created),
            (TaskState::Starting, Phase::Created),
            (TaskState::Running, Phase::Running),
            (TaskState::Unhealthy, Phase::Running),
            (TaskState::Shutdown, Phase::Exited),
            (TaskState::Orphaned, Phase::Exited),
        ] {
            assert_eq!(phase(state), expected, "{state}");
        }
    }
}
