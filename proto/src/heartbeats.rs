//! A host's end of its heartbeats, which travel on one stream.

use futures::{SinkExt as _, channel::mpsc};
use tonic::{Status, Streaming, transport::Channel};

use crate::pb::{HeartbeatReply, HeartbeatRequest, dispatcher_client::DispatcherClient};

#[derive(Debug)]
pub struct Heartbeats {
    client: DispatcherClient<Channel>,
    stream: Option<(mpsc::Sender<HeartbeatRequest>, Streaming<HeartbeatReply>)>,
}

impl Heartbeats {
    pub fn new(channel: Channel) -> Self {
        Self { client: DispatcherClient::new(channel), stream: None }
    }

    /// After an error, or if the caller stops waiting, the next heartbeat opens another stream.
    pub async fn send(&mut self, request: HeartbeatRequest) -> Result<HeartbeatReply, Status> {
        let (mut requests, mut replies) = match self.stream.take() {
            Some(open) => open,
            None => {
                let (requests, sent) = mpsc::channel(1);
                (requests, self.client.heartbeats(sent).await?.into_inner())
            }
        };
        // If the manager has ended the stream, its replies say why.
        let _ = requests.feed(request).await;
        let reply =
            replies.message().await?.ok_or_else(|| Status::unavailable("it closed the stream of heartbeats"))?;
        self.stream = Some((requests, replies));
        Ok(reply)
    }
}
