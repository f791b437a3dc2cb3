//! Why a task does not run yet. `service ps` shows it.

use shoal_common::health::Health;
use shoal_runtime::ContainerState;
use std::time::Duration;
use tokio::time::Instant;

use super::life::Life;

/// How long a task waits before it reports why. Most start earlier, and each report costs an entry of the Raft log.
pub(super) const SILENCE: Duration = Duration::from_secs(2);

/// The present state of a task that should run and does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Seen<'a> {
    pub(super) container: Option<&'a ContainerState>,
    pub(super) wired: bool,
    /// Why its network is not ready, if something failed.
    pub(super) network: Option<&'a str>,
}

impl Life {
    /// Notes whether the task should run and does not yet.
    pub(super) fn is_unready(&mut self, unready: bool, now: Instant) {
        self.unready_since = unready.then(|| *self.unready_since.get_or_insert(now));
    }

    /// When to report the reason for the wait next. It is repeated, because a running step's activity changes.
    pub(super) fn explains_at(&self, now: Instant) -> Option<Instant> {
        let first = self.unready_since? + SILENCE;
        Some(if now < first { first } else { now + SILENCE })
    }

    /// What the task waits for. `None` until it has waited for [`SILENCE`].
    pub(super) fn reason(&self, seen: Seen<'_>, now: Instant) -> Option<String> {
        if now < self.unready_since? + SILENCE {
            return None;
        }
        Some(if self.busy {
            self.doing.what()
        } else if self.rest_until.is_some_and(|until| now < until) {
            format!("retrying after a failure: {}", self.rests_because)
        } else {
            match (seen.container, self.watch().map(|watch| watch.health())) {
                (Some(ContainerState::Running { .. }), Some(Health::Starting)) => {
                    "waiting for its first successful health check".to_owned()
                }
                (Some(_), _) => "waiting for its first process".to_owned(),
                (None, _) if !seen.wired => match seen.network {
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
    use crate::tasks::doing::Doing;

    const NOTHING: Seen<'static> = Seen { container: None, wired: true, network: None };

    #[test]
    fn every_wait_has_a_reason_after_two_seconds() {
        let begun = Instant::now();
        let later = begun + SILENCE;
        let mut life = Life::default();
        assert_eq!((life.reason(NOTHING, later), life.explains_at(later)), (None, None));
        life.is_unready(true, begun);
        life.is_unready(true, later);
        assert_eq!((life.reason(NOTHING, begun), life.explains_at(begun)), (None, Some(later)));

        let why = |life: &Life, seen| life.reason(seen, later).unwrap_or_default();
        let created = ContainerState::Created;
        for (seen, reason) in [
            (NOTHING, "waiting for its turn on this host"),
            (Seen { wired: false, ..NOTHING }, "waiting for its network on this host"),
            (
                Seen { wired: false, network: Some("no link x"), ..NOTHING },
                "waiting for its network on this host: no link x",
            ),
            (Seen { container: Some(&created), ..NOTHING }, "waiting for its first process"),
        ] {
            assert_eq!(why(&life, seen), reason);
        }
        life.rest_until = Some(later + SILENCE);
        life.rests_because = "no resolver".to_owned();
        assert_eq!(why(&life, NOTHING), "retrying after a failure: no resolver");
        life.busy = true;
        life.doing = Doing::new("pulling the image web:1");
        assert_eq!(why(&life, NOTHING), "pulling the image web:1");
        assert_eq!(life.explains_at(later), Some(later + SILENCE));

        life.is_unready(false, later);
        assert_eq!((life.reason(NOTHING, later), life.explains_at(later)), (None, None));
    }
}
