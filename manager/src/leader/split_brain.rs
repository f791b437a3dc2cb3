//! Stops the only manager if its hosts follow a manager of another history. That happens after it was reverted to a time before
//! its demotion, or after a copy of it has taken over. Raft never notices, because neither has the other among its members.
//!
//! Only a manager without any host of its own stops, and only for one that has some. So two never stop each other.

use shoal_common::node::Liveness;
use shoal_proto::pb::{IdentifyRequest, node_peers_client::NodePeersClient};
use shoal_rt::{Backoff, Expect};
use shoal_state::{Node, State};
use std::{net::SocketAddr, time::Duration};
use tokio::time::{sleep, timeout};

use crate::{Manager, ManagerHandle, membership::identify};

/// The first and the longest pause between two rounds.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// How many hosts one round asks.
const ASKED: usize = 4;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(manager: Manager, handle: ManagerHandle) {
    let (mut pause, mut turn) = (Backoff::new(PAUSE.0, PAUSE.1), 0);
    loop {
        sleep(pause.delay()).await;
        let state = manager.consensus.state().borrow().clone();
        if !is_deserted(&manager, &state) {
            continue;
        }
        let others = Vec::from_iter(state.nodes.values().filter(|node| node.id != manager.node && !node.left));
        for _ in 0..ASKED.min(others.len()) {
            turn = (turn + 1) % others.len();
            if let Some(address) = follows_another(&manager, others[turn]).await
                && is_deserted(&manager, &manager.consensus.state().borrow())
            {
                handle.successor().send_replace(Some(address));
                manager.consensus.contradict();
            }
        }
    }
}

fn is_deserted(manager: &Manager, state: &State) -> bool {
    let is_away = |node: &Node| node.id == manager.node || node.liveness == Liveness::Down;
    state.managers().count() == 1 && state.nodes.values().all(is_away)
}

/// A worker's word is not enough, so the manager that it names has to confirm the other history.
async fn follows_another(manager: &Manager, host: &Node) -> Option<SocketAddr> {
    let to = (host.id, host.description.control_addr);
    let reply = identify::ask(&manager.credentials, to, ANSWER_TIMEOUT).await.ok()?;
    let (_, address) = identify::other_leader(manager, &reply).await.filter(|(other, _)| *other != host.id)?;
    let asked = async {
        let channel = shoal_rt::connect(address, Expect::AnyManager, &manager.credentials).await.ok()?;
        NodePeersClient::new(channel).identify(IdentifyRequest {}).await.ok()
    };
    let confirmed = timeout(ANSWER_TIMEOUT, asked).await.ok()??.into_inner();
    identify::other_leader(manager, &confirmed).await?;
    tracing::error!(host = %host.id, manager = %address, "a host follows a manager of another history");
    Some(address)
}
