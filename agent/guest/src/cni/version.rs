//! The versions of the specification.

use std::{fmt, str::FromStr};

use serde_json::json;
use shoal_common::Invalid;

/// A version of the specification that Shoal speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    V0_1_0,
    V0_2_0,
    /// The first version with lists of links and addresses in the result.
    V0_3_0,
    V0_3_1,
    /// The first version with CHECK.
    V0_4_0,
    V1_0_0,
    /// The first version with GC and STATUS.
    V1_1_0,
}

impl Version {
    pub const ALL: [Version; 7] =
        [Self::V0_1_0, Self::V0_2_0, Self::V0_3_0, Self::V0_3_1, Self::V0_4_0, Self::V1_0_0, Self::V1_1_0];
    pub const LATEST: Version = Self::V1_1_0;

    pub fn as_str(self) -> &'static str {
        match self {
            Self::V0_1_0 => "0.1.0",
            Self::V0_2_0 => "0.2.0",
            Self::V0_3_0 => "0.3.0",
            Self::V0_3_1 => "0.3.1",
            Self::V0_4_0 => "0.4.0",
            Self::V1_0_0 => "1.0.0",
            Self::V1_1_0 => "1.1.0",
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Version {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let known = Self::ALL.into_iter().find(|version| version.as_str() == s);
        known.ok_or_else(|| Invalid::new("cniVersion", s, format!("one of {}", list())))
    }
}

/// The answer to VERSION.
pub fn versions(version: Version) -> String {
    json!({"cniVersion": version.as_str(), "supportedVersions": Version::ALL.map(Version::as_str)}).to_string()
}

/// The text for a person who starts the plugin in a shell. It belongs on standard error.
pub fn about() -> String {
    format!(
        "Shoal {} as a CNI plugin. Container runtimes start it, with CNI_COMMAND and other variables set.\n\
         CNI versions: {}",
        shoal_common::VERSION,
        list()
    )
}

fn list() -> String {
    Version::ALL.map(Version::as_str).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_reads_back_what_it_prints() {
        for version in Version::ALL {
            assert_eq!(version.to_string().parse(), Ok(version));
            assert!(version <= Version::LATEST);
        }
        for bad in ["", "1.0", "1.2.0", "v1.0.0"] {
            assert!(bad.parse::<Version>().unwrap_err().reason.ends_with("1.0.0, 1.1.0"), "{bad}");
        }
    }

    #[test]
    fn a_person_and_a_runtime_are_told_the_versions() {
        assert!(about().contains("0.1.0, 0.2.0"));
        let answer: serde_json::Value = serde_json::from_str(&versions(Version::V1_0_0)).unwrap();
        let all = ["0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
        assert_eq!(answer, json!({"cniVersion": "1.0.0", "supportedVersions": all}));
    }
}
