//! Watches a service and its tasks.

use futures::{StreamExt, stream, stream::BoxStream};
use shoal_common::ServiceId;
use shoal_proto::pb;
use shoal_state::State;
use std::sync::Arc;
use tokio::sync::watch;
use tonic::Status;

use super::{caller::Caller, find, view};
use crate::{Manager, refusal::Refusal};

pub(super) type Changes = BoxStream<'static, Result<pb::WatchServiceReply, Status>>;

pub(super) async fn service(
    manager: &Manager,
    caller: Caller,
    asked: pb::WatchServiceRequest,
) -> Result<Changes, Refusal> {
    let state = manager.consensus.read().await?;
    let id = find::visible_service(&state, caller.rights(&state), &asked.service)?.id;
    let shown = move |reply: pb::WatchServiceReply| pb::WatchServiceReply {
        service: reply.service.map(|service| view::for_caller(caller, service)),
        ..reply
    };
    Ok(changes(id, manager.consensus.state()).map(move |reply| reply.map(shown)).boxed())
}

struct Watch {
    states: watch::Receiver<Arc<State>>,
    /// The last state that was sent.
    last_sent: Option<Arc<State>>,
    /// Whether the final message was sent.
    ended: bool,
}

fn changes(id: ServiceId, states: watch::Receiver<Arc<State>>) -> Changes {
    let watch = Watch { states, last_sent: None, ended: false };
    stream::unfold(watch, move |mut watch| async move {
        if watch.ended {
            return None;
        }
        let state = match watch.next(id).await {
            Ok(state) => state,
            Err(stopped) => {
                watch.ended = true;
                return Some((Err(stopped), watch));
            }
        };
        watch.ended = !state.services.contains_key(&id);
        let reply = reply(&state, id);
        watch.last_sent = Some(state);
        Some((Ok(reply), watch))
    })
    .boxed()
}

impl Watch {
    /// Waits for the next state in which this service differs.
    async fn next(&mut self, id: ServiceId) -> Result<Arc<State>, Status> {
        loop {
            let state = self.states.borrow_and_update().clone();
            if self.last_sent.as_ref().is_none_or(|last_sent| differs(last_sent, &state, id)) {
                return Ok(state);
            }
            self.states.changed().await.map_err(|_| Status::unavailable("this host is not a manager any more"))?;
        }
    }
}

fn differs(last_sent: &State, now: &State, id: ServiceId) -> bool {
    last_sent.services.get(&id) != now.services.get(&id)
        || !last_sent.pulls_of_service(id).eq(now.pulls_of_service(id))
        || !last_sent.tasks_of_service(id).eq(now.tasks_of_service(id))
}

/// The message for one state. After the service is removed, it still has the remaining tasks.
fn reply(state: &State, id: ServiceId) -> pb::WatchServiceReply {
    pb::WatchServiceReply {
        service: state.services.get(&id).map(|s| view::service(state, s)),
        tasks: view::tasks(state, state.tasks_of_service(id)),
        index: state.applied.0,
        warnings: shoal_diagnosis::findings::path_warnings(state, id),
    }
}
