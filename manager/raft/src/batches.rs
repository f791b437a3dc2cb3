//! Passes the leader's proposals to Raft in batches.
//!
//! A round of replication costs each member a sync and two messages, however many entries it has. By itself, Raft begins
//! a round as soon as it has one entry. Here, proposals that arrive during a round wait for its end, and then share the
//! next. A proposal that arrives alone does not wait.

use futures::{channel::oneshot, future::join_all};
use openraft::{
    async_runtime::Select2,
    errors::{ClientWriteError, RaftError},
};
use shoal_common::LogIndex;
use shoal_state::Outcome;
use std::time::Duration;
use tokio::sync::mpsc;

use crate::{error::LeaderError, failure::Failure, machine::Raft, rt, types::Logged};

/// How many proposals may wait for the next batch. Further callers wait for a place.
const WAITING: usize = 1024;
/// How long proposals wait for the last batch at most. With a slow disk or a long distance, rounds overlap.
const ROUND_TIMEOUT: Duration = Duration::from_millis(15);

type Written = Result<(LogIndex, Outcome), LeaderError>;
type Waiting = (Logged, oneshot::Sender<Written>);

#[derive(Debug)]
pub(crate) struct Batches(mpsc::Sender<Waiting>);

impl Batches {
    /// Must be called on Raft's thread. Raft then finds all proposals of a batch at once.
    pub(crate) fn start(raft: Raft, defect: &Failure) -> Self {
        let (queue, waiting) = mpsc::channel(WAITING);
        defect.own("batches of proposals", run(raft, waiting, defect.clone()));
        Self(queue)
    }

    /// Returns when the proposal is applied.
    pub(crate) async fn write(&self, logged: Logged) -> Written {
        let ended = || LeaderError::Unsure("Raft has ended".to_owned());
        let (answer, answered) = oneshot::channel();
        self.0.send((logged, answer)).await.map_err(|_| ended())?;
        answered.await.map_err(|_| ended())?
    }
}

async fn run(raft: Raft, mut waiting: mpsc::Receiver<Waiting>, defect: Failure) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, WAITING).await > 0 {
        let round = join_all(batch.drain(..).map(|proposal| write(raft.clone(), proposal)));
        let (runs, ended) = oneshot::channel::<()>();
        defect.own("a batch of proposals", async move {
            round.await;
            drop(runs);
        });
        let _ = rt::timeout(ROUND_TIMEOUT, ended).await;
    }
}

async fn write(raft: Raft, (logged, mut answer): Waiting) {
    // The first branch wins, so a proposal whose caller has already given up is not logged.
    let Select2::Second(written) = rt::select2(answer.cancellation(), raft.client_write(logged)).await else { return };
    let written = match written {
        Ok(done) => match done.data.0 {
            Some(outcome) => Ok((LogIndex(done.log_id.index), outcome)),
            None => Err(LeaderError::Unsure("the entry has no answer".to_owned())),
        },
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(LeaderError::NotLeader),
        Err(e) => Err(LeaderError::Unsure(e.to_string())),
    };
    // This fails only if the caller no longer waits.
    drop(answer.send(written));
}
