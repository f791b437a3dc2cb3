//! Why a task does not run yet. `service ps` shows it.

use shoal_common::health::Health;
use shoal_runtime::ContainerState;
use std::time::Duration;
use tokio::time::Instant;

use super::life::Life;

/// How long a task waits before it reports why. Most start earlier, and each report costs an entry of the Raft log.
pub(super) const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// The present state of a task that should run and does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Readiness<'a> {
    pub(super) container: Option<&'a ContainerState>,
    pub(super) wired: bool,
    /// Why its network is not ready, if something failed.
    pub(super) network: Option<&'a str>,
}

impl Life {
    /// Notes whether the task should run and does not yet.
    pub(super) fn note_unready(&mut self, unready: bool, now: Instant) {
        self.unready_since = unready.then(|| *self.unready_since.get_or_insert(now));
    }

    /// When to report next why the task waits. The report is repeated, because a running step's activity changes.
    pub(super) fn explains_at(&self, now: Instant) -> Option<Instant> {
        let first = self.unready_since? + EXPLAIN_AFTER;
        Some(if now < first { first } else { now + EXPLAIN_AFTER })
    }

    /// What the task waits for. `None` until it has waited for [`EXPLAIN_AFTER`].
    pub(super) fn reason(&self, readiness: Readiness<'_>, now: Instant) -> Option<String> {
        if now < self.unready_since? + EXPLAIN_AFTER {
            return None;
        }
        Some(if self.busy {
            self.activity.get()
        } else if self.retry_at.is_some_and(|until| now < until) {
            format!("retrying after a failure: {}", self.last_error)
        } else {
            match (readiness.container, self.watch().map(|watch| watch.health())) {
                (Some(ContainerState::Running { .. }), Some(Health::Starting)) => {
                    format!("waiting for {}", self.watch().map(|watch| watch.awaited()).unwrap_or_default())
                }
                (Some(_), _) => "waiting for its first process".to_owned(),
                (None, _) if !readiness.wired => match readiness.network {
                    Some(why) => format!("waiting for its network on this host: {why}"),
                    None => "waiting for its network on this host".to_owned(),
                },
                (None, _) => match &self.waits_for {
                    Some(sidecar) => format!("waiting for its sidecar {sidecar}"),
                    None => "waiting for its turn on this host".to_owned(),
                },
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::activity::Activity;

    const NOTHING: Readiness<'static> = Readiness { container: None, wired: true, network: None };

    #[test]
    fn every_wait_has_a_reason_after_two_seconds() {
        let begun = Instant::now();
        let later = begun + EXPLAIN_AFTER;
        let mut life = Life::default();
        assert_eq!((life.reason(NOTHING, later), life.explains_at(later)), (None, None));
        life.note_unready(true, begun);
        life.note_unready(true, later);
        assert_eq!((life.reason(NOTHING, begun), life.explains_at(begun)), (None, Some(later)));

        let why = |life: &Life, readiness| life.reason(readiness, later).unwrap_or_default();
        let created = ContainerState::Created;
        for (readiness, reason) in [
            (NOTHING, "waiting for its turn on this host"),
            (Readiness { wired: false, ..NOTHING }, "waiting for its network on this host"),
            (
                Readiness { wired: false, network: Some("no link x"), ..NOTHING },
                "waiting for its network on this host: no link x",
            ),
            (Readiness { container: Some(&created), ..NOTHING }, "waiting for its first process"),
        ] {
            assert_eq!(why(&life, readiness), reason);
        }
        life.retry_at = Some(later + EXPLAIN_AFTER);
        life.last_error = "no resolver".to_owned();
        assert_eq!(why(&life, NOTHING), "retrying after a failure: no resolver");
        life.busy = true;
        life.activity = Activity::new("pulling the image web:1");
        assert_eq!(why(&life, NOTHING), "pulling the image web:1");
        assert_eq!(life.explains_at(later), Some(later + EXPLAIN_AFTER));

        life.note_unready(false, later);
        assert_eq!((life.reason(NOTHING, later), life.explains_at(later)), (None, None));
    }
}
