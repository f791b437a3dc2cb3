//! Counts the requests of each route and service. No label comes from a request, so clients cannot add series.

use hyper::StatusCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    net::IpAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::activity::now_ms;

/// The upper bounds of the histogram of durations. A last bucket has all longer ones.
pub const BUCKETS_SECONDS: [f64; 10] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];

/// A browser gives up after 20 redirects.
const LOOP_REQUESTS: u32 = 10;
const LOOP_SHOWN_FOR_MS: u64 = 120_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub connections: usize,
    /// How much of the budget for connections and requests is used.
    pub budget_bytes: u64,
    pub has_lacked_memory: bool,
    pub redirect_loops: Vec<RedirectLoop>,
    /// Lines of the access log that the disk was too slow or too full for.
    pub dropped_lines: u64,
    pub routes: Vec<RouteCounts>,
}

/// A sender that is not trusted keeps getting redirects to HTTPS for requests that it says have used HTTPS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedirectLoop {
    pub route: String,
    pub service: String,
    pub sender: IpAddr,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteCounts {
    pub route: String,
    pub service: String,
    /// The answers with 1xx, 2xx and so on.
    pub classes: [u64; 5],
    /// The answers of tasks with a status below 500. The proxy's own redirects and refusals are not among them.
    #[serde(default)]
    pub good: u64,
    /// Each request counts in one bucket.
    pub buckets: [u64; BUCKETS_SECONDS.len() + 1],
    pub micros: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Meter {
    pub(crate) route: String,
    pub(crate) service: String,
    classes: [AtomicU64; 5],
    good: AtomicU64,
    buckets: [AtomicU64; BUCKETS_SECONDS.len() + 1],
    micros: AtomicU64,
    /// See [`crate::sample`].
    pub(crate) sampled_until_ms: AtomicU64,
    /// The last sender of a [`RedirectLoop`], the number of such requests, and the time of the last.
    looping: Mutex<Option<(IpAddr, u32, u64)>>,
}

impl Meter {
    pub(crate) fn new(route: String, service: String) -> Self {
        Self { route, service, ..Self::default() }
    }

    pub(crate) fn is_sampled(&self) -> bool {
        let until = self.sampled_until_ms.load(Relaxed);
        until != 0 && now_ms() < until
    }

    pub(crate) fn count(&self, status: StatusCode, took: Duration) {
        self.classes[usize::from(status.as_u16() / 100).clamp(1, 5) - 1].fetch_add(1, Relaxed);
        self.buckets[BUCKETS_SECONDS.partition_point(|bound| *bound < took.as_secs_f64())].fetch_add(1, Relaxed);
        self.micros.fetch_add(u64::try_from(took.as_micros()).unwrap_or(0), Relaxed);
    }

    pub(crate) fn count_good(&self) {
        self.good.fetch_add(1, Relaxed);
    }

    pub(crate) fn count_loop(&self, sender: IpAddr, now: u64) {
        let mut looping = self.looping.lock();
        let before = looping.filter(|(.., last)| now < last + LOOP_SHOWN_FOR_MS).map_or(0, |(_, count, _)| count);
        *looping = Some((sender, before.saturating_add(1), now));
    }

    pub(crate) fn redirect_loop(&self) -> Option<RedirectLoop> {
        let (sender, count, last) = (*self.looping.lock())?;
        let is_looping = count >= LOOP_REQUESTS && now_ms() < last + LOOP_SHOWN_FOR_MS;
        is_looping.then(|| RedirectLoop { route: self.route.clone(), service: self.service.clone(), sender })
    }

    pub(crate) fn counts(&self) -> RouteCounts {
        RouteCounts {
            route: self.route.clone(),
            service: self.service.clone(),
            classes: self.classes.each_ref().map(|count| count.load(Relaxed)),
            good: self.good.load(Relaxed),
            buckets: self.buckets.each_ref().map(|count| count.load(Relaxed)),
            micros: self.micros.load(Relaxed),
        }
    }
}
