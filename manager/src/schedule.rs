//! When jobs with a schedule run. Schedules are cron expressions in UTC, so that neither time zones nor daylight saving
//! time matter.
//!
//! Only this module reads cron expressions. The log has the times at which jobs ran.

use croner::{
    Cron,
    parser::{CronParser, Seconds},
};
use jiff::tz::Offset;
use shoal_common::{Invalid, Timestamp, service::ServiceSpec};
use shoal_state::Service;
use std::time::Duration;

/// How far the clock of the last leader may have been ahead without counting as wrong.
const CLOCKS_DIFFER: Duration = Duration::from_secs(60);
/// How long after its time the leader notices that a run is due.
const DETECTION_TIMEOUT_MS: u64 = 3_000;

/// Refuses a schedule that is not a valid cron expression, or that is never due.
pub(crate) fn check(spec: &ServiceSpec) -> Result<(), Invalid> {
    let Some(schedule) = spec.job.as_ref().and_then(|job| job.schedule.as_ref()) else { return Ok(()) };
    let refused = |why: String| {
        Invalid::new("schedule", schedule, format!("a cron expression such as '0 3 * * *' (daily at 3:00 UTC): {why}"))
    };
    let cron = parsed(schedule).map_err(refused)?;
    after(&cron, Timestamp(0)).map(drop).ok_or_else(|| refused("it never comes".to_owned()))
}

/// When the job is due, or was due and has not run since. `None` if it has no schedule.
pub(crate) fn due(service: &Service, now: Timestamp) -> Option<Timestamp> {
    let schedule = of(&service.spec)?;
    // Runs that would have been due before the job got this schedule are skipped.
    let changed =
        service.earlier.iter().find(|earlier| of(&earlier.spec) != Some(schedule)).map(|earlier| earlier.until);
    let last = service.last_run.map_or(service.created, |run| run.due);
    after(&parsed(schedule).ok()?, counted_from([Some(last), changed].into_iter().flatten(), now))
}

fn of(spec: &ServiceSpec) -> Option<&String> {
    spec.job.as_ref()?.schedule.as_ref()
}

/// The latest of these times. Times in the future are ignored: they come from a wrong clock, and would stop the job
/// until then.
fn counted_from(times: impl Iterator<Item = Timestamp>, now: Timestamp) -> Timestamp {
    let just_now = Timestamp(now.0.saturating_sub(DETECTION_TIMEOUT_MS));
    times.map(|time| if time <= now + CLOCKS_DIFFER { time } else { just_now }).max().unwrap_or(just_now)
}

fn parsed(schedule: &str) -> Result<Cron, String> {
    let parser = CronParser::builder().seconds(Seconds::Optional).build();
    parser.parse(schedule).map_err(|why| why.to_string())
}

fn after(cron: &Cron, time: Timestamp) -> Option<Timestamp> {
    let next = cron.find_next_occurrence(&time.utc(), false).ok()?;
    u64::try_from(Offset::UTC.to_timestamp(next).ok()?.as_millisecond()).ok().map(Timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_a_wrong_clock_has_dated_tomorrow_stops_no_job() {
        let (now, day) = (Timestamp(1_800_000_000_000), Duration::from_secs(86_400));
        let from = |times: &[Timestamp]| counted_from(times.iter().copied(), now);
        assert_eq!(from(&[Timestamp(5), Timestamp(7)]), Timestamp(7));
        assert_eq!(from(&[now + CLOCKS_DIFFER]), now + CLOCKS_DIFFER, "no run is repeated");
        assert_eq!(from(&[Timestamp(5), now + day]), Timestamp(now.0 - DETECTION_TIMEOUT_MS));
    }

    #[test]
    fn a_schedule_is_read_as_by_cron_and_in_utc() {
        let next = |schedule: &str, time: &str| {
            after(&parsed(schedule).unwrap(), Timestamp::parse(time).unwrap()).unwrap().rfc3339_seconds()
        };
        let thursday = "2026-12-24T08:30:00Z";
        for (schedule, at) in [
            ("0 3 * * *", "2026-12-25T03:00:00Z"),
            ("*/15 8-9 * * MON-FRI", "2026-12-24T08:45:00Z"),
            ("@weekly", "2026-12-27T00:00:00Z"),
            ("*/10 * * * * *", "2026-12-24T08:30:10Z"),
            ("0 0 29 2 *", "2028-02-29T00:00:00Z"),
        ] {
            assert_eq!(next(schedule, thursday), at, "{schedule}");
        }
        for bad in ["", "daily", "61 * * * *", "* * *"] {
            assert!(parsed(bad).is_err(), "{bad}");
        }
        assert_eq!(after(&parsed("0 0 30 2 *").unwrap(), Timestamp(0)), None);
    }
}
