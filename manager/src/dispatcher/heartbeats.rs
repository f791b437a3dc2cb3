//! Answers the heartbeats of hosts.

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use shoal_common::{LogIndex, NodeId};
use shoal_control::liveness;
use shoal_proto::pb;
use shoal_state::State;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep_until};
use tonic::{Status, Streaming};

use super::{heard::Heard, streams::Streams};
use crate::{Manager, ManagerHandle, refused, removed};

/// The least time between two answers on one stream. The limit of a host's calls does not see its messages.
const SPACING: Duration = Duration::from_millis(5);

#[derive(Debug, Clone)]
pub(super) struct Heartbeats {
    pub(super) handle: ManagerHandle,
    pub(super) heard: Heard,
    pub(super) streams: Arc<Streams>,
}

impl Heartbeats {
    pub(super) async fn answer(
        &self,
        node: NodeId,
        request: pb::HeartbeatRequest,
    ) -> Result<pb::HeartbeatReply, Status> {
        let manager = self.handle.manager()?;
        let known = |state: &State| state.nodes.contains_key(&node);
        let (known_here, nodes, copies) = {
            let states = manager.consensus.state();
            let here = states.borrow();
            let copies = here.nodes.get(&node).into_iter().flat_map(|it| it.machines.open_copies());
            (known(&here), here.nodes.len(), copies.map(|copy| copy.address.ip().to_string()).collect())
        };
        // This member may be behind, so ask the leader before calling the node removed.
        if !known_here && !known(&*manager.consensus.read().await.map_err(refused)?) {
            return Err(removed(node));
        }
        let sent = self.streams.applied(node, LogIndex(request.applied_generation));
        if let Some(report) = request.checkup {
            self.handle.health_reports().record(node, report);
        }
        self.alive(&manager, node)?;
        let period = liveness::PERIOD * liveness::slowness(nodes);
        Ok(pb::HeartbeatReply {
            period_ms: u64::try_from(period.as_millis()).unwrap_or(u64::MAX),
            sent_generation: sent.map_or(0, |index| index.0),
            has_no_stream: sent.is_none(),
            copies,
            is_stalled: manager.consensus.is_stalled(),
        })
    }

    /// The stream ends with its first error, or when this host ceases to be a manager.
    pub(super) fn answer_all(
        self,
        node: NodeId,
        requests: Streaming<pb::HeartbeatRequest>,
    ) -> BoxStream<'static, Result<pb::HeartbeatReply, Status>> {
        let handle = self.handle.clone();
        let replies =
            stream::try_unfold((self, requests, Instant::now()), move |(this, mut requests, due)| async move {
                let Some(request) = requests.message().await? else { return Ok(None) };
                if Instant::now() < due {
                    sleep_until(due).await;
                }
                let reply = this.answer(node, request).await?;
                Ok(Some((reply, (this, requests, Instant::now() + SPACING))))
            });
        replies.take_until(async move { handle.vacated().await }).boxed()
    }

    pub(super) fn alive(&self, manager: &Manager, node: NodeId) -> Result<(), Status> {
        self.heard.tell(node);
        let nodes = manager.consensus.state().borrow().nodes.len();
        if !self.heard.is_stuck(nodes) {
            return Ok(());
        }
        let leader = manager.consensus.leadership().borrow().leader;
        Err(Status::unavailable(match leader {
            Some(leader) if leader == manager.node => "no majority of the managers answers this one".to_owned(),
            Some(leader) => format!("this manager cannot reach the leader, {leader}, or stays behind it"),
            None => "this manager knows no leader".to_owned(),
        }))
    }
}
