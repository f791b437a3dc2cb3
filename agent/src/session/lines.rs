//! Opens the [lines](shoal_rt::line) that managers ask for. A line outlives the session that has brought its order.

use futures::{StreamExt as _, stream::FuturesUnordered};
use shoal_common::NodeId;
use shoal_proto::pb::{self, node_lines_client::NodeLinesClient};
use shoal_rt::{Backoff, connect::REACH_TIMEOUT, line::Ticket};
use std::{net::SocketAddr, time::Duration};
use tokio::time::{sleep, timeout};
use tonic::{Status, transport::Channel};

use super::{End, Session};

/// The first and the longest pause after the stream of orders has failed.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));
/// How many lines are dialled at a time. Further orders wait.
const AT_ONCE: usize = 32;

impl Session {
    /// Never returns: the session works without lines, and its other calls notice a lost manager.
    pub(super) async fn lines(&self, manager: (NodeId, SocketAddr), channel: Channel) -> End {
        let mut pause = Backoff::new(PAUSE.0, PAUSE.1);
        loop {
            if let Err(status) = self.follow_orders(manager, channel.clone()).await {
                tracing::debug!(reason = status.message(), "cannot get the orders for lines");
            }
            sleep(pause.delay()).await;
        }
    }

    async fn follow_orders(&self, manager: (NodeId, SocketAddr), channel: Channel) -> Result<(), Status> {
        let mut client = NodeLinesClient::new(channel);
        let mut replies = client.await_line_orders(pb::AwaitLineOrdersRequest {}).await?.into_inner();
        let mut opening = FuturesUnordered::new();
        loop {
            let reply = tokio::select! {
                reply = replies.message(), if opening.len() < AT_ONCE => reply?,
                Some(()) = opening.next() => continue,
            };
            let Some(order) = reply else { return Ok(()) };
            opening.push(self.open_line(manager, order));
        }
    }

    /// An order names no address, so this host dials only its managers.
    async fn open_line(&self, session: (NodeId, SocketAddr), order: pb::LineOrder) {
        let manager = NodeId(order.manager);
        let known = if manager == session.0 { Some(session.1) } else { self.managers.addresses().remove(&manager) };
        let Some(addr) = known else { return };
        let opened = timeout(REACH_TIMEOUT, self.credentials.switchboard().open(addr, Ticket(order.ticket))).await;
        if let Err(error) = opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            tracing::warn!(%manager, %addr, %error, "cannot open a line to a manager");
        }
    }
}
