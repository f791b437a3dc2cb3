//! A follower forwards the heartbeats that it has received to the leader.

use shoal_control::liveness::{PERIOD, slowness};
use shoal_proto::pb::{RelayHeartbeatsRequest, dispatcher_client::DispatcherClient};
use tokio::time::{Duration, Instant, sleep};

use crate::{Heard, Manager, others::Others};

/// Heartbeats that arrive within this time are sent together. It is far below the node timeout.
const WINDOW: Duration = Duration::from_millis(200);
/// The timeout of a call in a small cluster. It grows with the node timeout.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run(manager: Manager, heard: Heard) {
    let others = Others::urgent();
    let (mut term, mut asked) = (0, Instant::now());
    loop {
        let led = Some(manager.consensus.leadership().borrow().clone()).filter(|now| now.leader.is_some());
        if let Some(now) = led.filter(|now| std::mem::replace(&mut term, now.term) != now.term) {
            heard.follow_new_leader(now.leader.filter(|leader| *leader != manager.node));
        }
        // Without any message, the leader would take this manager for lost.
        let size = manager.consensus.state().borrow().nodes.len();
        let nodes = heard.next_recent(PERIOD - WINDOW, &mut asked, size).await;
        let request = RelayHeartbeatsRequest {
            nodes: nodes.keys().map(|n| n.0).collect(),
            is_behind: heard.is_behind(),
            sent: heard.backlog().sent_here().map(|index| index.0),
        };
        let began = Instant::now();
        match forward(&manager, &others, request).await {
            Ok(()) => heard.delivered(&nodes),
            Err(why) => {
                tracing::debug!(why, "heartbeats do not reach the leader");
                heard.undelivered(began, size);
            }
        }
        sleep(WINDOW).await;
    }
}

async fn forward(manager: &Manager, others: &Others, request: RelayHeartbeatsRequest) -> Result<(), String> {
    let leader = manager.consensus.leadership().borrow().leader.ok_or("there is no leader")?;
    let call = |mut leader: DispatcherClient<_>| async move { leader.relay_heartbeats(request).await };
    let patience = TIMEOUT * slowness(manager.consensus.state().borrow().nodes.len());
    others.call(manager, leader, patience, call).await.map(drop)
}
