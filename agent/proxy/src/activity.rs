//! The time limits of a client's connection. There are two: for the head of a request, and for making no progress.
//!
//! Nothing limits a whole request, because a large upload or a stream of events may take any time.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// From the first byte of a request, or from the handshake, to the end of the request's head.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a connection may pass no request, no answer and no part of a body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// How often each connection checks its limits.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Milliseconds on a monotonic clock, so that a time fits into an atomic number. It is never 0.
pub(crate) fn now_ms() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    millis(START.elapsed()) + 1
}

pub(crate) const fn millis(duration: Duration) -> u64 {
    duration.as_secs() * 1000 + duration.subsec_millis() as u64
}

#[derive(Debug)]
pub(crate) struct Activity {
    last_ms: AtomicU64,
    /// When the head began that is being read. 0: none is.
    head_ms: AtomicU64,
    requests: AtomicU32,
    /// HTTP/2 has bytes that belong to no request.
    is_h2: AtomicBool,
    is_upgraded: AtomicBool,
    idle_limit_ms: AtomicU64,
}

impl Activity {
    pub(crate) fn new(now: u64) -> Self {
        Self {
            last_ms: now.into(),
            head_ms: now.into(),
            requests: 0.into(),
            is_h2: false.into(),
            is_upgraded: false.into(),
            idle_limit_ms: millis(IDLE_TIMEOUT).into(),
        }
    }

    pub(crate) fn begin_h2(&self) {
        self.is_h2.store(true, Relaxed);
    }

    pub(crate) fn is_h2(&self) -> bool {
        self.is_h2.load(Relaxed)
    }

    /// Lets the connection outlast a route's timeout, so that its client learns of it.
    pub(crate) fn allow_silence(&self, timeout: Duration) {
        self.idle_limit_ms.fetch_max(millis(timeout + CHECK_EVERY), Relaxed);
    }

    pub(crate) fn progress(&self) {
        self.last_ms.store(now_ms(), Relaxed);
    }

    pub(crate) fn begin_request(&self, now: u64) {
        self.requests.fetch_add(1, Relaxed);
        self.head_ms.store(0, Relaxed);
        self.last_ms.store(now, Relaxed);
    }

    pub(crate) fn end_request(&self) {
        self.requests.fetch_sub(1, Relaxed);
    }

    /// From now on, each byte counts as progress.
    pub(crate) fn upgrade(&self) {
        self.is_upgraded.store(true, Relaxed);
    }

    pub(crate) fn has_read(&self, now: impl FnOnce() -> u64) {
        let (is_h2, has_requests) = (self.is_h2.load(Relaxed), self.requests.load(Relaxed) > 0);
        // A client of gRPC keeps a quiet stream open with PING frames.
        if self.is_upgraded.load(Relaxed) || (is_h2 && has_requests) {
            self.last_ms.store(now(), Relaxed);
        } else if !is_h2 && !has_requests && self.head_ms.load(Relaxed) == 0 {
            self.head_ms.store(now(), Relaxed);
        }
    }

    pub(crate) fn has_written(&self) {
        if self.is_upgraded.load(Relaxed) {
            self.progress();
        }
    }

    pub(crate) fn is_overdue(&self, now: u64) -> bool {
        let head = self.head_ms.load(Relaxed);
        (head != 0 && now >= head + millis(HEAD_TIMEOUT)) || self.silent_ms(now) >= self.idle_limit_ms.load(Relaxed)
    }

    pub(crate) fn silent_ms(&self, now: u64) -> u64 {
        now.saturating_sub(self.last_ms.load(Relaxed))
    }

    /// Whether the client is unlikely to be sending a request at this moment.
    pub(crate) fn is_quiet(&self, now: u64) -> bool {
        self.head_ms.load(Relaxed) == 0 && now >= self.last_ms.load(Relaxed) + millis(CHECK_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_that_trickles_ends_after_30_s_and_silence_after_5_min() {
        for is_h2 in [false, true] {
            let activity = Activity::new(1);
            activity.is_h2.store(is_h2, Relaxed);
            activity.has_read(|| 29_000);
            assert_eq!([30_000, 30_001].map(|now| activity.is_overdue(now)), [false, true]);
            activity.begin_request(29_500);
            activity.end_request();
            assert_eq!([329_499, 329_500].map(|now| activity.is_overdue(now)), [false, true]);
            [100_000, 120_000].into_iter().for_each(|now| activity.has_read(|| now));
            assert_eq!(activity.is_overdue(130_000), !is_h2);
        }
    }

    #[test]
    fn a_ping_keeps_a_stream_open_and_a_long_timeout_a_request() {
        let activity = Activity::new(1);
        activity.begin_h2();
        activity.begin_request(2);
        activity.has_read(|| 290_000);
        assert_eq!([589_000, 590_000].map(|now| activity.is_overdue(now)), [false, true]);
        activity.allow_silence(Duration::from_secs(600));
        assert_eq!([890_000, 895_000].map(|now| activity.is_overdue(now)), [false, true]);
    }

    #[test]
    fn the_bytes_of_a_websocket_keep_it_open() {
        let activity = Activity::new(1);
        activity.begin_request(2);
        activity.upgrade();
        activity.end_request();
        activity.has_read(|| 290_000);
        assert_eq!([589_000, 590_000].map(|now| activity.is_overdue(now)), [false, true]);
    }
}
