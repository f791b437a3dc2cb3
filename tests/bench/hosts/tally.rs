//! Counters over all simulated hosts.

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use shoal_common::NodeId;

use super::wire::Wire;

pub(super) struct Tally {
    begun: Instant,
    /// The time of the last change on any host, in microseconds since `begun`.
    last_change: AtomicU64,
    pub(super) wire: Arc<Wire>,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// Sessions that broke after they had worked, by manager.
    pub(crate) lost: BTreeMap<NodeId, usize>,
    /// The number of these sessions for each reason.
    why: BTreeMap<String, usize>,
    /// Messages that a host could not apply.
    pub(crate) wrong: usize,
    /// The managers' response times to heartbeats, in ms.
    pub(crate) heartbeats: Vec<f64>,
    pub(crate) bytes: u64,
    pub(crate) connections: u64,
}

impl Counts {
    pub(crate) fn lost(&self) -> usize {
        self.lost.values().sum()
    }

    pub(crate) fn megabytes(&self) -> f64 {
        self.bytes as f64 / 1e6
    }
}

impl Default for Tally {
    fn default() -> Self {
        let (last_change, wire, counts) = Default::default();
        Self { begun: Instant::now(), last_change, wire, counts }
    }
}

impl Tally {
    pub(super) fn changed(&self) {
        let now = u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.last_change.fetch_max(now, Ordering::Relaxed);
    }

    pub(super) fn last_change(&self) -> Instant {
        self.begun + Duration::from_micros(self.last_change.load(Ordering::Relaxed))
    }

    pub(super) fn lost(&self, manager: NodeId, why: String) {
        let mut counts = self.counts();
        *counts.lost.entry(manager).or_default() += 1;
        *counts.why.entry(why).or_default() += 1;
    }

    /// Prints only the first error, because the others are usually the same.
    pub(super) fn wrong(&self, error: &anyhow::Error) {
        let mut counts = self.counts();
        if counts.wrong == 0 {
            eprintln!("a host cannot accept what a manager sent: {error:#}");
        }
        counts.wrong += 1;
    }

    pub(super) fn heartbeat(&self, took: Duration) {
        self.counts().heartbeats.push(took.as_secs_f64() * 1e3);
    }

    /// Returns the counts since the last call, and prints why sessions were lost.
    pub(super) fn take(&self) -> Counts {
        let counts = std::mem::take(&mut *self.counts());
        for (why, times) in &counts.why {
            eprintln!("{times} sessions lost: {why}");
        }
        let [bytes, connections] = [&self.wire.bytes, &self.wire.connections].map(|it| it.swap(0, Ordering::Relaxed));
        Counts { bytes, connections, ..counts }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }
}
