//! Limits how much of the host's resolver one container may use: queries in flight to upstream servers, and answers per
//! second while others ask too. A container above its limit waits or is refused; the others are not affected.

use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

/// Queries in flight to upstream servers, for all containers of the host. Each one holds a socket, and so a file
/// descriptor.
pub(crate) const IN_FLIGHT: usize = 1024;

/// Answers per second to one container while others ask too. A build that resolves as fast as it can stays far below
/// this. A loop that does nothing but resolve can then use about a tenth of a core.
const ANSWERS_PER_SECOND: u32 = 20_000;

/// The burst that one container may receive before the rate applies.
const ANSWERS_AT_ONCE: u32 = 4_000;

/// How long after its last query a container counts as competing. This is longer than the pause after a batch, so a
/// throttled container still competes while it waits. It is shorter than a burst, so an occasional query throttles no
/// other container.
const COMPETES_FOR: Duration = Duration::from_millis(50);

/// What all containers of the host share.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pool {
    in_flight: Arc<AtomicUsize>,
    /// The ID for the next container's `Share`.
    next: Arc<AtomicUsize>,
    recent: Arc<Mutex<Recent>>,
}

/// Which containers were answered last.
#[derive(Debug, Default)]
struct Recent {
    last: Option<(usize, Instant)>,
    /// When any other container was answered last.
    other: Option<Instant>,
}

impl Recent {
    /// Notes an answer, and returns whether another container competes.
    fn note(&mut self, share: usize, now: Instant) -> bool {
        if let Some((_, at)) = self.last.replace((share, now)).filter(|(last, _)| *last != share) {
            self.other = Some(at);
        }
        self.other.is_some_and(|at| now.saturating_duration_since(at) < COMPETES_FOR)
    }
}

/// One container's share of the pool.
#[derive(Debug)]
pub(crate) struct Share {
    pool: Pool,
    number: usize,
    own: Arc<AtomicUsize>,
    pace: Mutex<Pace>,
}

/// One query in flight.
#[derive(Debug)]
pub(crate) struct Permit {
    own: Arc<AtomicUsize>,
    all: Arc<AtomicUsize>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.own.fetch_sub(1, Ordering::Relaxed);
        self.all.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Share {
    pub(crate) fn of(pool: &Pool) -> Self {
        let number = pool.next.fetch_add(1, Ordering::Relaxed);
        Self { pool: pool.clone(), number, own: Arc::default(), pace: Mutex::new(Pace::full(Instant::now())) }
    }

    /// A permit for one more query, if this container may have one.
    pub(crate) fn forward(&self) -> Option<Permit> {
        // Count first, so that two concurrent queries cannot both take the last permit.
        let own = self.own.fetch_add(1, Ordering::Relaxed);
        let all = self.pool.in_flight.fetch_add(1, Ordering::Relaxed);
        let permit = Permit { own: Arc::clone(&self.own), all: Arc::clone(&self.pool.in_flight) };
        may_forward(own, all).then_some(permit)
    }

    /// Accounts for `answers`. If the container was too fast, returns the time until which it must wait. Answers cost
    /// nothing while no other container asks.
    pub(crate) fn answered(&self, answers: u32, now: Instant) -> Option<Instant> {
        if answers == 0 || !self.pool.recent.lock().note(self.number, now) {
            return None;
        }
        self.pace.lock().spend(answers, now)
    }
}

/// Whether a container may forward one more query. Its queries in flight (`own`) may not exceed the host's free
/// permits. So `n` greedy containers leave `1/(n+1)` of the total to the others (dynamic thresholds, Choudhury and
/// Hahne 1998). With a fixed limit, eight containers could take everything.
fn may_forward(own: usize, all: usize) -> bool {
    own < IN_FLIGHT.saturating_sub(all)
}

/// A token bucket: answers are the tokens, and it refills with time.
#[derive(Debug, Clone, Copy)]
struct Pace {
    /// When the bucket will be full again.
    full_at: Instant,
}

impl Pace {
    fn full(now: Instant) -> Self {
        Self { full_at: now }
    }

    fn spend(&mut self, answers: u32, now: Instant) -> Option<Instant> {
        self.full_at = self.full_at.max(now) + Duration::from_secs(1) / ANSWERS_PER_SECOND * answers;
        let free_at = self.full_at.checked_sub(Duration::from_secs(1) / ANSWERS_PER_SECOND * ANSWERS_AT_ONCE)?;
        (free_at > now).then_some(free_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eight_greedy_containers_leave_room_for_the_others() {
        let pool = Pool::default();
        let greedy: Vec<Share> = (0..8).map(|_| Share::of(&pool)).collect();
        let mut held = Vec::new();
        let mut refused = 0;
        // The containers take turns until none of them gets any more.
        while refused < greedy.len() {
            refused = 0;
            for share in &greedy {
                match share.forward() {
                    Some(permit) => held.push(permit),
                    None => refused += 1,
                }
            }
        }
        let modest = Share::of(&pool);
        let got: Vec<_> = std::iter::from_fn(|| modest.forward()).take(IN_FLIGHT).collect();
        assert!(got.len() >= 50 && held.len() > IN_FLIGHT * 3 / 4, "{} of {} held", got.len(), held.len());
        drop((got, held));
        assert_eq!(pool.in_flight.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn one_container_alone_gets_half_of_the_places() {
        let share = Share::of(&Pool::default());
        let held: Vec<_> = std::iter::from_fn(|| share.forward()).take(IN_FLIGHT).collect();
        assert_eq!(held.len(), IN_FLIGHT / 2);
    }

    /// The answers in two seconds to containers that each want a batch of 64 in every period, if they may.
    fn answers<const N: usize>(periods_us: [u64; N]) -> [u32; N] {
        let pool = Pool::default();
        let shares = periods_us.map(|_| Share::of(&pool));
        let begun = Instant::now();
        let (mut due, mut got) = ([begun; N], [0; N]);
        while let Some(n) = (0..N).min_by_key(|n| due[*n]).filter(|n| due[*n] < begun + Duration::from_secs(2)) {
            got[n] += 64;
            let wanted = due[n] + Duration::from_micros(periods_us[n]);
            due[n] = shares[n].answered(64, due[n]).map_or(wanted, |allowed| allowed.max(wanted));
        }
        got
    }

    #[test]
    fn a_container_is_limited_only_while_others_ask() {
        let limit = 2 * ANSWERS_PER_SECOND..2 * ANSWERS_PER_SECOND + 2 * ANSWERS_AT_ONCE;
        assert_eq!(answers([320]), [400_000]);
        let [greedy, rare] = answers([320, 1_000_000]);
        assert!(greedy > 370_000 && rare == 128, "{greedy} and {rare}");
        let [greedy, steady] = answers([320, 20_000]);
        assert!(limit.contains(&greedy) && steady == 6400, "{greedy} and {steady}");
        let all = answers([320, 100, 640]);
        assert!(all.iter().all(|got| limit.contains(got)), "{all:?}");
    }

    #[test]
    fn a_container_above_its_rate_waits() {
        let begun = Instant::now();
        let mut pace = Pace::full(begun);
        assert_eq!(pace.spend(ANSWERS_AT_ONCE, begun), None);
        let until = pace.spend(ANSWERS_PER_SECOND, begun).unwrap();
        let waits = until - begun;
        assert!(waits > Duration::from_millis(990) && waits <= Duration::from_secs(1), "{waits:?}");
        assert_eq!(pace.spend(ANSWERS_AT_ONCE, until + Duration::from_secs(1)), None);
        assert!(pace.spend(ANSWERS_AT_ONCE, until + Duration::from_secs(1)).is_some());
    }
}
