//! Keeps streams to the other members open for `AppendEntries`. Each write to the log needs two of these messages for
//! each member. A separate call for each message would cost more bytes, system calls and wake-ups than the message
//! itself.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::NodeId;
use shoal_proto::pb::{RaftMessage, raft_client::RaftClient};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, transport::Channel};

/// A stream older than this is replaced. Otherwise it would keep its connection open beyond the server's age limit.
const AGE: Duration = Duration::from_secs(600);

type Idle = BTreeMap<(NodeId, SocketAddr), Vec<Exchange>>;

/// The streams that wait for their next message. A stream that is in use belongs to its caller: if the caller gives up,
/// or if there is an error, the stream ends.
#[derive(Default)]
pub(crate) struct Appends(Mutex<Idle>);

struct Exchange {
    since: Instant,
    messages: mpsc::Sender<RaftMessage>,
    answers: Streaming<RaftMessage>,
}

impl Appends {
    /// Sends the message on an open stream, or else on a new one, and returns the answer.
    pub(crate) async fn send(
        &self,
        node: NodeId,
        addr: SocketAddr,
        mut client: RaftClient<Channel>,
        message: RaftMessage,
    ) -> Result<RaftMessage, Status> {
        let ended = || Status::unavailable("the stream of entries has ended");
        let mut exchange = match self.take(node, addr) {
            Some(exchange) => {
                exchange.messages.send(message).await.map_err(|_| ended())?;
                exchange
            }
            None => {
                let (messages, asked) = mpsc::channel(1);
                messages.try_send(message).map_err(|_| ended())?;
                let answers = client.append_entries(ReceiverStream::new(asked)).await?.into_inner();
                Exchange { since: Instant::now(), messages, answers }
            }
        };
        let answer = exchange.answers.message().await?.ok_or_else(ended)?;
        self.idle().entry((node, addr)).or_default().push(exchange);
        Ok(answer)
    }

    fn take(&self, node: NodeId, addr: SocketAddr) -> Option<Exchange> {
        let mut idle = self.idle();
        // Expire the streams to all members, because a former leader sends nothing more to most of them.
        idle.retain(|_, streams| {
            streams.retain(|exchange| exchange.since.elapsed() < AGE && !exchange.messages.is_closed());
            !streams.is_empty()
        });
        idle.get_mut(&(node, addr))?.pop()
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.0.lock()
    }
}
