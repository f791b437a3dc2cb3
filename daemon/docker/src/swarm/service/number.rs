//! Reads the sizes and durations in Docker's spec of a service.

use shoal_common::Invalid;
use shoal_json::Object;
use std::time::Duration;

/// Docker's numbers are signed and have 64 bits. A duration must still fit after it is rounded up.
const MAX_NUMBER: u64 = 1 << 62;

pub(super) fn unsigned(sent: &Object, key: &str) -> Result<Option<u64>, Invalid> {
    match sent.optional(key)? {
        Some(number) if number > MAX_NUMBER => Err(sent.invalid(key, &format!("at most {MAX_NUMBER}"))),
        number => Ok(number),
    }
}

/// Docker sends nanoseconds, and Shoal stores milliseconds. This rounds up, because 0 often has a special meaning.
pub(super) fn duration(sent: &Object, key: &str) -> Result<Option<Duration>, Invalid> {
    Ok(unsigned(sent, key)?.map(|nanos| Duration::from_millis(nanos.div_ceil(1_000_000))))
}
