//! A follower forwards the heartbeats that it has received to the leader.

use shoal_common::NodeId;
use shoal_control::liveness::slowness;
use shoal_proto::pb::{RelayHeartbeatsRequest, dispatcher_client::DispatcherClient};
use shoal_raft::leadership::Leadership;
use shoal_rt::clock::tick;
use std::collections::BTreeSet;
use tokio::time::{Duration, sleep};
use tonic::{Code, Response};

use crate::{Heard, Manager, others::Others};

/// Heartbeats that arrive within this time are sent together. It is far below the node timeout.
const WINDOW: Duration = Duration::from_millis(200);
/// The timeout of a call in a small cluster. It grows with the node timeout.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How often the connections to the other followers are checked, and how long one may take to answer.
const CONNECT_EVERY: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(manager: Manager, heard: Heard) {
    let urgent = Others::urgent();
    tokio::join!(forward_all(&manager, &heard, &urgent), connect_followers(&manager, &urgent));
}

/// Stays connected to each manager that may lead next. When the leader dies, all its hosts connect to the others, and a new
/// connection would wait behind their handshakes. This manager would then turn its own hosts away too.
async fn connect_followers(manager: &Manager, urgent: &Others) {
    loop {
        let Leadership { leader, voters, .. } = manager.consensus.leadership().borrow().clone();
        for follower in voters.into_iter().filter(|voter| *voter != manager.node && Some(*voter) != leader) {
            let call = |mut to: DispatcherClient<_>| async move {
                match to.relay_heartbeats(RelayHeartbeatsRequest::default()).await {
                    // The refusal of a follower, or of an older version, shows that the connection works.
                    Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::Unimplemented) => {
                        Ok(Response::new(()))
                    }
                    answer => answer.map(|_| Response::new(())),
                }
            };
            if let Err(why) = urgent.call(manager, follower, CONNECT_TIMEOUT, call).await {
                tracing::debug!(%follower, why, "cannot reach another follower");
            }
        }
        tick(CONNECT_EVERY).await;
    }
}

async fn forward_all(manager: &Manager, heard: &Heard, urgent: &Others) {
    let usual = Others::default();
    loop {
        let nodes = heard.next().await;
        let forwarded = match forward(manager, urgent, &nodes).await {
            Ok(false) => forward(manager, &usual, &nodes).await,
            forwarded => forwarded,
        };
        match forwarded {
            Ok(_) => heard.delivered(&nodes),
            Err(why) => tracing::debug!(why, "heartbeats do not reach the leader"),
        }
        sleep(WINDOW).await;
    }
}

/// Returns false if the leader is of an older version, which takes no urgent calls.
async fn forward(manager: &Manager, others: &Others, nodes: &BTreeSet<NodeId>) -> Result<bool, String> {
    let leader = manager.consensus.leadership().borrow().leader.ok_or("there is no leader")?;
    let request = RelayHeartbeatsRequest { nodes: nodes.iter().map(|n| n.0).collect() };
    let call = |mut leader: DispatcherClient<_>| async move {
        match leader.relay_heartbeats(request).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(false)),
            answer => answer.map(|_| Response::new(true)),
        }
    };
    let patience = TIMEOUT * slowness(manager.consensus.state().borrow().nodes.len());
    others.call(manager, leader, patience, call).await
}
