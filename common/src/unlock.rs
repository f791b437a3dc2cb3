//! The key that opens locked managers after they have started.

use data_encoding::BASE32_NOPAD;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

use crate::Invalid;

/// The key that unlocks managers. Users keep it, and it is never on a manager's disk in the clear. `Debug` hides it,
/// because that output may be logged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnlockKey(pub [u8; 32]);

impl UnlockKey {
    const PREFIX: &str = "SHOAL-UNLOCK-1-";
}

impl fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnlockKey")
    }
}

impl fmt::Display for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, BASE32_NOPAD.encode(&self.0).to_ascii_lowercase())
    }
}

impl FromStr for UnlockKey {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let digits = s.trim().strip_prefix(Self::PREFIX).map(str::to_ascii_uppercase);
        let bytes = digits.and_then(|digits| BASE32_NOPAD.decode(digits.as_bytes()).ok()?.try_into().ok());
        // The error does not quote the key: it may be almost right, and many people read logs.
        bytes.map(Self).ok_or_else(|| {
            Invalid::new("unlock key", "(not shown)", "SHOAL-UNLOCK-1-… as printed by 'shoal unlock-key'")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_reads_back_what_it_prints_and_is_in_no_log() {
        let key = UnlockKey([7; 32]);
        assert_eq!(key.to_string().parse(), Ok(key.clone()));
        assert_eq!(format!("{key:?}"), "UnlockKey");
        for bad in ["", "SHOAL-UNLOCK-1-", "SHOAL-1-abc-def", &key.to_string()[..40]] {
            assert!(bad.parse::<UnlockKey>().is_err(), "{bad}");
        }
    }
}
