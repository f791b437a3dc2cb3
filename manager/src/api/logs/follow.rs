//! Follows logs: lines as they arrive, including those of later tasks and of hosts that return.

use futures::{
    StreamExt, stream,
    stream::{BoxStream, SelectAll},
};
use shoal_common::{TaskId, node::Liveness};
use shoal_proto::pb::ServiceLogsReply;
use shoal_state::State;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{
    MAX_FOLLOWED,
    ask::Hosts,
    subject::{Source, Subject},
};

/// How long to wait before asking an unreachable or disconnected host again. Only hosts that are ready are asked.
const RETRY: Duration = Duration::from_secs(1);

struct Follow {
    subject: Subject,
    hosts: Hosts,
    states: watch::Receiver<Arc<State>>,
    /// Tasks whose logs were requested.
    asked: BTreeSet<TaskId>,
    /// The time of the last line of each task.
    heard: BTreeMap<TaskId, u64>,
    /// Tasks whose host could not be reached or was lost. The managers may forget them before it returns.
    lost: Vec<Source>,
    retry_at: Instant,
    lines: SelectAll<BoxStream<'static, (Arc<Source>, ServiceLogsReply)>>,
}

/// Ends when all lines have been sent and no more can come. It begins with `first`, and leaves out `read`.
pub(super) fn follow(
    subject: Subject,
    hosts: Hosts,
    mut states: watch::Receiver<Arc<State>>,
    first: Vec<Source>,
    read: BTreeSet<TaskId>,
) -> BoxStream<'static, ServiceLogsReply> {
    // Treat the present state as a change.
    states.mark_changed();
    let mut follow = Follow {
        subject,
        hosts,
        states,
        asked: read,
        heard: BTreeMap::new(),
        lost: Vec::new(),
        retry_at: Instant::now(),
        lines: SelectAll::new(),
    };
    follow.add(first);
    // All lines of later tasks are new, so `tail` does not apply to them.
    follow.hosts.without_tail();
    stream::unfold(follow, |mut follow| async move { Some((follow.next().await?, follow)) }).boxed()
}

impl Follow {
    async fn next(&mut self) -> Option<ServiceLogsReply> {
        loop {
            // An error means that this host is not a manager any more, so it learns of no new tasks.
            let may_grow = match self.states.has_changed() {
                Ok(changed) => changed || self.subject.may_grow(&self.states.borrow()),
                Err(_) => false,
            };
            if self.lines.is_empty() && !may_grow {
                return None;
            }
            tokio::select! {
                line = self.lines.next(), if !self.lines.is_empty() => {
                    if let Some((source, mut line)) = line {
                        line.delayed = !line.gap.is_empty() && may_grow && source.addr.is_some();
                        self.note(&source, &line);
                        return Some(line);
                    }
                }
                Ok(()) = self.states.changed(), if may_grow => self.look(),
                () = sleep_until(self.retry_at), if may_grow && !self.lost.is_empty() => self.look_again(),
                else => {}
            }
        }
    }

    fn note(&mut self, source: &Source, line: &ServiceLogsReply) {
        if line.gap.is_empty() {
            self.heard.insert(source.task, line.time_ms);
        } else if line.delayed {
            self.lost.push(source.clone());
            self.retry_at = Instant::now() + RETRY;
        }
    }

    /// Requests the logs of new tasks.
    fn look(&mut self) {
        let state = self.states.borrow_and_update().clone();
        self.add(self.subject.sources(&state, false));
    }

    fn add(&mut self, sources: Vec<Source>) {
        for source in sources {
            if self.lines.len() < MAX_FOLLOWED && self.asked.insert(source.task) {
                self.ask(source);
            }
        }
    }

    fn ask(&mut self, source: Source) {
        let lines = self.hosts.lines(source.clone(), self.heard.get(&source.task).copied());
        let source = Arc::new(source);
        self.lines.push(lines.map(move |line| (source.clone(), line)).boxed());
    }

    /// Requests the logs of lost tasks whose host has returned. If it has left the cluster, the answer says so.
    fn look_again(&mut self) {
        let state = self.states.borrow().clone();
        for source in std::mem::take(&mut self.lost) {
            match state.nodes.get(&source.node) {
                Some(node) if node.liveness != Liveness::Ready => self.lost.push(source),
                node => self.ask(Source { addr: node.map(|it| it.description.control_addr), is_down: false, ..source }),
            }
        }
        self.retry_at = Instant::now() + RETRY;
    }
}
