//! Tasks, which users can only list.

use shoal_common::Invalid;
use shoal_control::drain;
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::{caller::Caller, find, view};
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
