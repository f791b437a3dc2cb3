//! Lists, updates and removes nodes.

use shoal_common::{
    Invalid, NodeId,
    node::{Availability, Role},
};
use shoal_proto::{Call, convert::enumerated_unless_unspecified, pb};
use shoal_state::Command;

use super::{
    caller::Caller,
    find, view,
    write::{request, write},
};
use crate::{Manager, membership::quorum, refusal::Refusal};

pub(super) async fn list(manager: &Manager, asked: pb::ListNodesRequest) -> Result<pb::ListNodesReply, Refusal> {
    let state = manager.consensus.read().await?;
    let leadership = manager.consensus.leadership().borrow().clone();
    let nodes = find::each_or_all(&asked.nodes, state.nodes.values(), |name| find::node(&state, name))?;
    let faults = if asked.ask_managers { quorum::faults(manager, &state).await } else { manager.consensus.faults() };
    let links = state.overlapped_links();
    let shown = nodes.into_iter().map(|n| view::node(&state, n, &leadership, faults.get(&n.id), manager.node));
    let held = manager.consensus.held();
    let of_all = |n: pb::Node| {
        let log_index = held.get(&NodeId(n.id)).map_or(0, |index| index.0);
        pb::Node { overlapped: view::overlapped(&links, n.id), log_index, ..n }
    };
    let nodes = shown.map(of_all).collect();
    Ok(pb::ListNodesReply { nodes })
}

pub(super) async fn update(
    manager: &Manager,
    caller: Caller,
    asked: pb::UpdateNodeRequest,
) -> Result<pb::UpdateNodeReply, Refusal> {
    let availability =
        enumerated_unless_unspecified::<pb::Availability, Availability>("availability", asked.availability)?;
    let role = enumerated_unless_unspecified::<pb::Role, Role>("role", asked.role)?;
    if let Some(value) = asked.labels_add.get("") {
        return Err(Invalid::new("labels_add", format!("={value}"), "labels that have a key").into());
    }
    let request = request(&asked.request_id, caller, Call::ControlUpdateNode, &asked)?;
    let state = manager.consensus.read().await?;
    let node = find::node(&state, &asked.node)?.id;
    if role == Some(Role::Worker) && state.is_manager(node) {
        quorum::keeps_without(manager, &state, node).await?;
    }
    let command = Command::UpdateNode {
        node,
        availability,
        role,
        labels_add: asked.labels_add,
        labels_remove: asked.labels_remove,
    };
    #[cfg(feature = "next-level")]
    let command = match &command {
        Command::UpdateNode { labels_add, .. } if labels_add.contains_key("next-level") => {
            Command::NextLevel { node, text: labels_add["next-level"].clone() }
        }
        _ => command,
    };
    write(manager, caller, request, command).await?;
    Ok(pb::UpdateNodeReply {})
}

pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    asked: pb::RemoveNodeRequest,
) -> Result<pb::RemoveNodeReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRemoveNode, &asked)?;
    let node = find::node(&*manager.consensus.read().await?, &asked.node)?.id;
    write(manager, caller, request, Command::RemoveNode { node, force: asked.force }).await?;
    Ok(pb::RemoveNodeReply {})
}
