//! A follower forwards the heartbeats that it has received to the leader.

use shoal_control::liveness::{PERIOD, slowness};
use shoal_proto::pb::{RelayHeartbeatsRequest, dispatcher_client::DispatcherClient};
use tokio::time::{Duration, Instant, sleep};
use tonic::{Code, Response};

use crate::{Heard, Manager, others::Others};

/// Heartbeats that arrive within this time are sent together. It is far below the node timeout.
const WINDOW: Duration = Duration::from_millis(200);
/// The timeout of a call in a small cluster. It grows with the node timeout.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run(manager: Manager, heard: Heard) {
    let (urgent, usual) = (Others::urgent(), Others::default());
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
        let forwarded = match forward(&manager, &urgent, request.clone()).await {
            Ok(false) => forward(&manager, &usual, request).await,
            forwarded => forwarded,
        };
        match forwarded {
            Ok(_) => heard.delivered(&nodes),
            Err(why) => {
                tracing::debug!(why, "heartbeats do not reach the leader");
                heard.undelivered(began, size);
            }
        }
        sleep(WINDOW).await;
    }
}

/// Returns false if the leader is of an older version, which takes no urgent calls.
async fn forward(manager: &Manager, others: &Others, request: RelayHeartbeatsRequest) -> Result<bool, String> {
    let leader = manager.consensus.leadership().borrow().leader.ok_or("there is no leader")?;
    let call = |mut leader: DispatcherClient<_>| async move {
        match leader.relay_heartbeats(request).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(false)),
            answer => answer.map(|_| Response::new(true)),
        }
    };
    let patience = TIMEOUT * slowness(manager.consensus.state().borrow().nodes.len());
    others.call(manager, leader, patience, call).await
}
