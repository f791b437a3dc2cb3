//! The versions of Docker's API.

use std::{fmt, str::FromStr};

/// A version of the API: `1.44`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(pub(super) u16, pub(super) u16);

impl Version {
    /// The newest version served. Docker's own clients need 1.40 or later, and adapt to the version that the server names.
    pub(super) const NEWEST: Self = Self(1, 44);
    /// Older releases of Traefik always speak this version.
    pub(super) const OLDEST: Self = Self(1, 24);
    /// From this version on, the type of a log's body says whether its streams are multiplexed.
    pub(super) const NAMES_STREAMS: Self = Self(1, 42);
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

impl FromStr for Version {
    type Err = ();

    fn from_str(s: &str) -> Result<Self, ()> {
        let (major, minor) = s.split_once('.').ok_or(())?;
        Ok(Self(major.parse().map_err(|_| ())?, minor.parse().map_err(|_| ())?))
    }
}
