//! Tells the hosts that are not ready where the leader listens. Its address may have changed, or it was promoted while they were
//! off. They would dial the old managers for ever.

use futures::{StreamExt as _, stream};
use shoal_common::node::Liveness;
use shoal_proto::pb::{AnnounceManagerRequest, node_peers_client::NodePeersClient};
use shoal_rt::{Backoff, Expect};
use shoal_state::Node;
use std::{net::SocketAddr, time::Duration};
use tokio::time::{sleep, timeout};

use crate::Manager;

/// The first and the longest pause between two rounds.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));
/// How many hosts are called at a time. It is small, so that these calls add no load to the recovery from an outage.
const AT_ONCE: usize = 4;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(manager: Manager) {
    let mut pause = Backoff::new(PAUSE.0, PAUSE.1);
    loop {
        sleep(pause.delay()).await;
        let state = manager.consensus.state().borrow().clone();
        let Some(own) = state.nodes.get(&manager.credentials.current().node) else { continue };
        let down = Vec::from_iter(state.nodes.values().filter(|node| node.liveness != Liveness::Ready && !node.left));
        let address = own.description.control_addr;
        let calls = Vec::from_iter(down.into_iter().map(|node| tell(&manager, node, address)));
        stream::iter(calls).buffer_unordered(AT_ONCE).collect::<()>().await;
    }
}

/// Failures are expected: most of these hosts are off.
async fn tell(manager: &Manager, node: &Node, address: SocketAddr) {
    let call = async {
        let channel =
            shoal_rt::connect(node.description.control_addr, Expect::Node(node.id), &manager.credentials).await.ok()?;
        NodePeersClient::new(channel)
            .announce_manager(AnnounceManagerRequest { address: address.to_string() })
            .await
            .ok()
    };
    drop(timeout(CALL_TIMEOUT, call).await);
}
