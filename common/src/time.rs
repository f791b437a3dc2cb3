//! Time as a value. Nothing in this crate reads a clock: the caller says what time it is.

use jiff::{civil::DateTime, fmt::temporal::Pieces, tz::Offset};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// In UTC. Unlike jiff's timestamps, its civil times reach the end of the year 9999, as RFC 3339 does.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Parses a date, or a date and a time as in RFC 3339, into the time since 1970. Without an offset, it is in UTC.
pub fn since_1970(s: &str) -> Option<Duration> {
    let pieces = Pieces::parse(s).ok()?;
    if pieces.time_zone_annotation().is_some() {
        return None;
    }
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let offset = pieces.to_numeric_offset().unwrap_or(Offset::UTC).duration_since(Offset::UTC);
    Duration::try_from(local.duration_since(EPOCH) - offset).ok()
}

/// Milliseconds since the Unix epoch, UTC.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// How long after `earlier` this is; zero if it is not after it.
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    /// Parses a time with [`since_1970`], and rounds it down.
    pub fn parse(text: &str) -> Option<Self> {
        since_1970(text).map(|since| Self(0) + since)
    }

    /// The date and the time in UTC. Times after the year 9999 become its end.
    pub fn utc(self) -> DateTime {
        EPOCH.saturating_add(Duration::from_millis(self.0))
    }

    /// Such as `2026-01-31T13:00:00Z`.
    pub fn rfc3339_seconds(self) -> String {
        format!("{:.0}Z", self.utc())
    }

    /// Such as `2026-01-31T13:00:00.123Z`.
    pub fn rfc3339_millis(self) -> String {
        format!("{:.3}Z", self.utc())
    }
}

impl std::ops::Sub<Duration> for Timestamp {
    type Output = Timestamp;
    fn sub(self, d: Duration) -> Timestamp {
        Timestamp(self.0.saturating_sub(u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
    }
}

impl std::ops::Add<Duration> for Timestamp {
    type Output = Timestamp;
    fn add(self, d: Duration) -> Timestamp {
        Timestamp(self.0.saturating_add(u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_in_utc_unless_it_has_an_offset() {
        for (text, ms) in [
            ("1970-01-02", 86_400_000),
            ("1970-01-01 00:01:00", 60_000),
            ("1970-01-01T00:00:01.5Z", 1_500),
            ("1970-01-01T02:00:00+01:00", 3_600_000),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000),
        ] {
            assert_eq!(since_1970(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for bad in ["", "noon", "1969-12-31", "2026-02-30", "2026-01-01T00:00:00[Europe/Paris]"] {
            assert_eq!(since_1970(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_time_is_written_with_a_fixed_number_of_digits() {
        assert_eq!(Timestamp(61_999).rfc3339_seconds(), "1970-01-01T00:01:01Z");
        assert_eq!(Timestamp(60_000).rfc3339_millis(), "1970-01-01T00:01:00.000Z");
        assert_eq!(Timestamp(u64::MAX).rfc3339_millis(), "9999-12-31T23:59:59.999Z");
    }
}
