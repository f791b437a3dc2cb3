//! Sizes, durations and other values as users write them. Flags, stack files and settings all read them here. An error says
//! what was expected.

use ipnet::IpNet;
use std::{net::IpAddr, time::Duration};

pub fn ip(s: &str) -> Result<IpAddr, String> {
    s.parse().map_err(|_| "expected an IP address such as 10.0.1.3 or fd00::3".to_owned())
}

pub fn subnet(s: &str) -> Result<IpNet, String> {
    s.parse().map_err(|_| "expected a subnet such as 10.0.1.0/24 or fd00::/64".to_owned())
}

/// Parses `10s`, `1m30s`, `1.5h`, `2days`, or a bare 0.
pub fn duration(s: &str) -> Result<Duration, String> {
    let sum = || {
        let (mut rest, mut nanos) = (if s == "0" { "0s" } else { s }, 0_u128);
        loop {
            let (number, after) = rest.split_at(rest.find(char::is_alphabetic)?);
            let (name, after) = after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
            nanos = nanos.checked_add(scaled(number.trim(), unit(name)?.as_nanos())?)?;
            rest = after.trim_start();
            if rest.is_empty() {
                return Some(Duration::new(u64::try_from(nanos / BILLION).ok()?, u32::try_from(nanos % BILLION).ok()?));
            }
        }
    };
    sum().ok_or_else(|| "expected a duration such as 500ms, 10s or 1m30s".to_owned())
}

/// The length of a unit of time. A month has 30.44 days, and a year 365.25.
pub(crate) fn unit(name: &str) -> Option<Duration> {
    Some(match name {
        "ns" | "nsec" | "nanos" => Duration::from_nanos(1),
        "us" | "µs" | "usec" => Duration::from_micros(1),
        "ms" | "msec" | "millis" => Duration::from_millis(1),
        "s" | "sec" | "secs" | "second" | "seconds" => Duration::from_secs(1),
        "m" | "min" | "mins" | "minute" | "minutes" => Duration::from_mins(1),
        "h" | "hr" | "hrs" | "hour" | "hours" => Duration::from_hours(1),
        "d" | "day" | "days" => Duration::from_hours(24),
        "w" | "wk" | "wks" | "week" | "weeks" => Duration::from_hours(7 * 24),
        "M" | "month" | "months" => Duration::from_secs(2_630_016),
        "y" | "yr" | "yrs" | "year" | "years" => Duration::from_secs(31_557_600),
        _ => return None,
    })
}

/// Parses `512m`, `1g`, `1.5GiB`: powers of 1024, as in Docker.
pub fn bytes(s: &str) -> Result<u64, String> {
    let expected = || "expected a number of bytes such as 512m or 1g".to_owned();
    let (number, unit) = s.split_at(s.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(s.len()));
    let shift = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        "t" | "tb" | "tib" => 40,
        _ => return Err(expected()),
    };
    scaled(number, 1 << shift).and_then(|bytes| bytes.try_into().ok()).ok_or_else(expected)
}

/// Parses a limit in bytes. -1 means none, and gives `u64::MAX`.
pub fn byte_limit(s: &str) -> Result<u64, String> {
    if s == "-1" { Ok(u64::MAX) } else { bytes(s).map_err(|expected| expected + ", or -1 for no limit") }
}

pub(crate) const PIDS_UNLIMITED: u64 = u64::MAX;

/// Parses a limit of processes. As in Docker, 0 and -1 mean no limit.
pub fn pids(s: &str) -> Result<u64, String> {
    match s {
        "0" | "-1" => Ok(PIDS_UNLIMITED),
        _ => s.parse().map_err(|_| "expected a number of processes such as 200, or -1 for no limit".to_owned()),
    }
}

/// Parses a number of cores, such as `0.5`, into billionths of a core.
pub fn cpus(s: &str) -> Result<u64, String> {
    let billionths = scaled(s, BILLION).and_then(|billionths| billionths.try_into().ok());
    billionths.ok_or_else(|| "expected a number of cores such as 0.5 or 2".to_owned())
}

const BILLION: u128 = 1_000_000_000;

/// Multiplies a decimal number by `unit` in integer arithmetic, and rounds down.
fn scaled(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    Some(digits.checked_mul(unit)? / 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_exactly() {
        for (text, want) in [("512m", 512 << 20), ("1g", 1 << 30), ("1.5GiB", 3 << 29), ("100", 100), ("64kb", 65536)] {
            assert_eq!(bytes(text), Ok(want), "{text}");
        }
        for (text, want) in [("0.5", 500_000_000), (".5", 500_000_000), ("2", 2_000_000_000), ("0.000000001", 1)] {
            assert_eq!(cpus(text), Ok(want), "{text}");
        }
        for bad in ["", "m", "1x", "-1", "1..2", ".", "99999999999999999999g"] {
            assert!(bytes(bad).is_err() && cpus(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_duration_is_the_sum_of_its_parts_and_does_not_overflow() {
        assert_eq!(duration("1h 1.5m 500ms"), Ok(Duration::from_millis(3_690_500)));
        for bad in ["", "5", "1m30", "1s0", "s", "-1s", "18446744073709551615s1000ms"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
