//! Simulated time. It stands still while a task can run, and then jumps to the next timer.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt,
    ops::{Add, AddAssign, Sub, SubAssign},
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

/// A run begins this long after the clock's origin, so that a timeout can be subtracted from any of its instants.
const START: Instant = Instant(Duration::from_secs(1 << 20));
/// So many polls at one instant mean that a task spins.
const POLLS_MAX: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(Duration);

/// Timers of one instant fire in the order of their creation.
type TimerKey = (Instant, u64);

struct Clock {
    now: Instant,
    timers: BTreeMap<TimerKey, Waker>,
    created: u64,
    polls: u64,
}

thread_local! {
    static CLOCK: RefCell<Option<Clock>> = const { RefCell::new(None) };
}

fn with<T>(work: impl FnOnce(&mut Clock) -> T) -> T {
    CLOCK.with_borrow_mut(|clock| clock.as_mut().map(work)).expect("a simulation runs on this thread")
}

pub(super) fn start() {
    CLOCK.set(Some(Clock { now: START, timers: BTreeMap::new(), created: 0, polls: 0 }));
}

pub(super) fn stop() {
    drop(CLOCK.take());
}

/// `None` if no simulation runs on this thread.
pub(super) fn since_start() -> Option<Duration> {
    CLOCK.with_borrow(|clock| Some(clock.as_ref()?.now - START))
}

/// Moves to the next timers, and fires them. Returns false if there are none.
pub(super) fn advance() -> bool {
    let due = with(|clock| {
        let (now, _) = *clock.timers.first_key_value()?.0;
        (clock.now, clock.polls) = (now, 0);
        let later = clock.timers.split_off(&(now, u64::MAX));
        Some(std::mem::replace(&mut clock.timers, later))
    });
    due.map(|due| due.into_values().for_each(Waker::wake)).is_some()
}

pub(super) fn count_poll() {
    let polls = with(|clock| {
        clock.polls += 1;
        clock.polls
    });
    assert!(polls < POLLS_MAX, "a task spins: time has stood still for {polls} polls");
}

impl openraft::async_runtime::Instant for Instant {
    fn now() -> Self {
        with(|clock| clock.now)
    }

    fn checked_add(&self, time: Duration) -> Option<Self> {
        self.0.checked_add(time).map(Self)
    }

    fn checked_sub(&self, time: Duration) -> Option<Self> {
        self.0.checked_sub(time).map(Self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0 - time)
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, time: Duration) {
        *self = *self + time;
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, time: Duration) {
        *self = *self - time;
    }
}

pub(crate) struct Sleep(TimerKey);

impl Sleep {
    pub(super) fn until(deadline: Instant) -> Self {
        with(|clock| {
            clock.created += 1;
            Self((deadline, clock.created))
        })
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        with(|clock| {
            if self.0.0 <= clock.now {
                return Poll::Ready(());
            }
            clock.timers.insert(self.0, cx.waker().clone());
            Poll::Pending
        })
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        drop(CLOCK.with_borrow_mut(|clock| clock.as_mut()?.timers.remove(&self.0)));
    }
}

pub(crate) struct Timeout<F> {
    pub(super) work: Pin<Box<F>>,
    pub(super) limit: Sleep,
}

#[derive(Debug)]
pub(crate) struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the time is up")
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Ok(done)),
            Poll::Pending => Pin::new(&mut self.limit).poll(cx).map(|()| Err(Elapsed)),
        }
    }
}
