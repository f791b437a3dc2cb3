//! Streams the cluster's events to users. Each manager derives the events from the log itself.

use futures::{StreamExt as _, stream, stream::BoxStream};
use shoal_common::{LogIndex, Timestamp, label, name::Labels, node::Role};
use shoal_proto::pb;
use shoal_raft::Consensus;
use shoal_rt::clock;
use shoal_state::{Event, Happened, Object, State, Subject, Workload};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};
use tonic::Status;

use super::task;
use crate::{Manager, api::caller::Caller, refusal::Refusal, refused};

pub(super) type Events = BoxStream<'static, Result<pb::WatchEventsReply, Status>>;

struct Watch {
    caller: Caller,
    consensus: Consensus,
    states: watch::Receiver<Arc<State>>,
    /// The last log entry whose events were sent.
    last_sent: LogIndex,
    since: Timestamp,
    until: Option<Timestamp>,
    /// Whether the next message is the first.
    begins: bool,
    /// Whether the client wants no later events.
    ends: bool,
}

pub(super) async fn watch(manager: &Manager, caller: Caller, asked: pb::WatchEventsRequest) -> Result<Events, Refusal> {
    // This read ensures that the stream includes the caller's earlier changes.
    let state = caller.read(manager).await?;
    let watch = Watch {
        caller,
        consensus: manager.consensus.clone(),
        states: manager.consensus.state(),
        last_sent: match (asked.after, asked.since_ms) {
            (0, 0) => state.whole().applied,
            (after, _) => LogIndex(after),
        },
        since: Timestamp(asked.since_ms),
        until: (asked.until_ms > 0).then_some(Timestamp(asked.until_ms)),
        begins: true,
        ends: false,
    };
    let messages = stream::try_unfold(watch, |mut watch| async move {
        let next = watch.next().await?;
        Ok(next.map(|message| (message, watch)))
    });
    Ok(messages.boxed())
}

impl Watch {
    async fn next(&mut self) -> Result<Option<pb::WatchEventsReply>, Status> {
        loop {
            let left = self.until.map(|until| until.since(clock::now()));
            if left == Some(Duration::ZERO) && !self.ends {
                // Catch up with everything that the managers have acknowledged so far.
                self.consensus.read().await.map_err(refused)?;
                self.ends = true;
            }
            let state = self.states.borrow_and_update().clone();
            let message = self.message(&state);
            if self.begins || message.incomplete || !message.events.is_empty() {
                self.begins = false;
                return Ok(Some(message));
            }
            if self.ends {
                return Ok(None);
            }
            tokio::select! {
                changed = self.states.changed() => {
                    changed.map_err(|_| Status::unavailable("this host is not a manager any more"))?;
                }
                () = sleep(left.unwrap_or(Duration::MAX)) => {}
            }
        }
    }

    fn message(&mut self, state: &State) -> pb::WatchEventsReply {
        let happened = state.happened_after(self.last_sent);
        let is_wanted = |happened: &&Arc<Happened>| {
            happened.at >= self.since && self.until.is_none_or(|until| happened.at <= until)
        };
        let events = happened.iter().filter(is_wanted).flat_map(|happened| {
            let visible = happened.events().into_iter().filter(|event| sees(state, self.caller, event));
            visible.map(|event| shown(happened, event))
        });
        let reaches_back = happened.first().is_some_and(|oldest| oldest.at < self.since);
        let message = pb::WatchEventsReply {
            events: events.collect(),
            incomplete: self.last_sent < state.history_begins() && !reaches_back,
            index: self.last_sent.max(state.applied).0,
        };
        self.last_sent = LogIndex(message.index);
        message
    }
}

fn sees(state: &State, caller: Caller, event: &Event) -> bool {
    (caller.role == Role::Manager || event.host == Some(caller.node)) && is_granted(state, caller, event)
}

/// Whether the caller may see the event. An object that was removed is judged by its name.
fn is_granted(state: &State, caller: Caller, event: &Event) -> bool {
    let (rights, named) = (state.rights(caller.actor.principal), Object::Named(&event.name));
    match (&event.subject, &event.workload) {
        (_, Some(Workload::Task(task))) => rights.sees(&**task),
        (Subject::Node(_), _) => true,
        (Subject::Network(id), _) => rights.sees(state.networks.get(id).map_or(named, Object::Network)),
        (Subject::Service(id), _) => rights.sees(Object::Service(*id, &event.name)),
        (Subject::Task(_), _) => rights.sees(state.object_of_service(event.name.split('.').next().unwrap_or_default())),
        (Subject::File(kind, name), _) => rights.sees(Object::File(&(*kind, name.clone()))),
        (Subject::Container(_) | Subject::Pod(_), _) => rights.sees(named),
    }
}

fn shown(happened: &Happened, event: Event) -> pb::Event {
    let labels = match &event.workload {
        Some(Workload::Task(task)) => task::labels(task),
        Some(Workload::Standalone(container)) => container.spec.container.labels.clone(),
        None => Labels::new(),
    };
    let known = event.attributes.into_iter().map(|(key, value)| (key.to_owned(), value));
    let by = happened.by.as_ref().map(|record| (label::USER.to_owned(), record.user.clone()));
    pb::Event {
        index: happened.entry.0,
        time_ms: happened.at.0,
        kind: event.subject.kind(),
        id: event.subject.to_string(),
        name: event.name,
        action: event.action.to_owned(),
        attributes: label::without_reserved(&labels).into_iter().chain(known).chain(by).collect(),
        node: event.host.map_or(0, |node| node.0),
    }
}
