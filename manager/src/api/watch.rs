//! Watches a service and its tasks.

use futures::{StreamExt, stream, stream::BoxStream};
use shoal_common::ServiceId;
use shoal_proto::pb;
use shoal_state::State;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tonic::Status;

use super::{
    caller::{Caller, CallerState},
    find, reasons, view,
};
use crate::{Manager, refusal::Refusal};

/// How often a watch of an unchanged service asks why its tasks stay. That also depends on hosts, other services and the time.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type Changes = BoxStream<'static, Result<pb::WatchServiceReply, Status>>;

pub(super) async fn service(
    manager: &Manager,
    caller: Caller,
    asked: pb::WatchServiceRequest,
) -> Result<Changes, Refusal> {
    let state = caller.read(manager).await?;
    Ok(changes(caller, find::service(&state, &asked.service)?.id, manager.consensus.state()))
}

struct Watch {
    states: watch::Receiver<Arc<State>>,
    /// The last state that was sent.
    last_sent: Option<Arc<State>>,
    /// The blocked tasks of the last message, each with its reason.
    blocked: BTreeMap<u64, String>,
    /// Whether the final message was sent.
    ended: bool,
}

fn changes(caller: Caller, id: ServiceId, states: watch::Receiver<Arc<State>>) -> Changes {
    let watch = Watch { states, last_sent: None, blocked: BTreeMap::new(), ended: false };
    stream::unfold(watch, move |mut watch| async move {
        if watch.ended {
            return None;
        }
        let state = match watch.next(caller, id).await {
            Ok(state) => state,
            Err(stopped) => {
                watch.ended = true;
                return Some((Err(stopped), watch));
            }
        };
        watch.ended = !state.services.contains_key(&id);
        let reply = reply(&caller.knowing(Arc::clone(&state)), id);
        watch.last_sent = Some(state);
        let blocked = reply.tasks.iter().filter(|task| task.is_blocked);
        watch.blocked = blocked.map(|task| (task.id, task.reason.clone())).collect();
        Some((Ok(reply), watch))
    })
    .boxed()
}

impl Watch {
    /// Waits for the next state in which this service differs.
    async fn next(&mut self, caller: Caller, id: ServiceId) -> Result<Arc<State>, Status> {
        let mut explain_at = Instant::now() + EXPLAIN_INTERVAL;
        loop {
            let state = self.states.borrow_and_update().clone();
            if self.last_sent.as_ref().is_none_or(|last_sent| differs(last_sent, &state, id)) {
                return Ok(state);
            }
            if Instant::now() >= explain_at {
                let blocked = reasons::of(&state, id, shoal_rt::clock::now()).into_iter().filter(|it| it.1.is_blocked);
                let mut blocked: BTreeMap<_, _> = blocked.map(|(task, reason)| (task.0, reason.text)).collect();
                caller.knowing(Arc::clone(&state)).redact(blocked.values_mut());
                if self.blocked != blocked {
                    return Ok(state);
                }
                explain_at = Instant::now() + EXPLAIN_INTERVAL;
            }
            if let Ok(Err(_)) = timeout_at(explain_at, self.states.changed()).await {
                return Err(Status::unavailable("this host is not a manager any more"));
            }
        }
    }
}

fn differs(last_sent: &State, now: &State, id: ServiceId) -> bool {
    last_sent.services.get(&id) != now.services.get(&id)
        || !last_sent.preparations_of_service(id).eq(now.preparations_of_service(id))
        || !last_sent.tasks_of_service(id).eq(now.tasks_of_service(id))
}

/// The message for one state. After the service is removed, it still has the remaining tasks.
fn reply(known: &CallerState, id: ServiceId) -> pb::WatchServiceReply {
    // The caller may see this service. Restricting every state to all that the caller sees would cost more.
    let state = known.whole();
    // A client waits until the wanted tasks are there. A job that does not run again gets none.
    let awaited = |service: pb::Service| match service.has_completed_before {
        true => pb::Service { wanted: 0, ..service },
        false => service,
    };
    pb::WatchServiceReply {
        service: state.services.get(&id).map(|s| view::for_caller(known, s, awaited(view::service(state, s)))),
        tasks: view::tasks(known, state.tasks_of_service(id)),
        index: state.applied.0,
        warnings: shoal_diagnosis::findings::path_warnings(state, id)
            .into_iter()
            .chain(shoal_diagnosis::members::loss_warning(state))
            .collect(),
    }
}
