//! Waits until a container runs, has ended, or is gone.

use shoal_common::{
    Invalid, LogIndex, NodeId, WorkloadId,
    container::{Phase, Wanted},
    task::TaskState,
};
use shoal_proto::pb;
use shoal_state::{Container, Object, Rights, State, Subject, Workload};
use std::time::Duration;

use super::task;
use crate::{
    Manager,
    api::{caller::Caller, view},
    refusal::Refusal,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// The container runs or has ended, after the user's start with this number.
    Running(u64),
    /// The container does not run, and its host does not restart it.
    Ended(u64),
    /// The process of this start has exited, even if its host restarts it. `restarts` is the count from before the
    /// wait.
    Exited {
        start: u64,
        restarts: u32,
    },
    Gone,
}

impl Goal {
    /// Whether the container or task with this id has reached the goal. An id that matches neither counts as gone.
    fn is_reached(self, state: &State, id: WorkloadId) -> bool {
        match (state.containers.get(&id), state.tasks.get(&id)) {
            (Some(container), _) => self.is_reached_by(container),
            (None, Some(task)) => match self {
                Goal::Running(_) => task.status.state >= TaskState::Running,
                Goal::Ended(_) | Goal::Exited { .. } => task.status.state.is_terminal(),
                Goal::Gone => false,
            },
            (None, None) => true,
        }
    }

    fn is_reached_by(self, container: &Container) -> bool {
        let status = &container.status;
        match self {
            Goal::Running(start) => {
                status.start >= start && matches!(status.phase, Phase::Running | Phase::Restarting | Phase::Exited)
            }
            Goal::Ended(start) => match status.phase {
                Phase::Exited | Phase::Removed => status.start >= start,
                Phase::Created => container.wanted != Wanted::Running,
                Phase::Running | Phase::Restarting => false,
            },
            Goal::Exited { start, restarts } => {
                let has_ended = matches!(status.phase, Phase::Restarting | Phase::Exited | Phase::Removed);
                (status.start, status.restarts) > (start, restarts) || (status.start == start && has_ended)
            }
            Goal::Gone => false,
        }
    }
}

pub(super) async fn until(
    manager: &Manager,
    caller: Caller,
    asked: pb::AwaitContainerRequest,
) -> Result<pb::AwaitContainerReply, Refusal> {
    let (id, start) = (WorkloadId(asked.id), asked.start);
    // This read shows all changes that were acknowledged before.
    let state = caller.read(manager).await?;
    // The gate has checked the right to this container.
    let state = state.whole();
    let present = state.containers.get(&id).filter(|container| container.status.start == start);
    let (goal, remembers) = match asked.until.as_str() {
        "running" => (Goal::Running(start), false),
        "ended" => (Goal::Ended(start), false),
        "gone" => (Goal::Gone, false),
        "started" => (Goal::Running(start), true),
        "exited" => (Goal::Exited { start, restarts: present.map_or(0, |container| container.status.restarts) }, true),
        "removed" => (Goal::Gone, true),
        other => return Err(Invalid::new("until", other, "running, ended, gone, started, exited or removed").into()),
    };
    let host = |state: &State| {
        let of_task = || state.tasks.get(&id).and_then(|task| task.node);
        state.containers.get(&id).map(|container| container.node).or_else(of_task)
    };
    if let Some(node) = host(state) {
        caller.may(node)?;
    }
    let mut states = manager.consensus.state();
    let is_reached = |state: &State| goal.is_reached(state, id);
    let lost = |state: &State| host(state).map_or(Ok(()), |node| state.refuse_down(node));
    let reached = states.wait_for(|state| is_reached(state) || lost(state).is_err());
    let limit = match asked.limit_ms {
        0 => Duration::MAX,
        ms => Duration::from_millis(ms),
    };
    let state = tokio::time::timeout(limit, reached).await.map_err(|_| Refusal::TooLate(limit))?;
    // This fails if the manager has ended.
    let state = state.map_err(|_| Refusal::Ending)?.clone();
    if !is_reached(&state) {
        lost(&state)?;
    }
    let container = state.containers.get(&id).map(|container| view::container(&state, container));
    let or_task = || state.tasks.get(&id).map(|task| task::shown(&state, task));
    let container = container
        .or_else(or_task)
        .or_else(|| remembers.then(|| last_seen(&state, state.rights(caller.actor.principal), id))?);
    if let Some(container) = container.as_ref().filter(|container| container.node != 0) {
        caller.may(NodeId(container.node))?;
    }
    Ok(pb::AwaitContainerReply { container: container.map(|it| view::redacted(&caller.knowing(state), it)) })
}

/// Returns a removed container as its last event recorded it. A `--rm` container may be gone before anybody has seen
/// its exit code.
fn last_seen(state: &State, rights: Rights<'_>, id: WorkloadId) -> Option<pb::Container> {
    let history = state.happened_after(LogIndex(0));
    let mut events = history.iter().rev().flat_map(|happened| happened.events());
    match events.find(|event| event.subject == Subject::Container(id))?.workload? {
        Workload::Standalone(container) => {
            rights.sees(Object::Named(container.spec.name.as_str())).then(|| view::container(state, &container))
        }
        Workload::Task(task) => rights.sees(&*task).then(|| task::shown(state, &task)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_is_gone_has_reached_every_goal() {
        for goal in [Goal::Running(3), Goal::Ended(3), Goal::Exited { start: 3, restarts: 0 }, Goal::Gone] {
            assert!(goal.is_reached(&State::default(), WorkloadId(7)));
        }
    }
}
