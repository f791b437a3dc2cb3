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
    /// Tasks whose host could not be reached or was lost.
    lost: BTreeSet<TaskId>,
    retry_at: Instant,
    lines: SelectAll<BoxStream<'static, (TaskId, ServiceLogsReply)>>,
}

/// Ends when all lines have been sent and no more can come.
pub(super) fn follow(
    subject: Subject,
    hosts: Hosts,
    mut states: watch::Receiver<Arc<State>>,
) -> BoxStream<'static, ServiceLogsReply> {
    // Treat the present state as a change.
    states.mark_changed();
    let follow = Follow {
        subject,
        hosts,
        states,
        asked: BTreeSet::new(),
        heard: BTreeMap::new(),
        lost: BTreeSet::new(),
        retry_at: Instant::now(),
        lines: SelectAll::new(),
    };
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
                    if let Some((task, line)) = line {
                        self.note(task, &line);
                        return Some(line);
                    }
                }
                Ok(()) = self.states.changed(), if may_grow => self.look(),
                () = sleep_until(self.retry_at), if may_grow && !self.lost.is_empty() => self.look_again(),
                else => {}
            }
        }
    }

    fn note(&mut self, task: TaskId, line: &ServiceLogsReply) {
        if line.gap.is_empty() {
            self.heard.insert(task, line.time_ms);
        } else {
            self.lost.insert(task);
            self.retry_at = Instant::now() + RETRY;
        }
    }

    /// Requests the logs of new tasks.
    fn look(&mut self) {
        let state = self.states.borrow_and_update().clone();
        for source in self.subject.sources(&state, false) {
            let task = source.task;
            if self.lines.len() < MAX_FOLLOWED && self.asked.insert(task) {
                let lines = self.hosts.lines(source, self.heard.get(&task).copied());
                self.lines.push(lines.map(move |line| (task, line)).boxed());
            }
        }
        // All lines of later tasks are new, so `tail` does not apply to them.
        self.hosts.without_tail();
    }

    /// Requests the logs of lost tasks whose host has returned.
    fn look_again(&mut self) {
        let state = self.states.borrow().clone();
        let is_ready = |source: &Source| state.nodes.get(&source.node).is_some_and(|n| n.liveness == Liveness::Ready);
        let there = self.subject.sources(&state, false).into_iter().filter(is_ready).map(|source| source.task);
        let back: BTreeSet<TaskId> = there.filter(|task| self.lost.contains(task)).collect();
        self.lost.retain(|task| !back.contains(task));
        self.asked.retain(|task| !back.contains(task));
        self.retry_at = Instant::now() + RETRY;
        self.look();
    }
}
