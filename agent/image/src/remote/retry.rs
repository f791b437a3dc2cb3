//! Decides when a request is retried.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};
use tokio::time::{Instant, sleep_until};

use super::failure::{Failure, Kind};

/// The limit of attempts in a row that bring no data. If a fifth of all requests fail, one in 15,000 fails six times.
const ATTEMPTS: u32 = 6;
/// The limit of attempts at a server that has never answered. Its name is probably wrong, so the pull should fail soon.
const ATTEMPTS_UNREACHABLE: u32 = 2;
/// The pause doubles with each failure, so that all pauses together take about six seconds.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// No attempt begins later than this after the first failure. This bounds a series of attempts that each time out.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// The longest `Retry-After` that a pull waits for. With a longer one it fails, so that the user sees the reason.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest `Retry-After` that is obeyed. One wrong header must not lock a host out for days.
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// Whether to try again after `failures` in a row, the first of them `elapsed` ago.
pub(super) fn is_worth_repeating(kind: Kind, has_answered: bool, failures: u32, elapsed: Duration) -> bool {
    let attempts = match kind {
        Kind::Permanent | Kind::Postponed => 1,
        Kind::Unreachable if !has_answered => ATTEMPTS_UNREACHABLE,
        Kind::Unreachable | Kind::Transient => ATTEMPTS,
    };
    failures < attempts && elapsed < GIVE_UP_AFTER
}

/// The pause after `failures` in a row. `chance`, from 0 to 1, adds jitter, so that hosts do not all retry at once.
pub(super) fn pause(failures: u32, chance: f64) -> Duration {
    (FIRST_PAUSE * 2_u32.pow(failures.clamp(1, ATTEMPTS) - 1)).mul_f64(0.75 + chance / 4.0)
}

/// The value of a `Retry-After` header: seconds, or a date (RFC 9110 §10.2.3).
pub(super) fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let date = || httpdate::parse_http_date(value).ok()?.duration_since(now).ok();
    value.trim().parse().ok().map(Duration::from_secs).or_else(date).map(|asked| asked.min(BACKOFF_MAX))
}

/// The pauses that registries have asked for. They apply to all pulls of this host.
#[derive(Debug, Default)]
pub(crate) struct Backoffs(Mutex<BTreeMap<Account, (Instant, Failure)>>);

/// A registry and a user name. Registries count by user, so a new login ends the pause.
pub(super) type Account = (String, Option<String>);

impl Backoffs {
    pub(super) fn back_off(&self, account: Account, pause: Duration, why: &Failure) {
        let (mut backoffs, now) = (self.0.lock(), Instant::now());
        backoffs.retain(|_, (until, _)| *until > now);
        if backoffs.get(&account).is_none_or(|(until, _)| *until < now + pause) {
            backoffs.insert(account, (now + pause, why.clone()));
        }
    }

    pub(super) fn is_backing_off(&self, account: &Account) -> bool {
        self.0.lock().get(account).is_some_and(|(until, _)| *until > Instant::now())
    }

    /// Waits until the registry may be asked again. Fails with its last refusal if the wait would be too long.
    pub(super) async fn wait(&self, account: &Account) -> Result<(), Failure> {
        let Some((until, why)) = self.0.lock().get(account).cloned() else { return Ok(()) };
        let left = until.saturating_duration_since(Instant::now());
        if left > WAIT_MAX {
            return Err(Failure::new(
                Kind::Postponed,
                format!("{why}; it is not asked again for {} s", left.as_secs()),
            ));
        }
        sleep_until(until).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_that_may_pass_are_repeated_and_not_for_ever() {
        let attempts = |kind, has_answered, each: u64| {
            (1..).find(|n| !is_worth_repeating(kind, has_answered, *n, Duration::from_secs(each) * (n - 1))).unwrap()
        };
        assert_eq!(attempts(Kind::Permanent, true, 0), 1);
        assert_eq!(attempts(Kind::Transient, false, 0), 6);
        assert_eq!(attempts(Kind::Transient, true, 60), 2, "each attempt runs into a timeout");
        assert_eq!(attempts(Kind::Unreachable, false, 0), 2);
        assert_eq!(attempts(Kind::Unreachable, true, 0), 6, "the registry is being restarted");
        assert_eq!([pause(1, 0.0), pause(1, 1.0), pause(5, 1.0)], [150, 200, 3200].map(Duration::from_millis));
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Fri, 31 Dec 1999 23:59:00 GMT").unwrap();
        for (value, seconds) in [
            ("7", Some(7)),
            ("Fri, 31 Dec 1999 23:59:59 GMT", Some(59)),
            ("Fri, 31 Dec 1999 23:00:00 GMT", None),
            ("18446744073709551615", Some(600)),
            ("-1", None),
        ] {
            assert_eq!(retry_after(value, now), seconds.map(Duration::from_secs), "{value}");
        }
    }
}
