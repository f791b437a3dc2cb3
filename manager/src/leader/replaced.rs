//! Finds the nodes that another has replaced, as after a reinstallation. Silence never proves that, but an answer of a node
//! that has joined at their address does.

use shoal_common::{
    NodeId,
    node::{Liveness, Role},
};
use shoal_state::{Command, MachineChange, Node, State};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use tokio::time::sleep;

use super::propose;
use crate::{Manager, membership::identify};

const PAUSE: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(manager: Manager) {
    loop {
        sleep(PAUSE).await;
        let found = candidates(&manager.consensus.state().borrow());
        for (node, by, address) in found {
            if identify::ask(&manager.credentials, (by, address), ANSWER_TIMEOUT).await.is_ok() {
                tracing::info!(%node, %by, %address, "another node answers at the address of a node that is down");
                propose(&manager, Command::ChangeMachine { node, change: MachineChange::Replaced { by } }).await;
            }
        }
    }
}

/// Each node that is down, with one that has joined in its place and is up. Managers come first.
fn candidates(state: &State) -> Vec<(NodeId, NodeId, SocketAddr)> {
    let is_open = |node: &&Node| {
        node.liveness == Liveness::Down
            && !node.left
            && (node.machines.replaced_by.is_none() || node.role == Role::Manager)
    };
    let mut down = Vec::from_iter(state.nodes.values().filter(is_open));
    if down.is_empty() {
        return Vec::new();
    }
    down.sort_by_key(|node| node.role != Role::Manager);
    let up = state.nodes.values().filter(|node| node.liveness == Liveness::Ready);
    let up = BTreeMap::from_iter(up.map(|node| (node.description.control_addr, node)));
    let pair = |old: &Node| {
        let new = up.get(&old.description.control_addr).filter(|new| new.has_joined_in_place_of(old))?;
        (old.machines.replaced_by.is_none() || new.role == Role::Manager).then_some((
            old.id,
            new.id,
            new.description.control_addr,
        ))
    };
    down.into_iter().filter_map(pair).collect()
}
