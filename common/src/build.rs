//! What tells two programs of one version apart.

use crate::VERSION;

/// What begins the build in the version of a node's description. Managers of all releases store that text as it is.
const MARK: &str = "+build.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Build {
    /// A digest of the sources.
    pub digest: &'static str,
    /// With `-dirty` if files had changed since. Empty for a build outside of a Git repository.
    pub commit: &'static str,
    /// The time of the commit in seconds since 1970, or that of the build if the sources are no commit's.
    pub time: &'static str,
}

impl Build {
    /// The text that [`NodeVersion::parse`] reads.
    pub fn node_version(self) -> String {
        format!("{VERSION}{MARK}{}.{}", self.time, self.digest)
    }
}

/// The version in a node's description. Releases before 0.3 name no build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeVersion<'a> {
    pub number: &'a str,
    pub time: u64,
    pub digest: &'a str,
}

impl<'a> NodeVersion<'a> {
    pub fn parse(text: &'a str) -> Self {
        let (number, build) = text.split_once(MARK).unwrap_or((text, ""));
        let (time, digest) = build.split_once('.').unwrap_or_default();
        Self { number, time: time.parse().unwrap_or(0), digest }
    }
}
