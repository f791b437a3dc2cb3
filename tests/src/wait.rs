//! Waits for a condition.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;

/// The pause between two attempts starts short, because most conditions hold soon. It then grows by half each time,
/// because an attempt usually starts programs, which take the processors from the cluster under test.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Calls `attempt` until it succeeds, and returns its result. Returns the error of the first attempt that begins after the
/// timeout: a slow attempt reports what it saw at its beginning.
pub fn eventually<T>(
    what: &str,
    timeout: Duration,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let (begin, mut pause) = (Instant::now(), FIRST_PAUSE);
    loop {
        let is_last = begin.elapsed() >= timeout;
        match attempt() {
            Ok(found) => return Ok(found),
            Err(e) if is_last => {
                return Err(e).with_context(|| format!("timed out after {timeout:?} waiting for: {what}"));
            }
            Err(_) => thread::sleep(pause),
        }
        pause = MAX_PAUSE.min(pause * 3 / 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_that_becomes_true_is_waited_for() {
        let mut attempts = 0;
        let found = eventually("three", Duration::from_secs(10), || {
            attempts += 1;
            anyhow::ensure!(attempts >= 3, "{attempts}");
            Ok(attempts)
        });
        assert_eq!(found.unwrap(), 3);
    }

    #[test]
    fn an_attempt_that_outlasts_the_timeout_is_not_the_last() {
        let (timeout, mut attempts) = (Duration::from_secs(1), 0);
        let found = eventually("two", timeout, || {
            attempts += 1;
            if attempts == 1 {
                thread::sleep(timeout);
                anyhow::bail!("not yet");
            }
            Ok(attempts)
        });
        assert_eq!(found.unwrap(), 2);
    }

    #[test]
    fn a_condition_that_stays_false_fails_with_its_last_error() {
        let error =
            eventually::<()>("the impossible is true", Duration::ZERO, || anyhow::bail!("it is not")).unwrap_err();
        assert_eq!(format!("{error:#}"), "timed out after 0ns waiting for: the impossible is true: it is not");
    }
}
