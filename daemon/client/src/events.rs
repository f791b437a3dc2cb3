//! Events of the cluster, for `shoal events` and for Docker's clients.

use futures::{Stream, stream};
use shoal_docker::container::client_config;
use shoal_proto::pb;
use std::error::Error as _;
use tokio::time::sleep;
use tonic::{Code, Status, Streaming};

use crate::{Client, wait::RECONNECT_PAUSE};

struct Follow {
    client: Client,
    asked: pb::WatchEventsRequest,
    messages: Option<Streaming<pb::WatchEventsReply>>,
}

/// Streams events, and reconnects if a daemon or a manager ends. It continues after the last log entry that it has
/// seen, at any manager, so no event is missed or repeated.
pub async fn follow(
    client: &Client,
    asked: pb::WatchEventsRequest,
) -> Result<impl Stream<Item = Result<pb::WatchEventsReply, Status>> + Send + 'static, Status> {
    let messages = client.hosts().watch_events(asked).await?.into_inner();
    let follow = Follow { client: client.clone(), asked, messages: Some(messages) };
    Ok(stream::try_unfold(follow, |mut follow| async move {
        let next = follow.next().await?;
        Ok(next.map(|message| (message, follow)))
    }))
}

impl Follow {
    async fn next(&mut self) -> Result<Option<pb::WatchEventsReply>, Status> {
        loop {
            let next = match &mut self.messages {
                Some(messages) => messages.message().await,
                None => {
                    sleep(RECONNECT_PAUSE).await;
                    match self.client.hosts().watch_events(self.asked).await {
                        Ok(reply) => {
                            self.messages = Some(reply.into_inner());
                            continue;
                        }
                        Err(status) => Err(status),
                    }
                }
            };
            match next {
                Ok(Some(mut message)) => {
                    message.events.iter_mut().for_each(|event| drop(event.attributes.remove(client_config::LABEL)));
                    self.asked.after = message.index;
                    return Ok(Some(message));
                }
                Ok(None) => return Ok(None),
                // The daemon or the manager has ended, or the managers have lost their quorum.
                Err(status) if status.code() == Code::Unavailable || status.source().is_some() => self.messages = None,
                Err(status) => return Err(status),
            }
        }
    }
}
