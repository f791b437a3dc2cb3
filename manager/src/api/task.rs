//! Lists and restarts tasks.

use shoal_common::{Invalid, WorkloadId};
use shoal_control::drain;
use shoal_proto::{Call, pb};
use shoal_state::Command;
use std::{collections::BTreeMap, time::Duration};

use super::{
    caller::Caller,
    find, view,
    write::{request, write},
};
use crate::{Manager, refusal::Refusal};

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListTasksRequest,
) -> Result<pb::ListTasksReply, Refusal> {
    let state = caller.read(manager).await?;
    let tasks = match (asked.service.as_str(), asked.node.as_str()) {
        ("", "") => view::tasks(&state, state.tasks.values().map(AsRef::as_ref)),
        (service, "") => view::tasks(&state, state.tasks_of_service(find::service(&state, service)?.id)),
        ("", node) => {
            let node = find::node(&state, node)?;
            let tied = drain::stopped(state.whole(), node, false).into_iter();
            let mut ties: BTreeMap<u64, String> = tied.map(|tied| (tied.task.id.0, tied.why)).collect();
            state.redact(ties.values_mut());
            let tasks = view::tasks(&state, state.tasks_of_node(node.id)).into_iter();
            tasks.map(|task| pb::Task { tie: Some(ties.remove(&task.id).unwrap_or_default()), ..task }).collect()
        }
        (_, node) => return Err(Invalid::because("node", node, "give a node or a service, not both").into()),
    };
    Ok(pb::ListTasksReply { tasks })
}

/// A longer wait for a stop is a mistake, and its deadline could overflow a host's clock.
const GRACE_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) async fn restart(
    manager: &Manager,
    caller: Caller,
    asked: pb::RestartTaskRequest,
) -> Result<pb::RestartTaskReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRestartTask, &asked)?;
    if asked.task == 0 {
        return Err(Invalid::new("task", 0, "the id of a task").into());
    }
    let grace = asked.grace_ms.map(Duration::from_millis);
    if let Some(grace) = grace.filter(|grace| *grace > GRACE_MAX) {
        return Err(Invalid::new("timeout", grace.as_secs(), format!("at most {} seconds", GRACE_MAX.as_secs())).into());
    }
    write(manager, caller, request, Command::RestartTask { task: WorkloadId(asked.task), grace }).await?;
    Ok(pb::RestartTaskReply {})
}
