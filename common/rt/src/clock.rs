//! The wall clock, as a [`Timestamp`].

use shoal_common::Timestamp;
use std::time::SystemTime;

pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
