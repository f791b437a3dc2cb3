//! Tasks, which users can only list.

use shoal_common::Invalid;
use shoal_control::drain;
use shoal_proto::pb;
use shoal_state::Task;
use std::collections::BTreeMap;

use super::{caller::Caller, find, view};
use crate::{Manager, refusal::Refusal};

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListTasksRequest,
) -> Result<pb::ListTasksReply, Refusal> {
    let state = manager.consensus.read().await?;
    let rights = caller.rights(&state);
    let sees = |task: &&Task| rights.sees(*task);
    let tasks = match (asked.service.as_str(), asked.node.as_str()) {
        ("", "") => view::tasks(&state, state.tasks.values().map(AsRef::as_ref).filter(sees)),
        (service, "") => {
            view::tasks(&state, state.tasks_of_service(find::visible_service(&state, rights, service)?.id))
        }
        ("", node) => {
            let node = find::node(&state, node)?;
            let tied = drain::stopped(&state, node, false).into_iter();
            let mut ties: BTreeMap<u64, String> = tied.map(|tied| (tied.task.id.0, tied.why)).collect();
            let tasks = view::tasks(&state, state.tasks_of_node(node.id).filter(sees)).into_iter();
            tasks.map(|task| pb::Task { tie: Some(ties.remove(&task.id).unwrap_or_default()), ..task }).collect()
        }
        (_, node) => return Err(Invalid::because("node", node, "give a node or a service, not both").into()),
    };
    Ok(pb::ListTasksReply { tasks })
}
