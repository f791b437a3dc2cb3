//! Values as Docker writes them.

use shoal_proto::convert::enumerated;
use std::{collections::BTreeMap, fmt::Display, time::Duration};

/// An enum's name in lower case.
pub fn word<P, C>(n: i32) -> String
where
    P: TryFrom<i32>,
    C: TryFrom<P, Error = shoal_common::Invalid> + Display,
{
    enumerated::<P, C>("", n).map_or_else(|_| "unknown to this version".to_owned(), |v| v.to_string().to_lowercase())
}

pub fn time(epoch_ms: u64) -> String {
    if epoch_ms == 0 { String::new() } else { rfc3339(epoch_ms) }
}

/// An id with its prefix, or an empty text for 0.
pub fn some_id(prefix: &str, n: u64) -> String {
    if n == 0 { String::new() } else { format!("{prefix}-{n}") }
}

/// The host of HOST:PORT, without brackets.
pub fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']))
}

/// Converts milliseconds to nanoseconds, Docker's unit for durations.
pub fn nanos(ms: u64) -> u64 {
    ms.saturating_mul(1_000_000)
}

/// The image of a row, without its digest.
pub fn without_digest(reference: &str) -> String {
    reference.split('@').next().unwrap_or_default().to_owned()
}

/// The labels of a row: `a=1,b=2`.
pub fn listed(labels: &BTreeMap<String, String>) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Capitalizes a word, as Docker's tables do.
pub fn capital(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|c| c.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

/// Formats a past time as `5 minutes ago`.
pub fn ago(epoch_ms: u64, now_ms: u64) -> String {
    let passed = Duration::from_millis(now_ms.saturating_sub(epoch_ms));
    format!("{} ago", approximately(passed))
}

/// Formats a port as `*:8080->80/tcp`, or as `127.0.0.1:8080->80/tcp` if it is bound to one address.
pub fn published(host_ip: &str, port: u32, target: u32, protocol: &str) -> String {
    match host_ip {
        "" => format!("*:{port}->{target}/{protocol}"),
        ip if ip.contains(':') => format!("[{ip}]:{port}->{target}/{protocol}"),
        ip => format!("{ip}:{port}->{target}/{protocol}"),
    }
}

/// Docker's value for a time that does not exist.
pub const NEVER: &str = "0001-01-01T00:00:00Z";

/// Formats a duration as Docker rounds it: `5 minutes`.
pub fn approximately(d: Duration) -> String {
    let s = d.as_secs();
    let many = |n: u64, unit: &str| if n == 1 { format!("1 {unit}") } else { format!("{n} {unit}s") };
    match s {
        0 => "less than a second".to_owned(),
        1..=59 => many(s, "second"),
        60..=3_599 => many(s / 60, "minute"),
        3_600..=172_799 => many(s / 3_600, "hour"),
        172_800..=1_209_599 => many(s / 86_400, "day"),
        _ => many(s / 604_800, "week"),
    }
}

/// Formats a size in powers of 1000, as `docker image ls` does: `1.5MB`.
pub fn size(bytes: u64) -> String {
    let mut unit = 1;
    for name in ["B", "kB", "MB", "GB", "TB"] {
        if bytes < unit * 1000 || name == "TB" {
            let tenths = u128::from(bytes) * 10 / u128::from(unit);
            return match (unit, tenths % 10) {
                (1, _) | (_, 0) => format!("{}{name}", tenths / 10),
                (_, tenth) => format!("{}.{tenth}{name}", tenths / 10),
            };
        }
        unit *= 1000;
    }
    format!("{bytes}B")
}

/// Formats a time as `2026-01-31T13:00:00.123Z`.
pub fn rfc3339(epoch_ms: u64) -> String {
    shoal_common::Timestamp(epoch_ms).rfc3339_millis()
}

/// A time before a log line. Docker always writes nine digits, and clients cut the line at a fixed length.
pub fn rfc3339_nanos(epoch_ms: u64) -> String {
    rfc3339(epoch_ms).replace('Z', "000000Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_sizes_are_shown_as_docker_shows_them() {
        assert_eq!(approximately(Duration::from_secs(61)), "1 minute");
        assert_eq!(approximately(Duration::from_secs(86_400)), "24 hours");
        assert_eq!(size(999), "999B");
        assert_eq!(size(4_290_000), "4.2MB");
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
    }
}
