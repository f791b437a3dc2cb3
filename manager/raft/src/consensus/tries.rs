//! Repeats an attempt until it succeeds or the deadline has passed.

use openraft::async_runtime::{Instant as _, Select2, WatchReceiver as _};
use shoal_common::NodeId;
use shoal_rt::Backoff;
use std::time::Duration;

use super::{ATTEMPT_TIMEOUT, Consensus};
use crate::{
    error::{ProposeError, stopped},
    rt,
};

/// The attempts of one proposal or read.
pub(super) struct Tries<'a> {
    member: &'a Consensus,
    end: rt::Instant,
    backoff: Backoff,
    /// The leader at the last attempt.
    asked: Option<NodeId>,
    /// The last reason that an attempt gave for its failure.
    last_reason: Option<String>,
}

impl Consensus {
    pub(super) fn tries(&self) -> Result<Tries<'_>, ProposeError> {
        if !self.is_initialised() {
            return Err(ProposeError::NotInitialised);
        }
        Ok(Tries {
            member: self,
            end: rt::Instant::now() + self.0.settings.deadline,
            backoff: Backoff::new(Duration::from_millis(10), Duration::from_millis(200)),
            asked: None,
            last_reason: None,
        })
    }
}

impl Tries<'_> {
    pub(super) fn limit(&self) -> Duration {
        (self.end - rt::Instant::now()).min(ATTEMPT_TIMEOUT)
    }

    /// Runs one attempt. It also ends when another member becomes the leader, because the old one may never answer.
    pub(super) async fn within<T: Send>(
        &mut self,
        attempt: impl Future<Output = Result<T, Option<String>>> + Send,
    ) -> Result<T, Option<String>> {
        let mut leadership = self.member.leadership();
        let asked = leadership.borrow().leader;
        self.asked = asked;
        let moved = async {
            if leadership.wait_for(|now| now.leader.is_some() && now.leader != asked).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        match rt::select2(rt::timeout_at(self.end, attempt), moved).await {
            Select2::First(done) => done.unwrap_or(Err(None)),
            Select2::Second(()) => Err(None),
        }
    }

    /// Waits before the next attempt. Fails if the deadline has passed or Raft has ended.
    pub(super) async fn again(&mut self, why: Option<String>) -> Result<(), ProposeError> {
        self.last_reason = why.or(self.last_reason.take());
        if let Err(fatal) = &self.member.0.raft.metrics().borrow_watched().running_state {
            return Err(stopped(fatal));
        }
        let limit = self.member.0.settings.deadline;
        if rt::Instant::now() >= self.end {
            // A leader that has fallen silent stays in the metrics until another one is elected.
            let leader = self.member.leader().filter(|_| self.member.is_led());
            return Err(match (leader, self.last_reason.take()) {
                (None, last_reason) => ProposeError::NoLeader {
                    reachable: last_reason.unwrap_or_else(|| format!("waited {limit:?} for an election")),
                },
                (Some(_), Some(why)) => ProposeError::Unconfirmed { why },
                (Some(_), None) => ProposeError::late(limit),
            });
        }
        let rest = rt::sleep_until((rt::Instant::now() + self.backoff.delay_by(rt::chance())).min(self.end));
        let (mut leadership, asked) = (self.member.leadership(), self.asked);
        // Try a new leader at once: the delay has grown while there was none.
        let moved = async {
            if leadership.wait_for(|now| now.leader.is_some() && now.leader != asked).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        rt::select2(rest, moved).await;
        Ok(())
    }
}
