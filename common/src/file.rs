//! Secrets and configs: files that the managers keep for the containers of services.
//!
//! Both have a name and versions. The spec of a service names a version, so an update replaces exactly the tasks that use
//! the file, and a rollback brings back the old content.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

use crate::{Invalid, signal};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum FileKind {
    /// The managers send a secret's content only to the hosts that need it.
    Secret,
    Config,
    /// The login for a registry. It is named after the registry.
    Login,
}

impl FileKind {
    /// The size limit of the content, which is the same as in Docker.
    pub fn max_bytes(self) -> usize {
        match self {
            Self::Secret | Self::Login => 500 << 10,
            Self::Config => 1000 << 10,
        }
    }

    /// The path of the file in a container if the user gives none.
    pub fn default_target(self, name: &str) -> String {
        match self {
            Self::Secret | Self::Login => format!("{}{name}", Self::SECRETS),
            Self::Config => format!("/{name}"),
        }
    }

    /// The directory of secrets in a container.
    pub const SECRETS: &str = "/run/secrets/";
}

impl FromStr for FileKind {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "secret" => Ok(Self::Secret),
            "config" => Ok(Self::Config),
            "login" => Ok(Self::Login),
            _ => Err(Invalid::new("kind", s, "secret or config")),
        }
    }
}

/// The name of a secret or a config. It may contain dots, because stacks name some after files. The name of a login is
/// a registry with its port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FileName(String);

impl FileName {
    const MAX_BYTES: usize = 64;

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for FileName {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
        let fits = s.len() <= Self::MAX_BYTES
            && edge(s.chars().next())
            && edge(s.chars().last())
            && s.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':'));
        let expected = "1 to 64 of a-z, A-Z, 0-9, '-', '_', '.' and ':', beginning and ending with a letter or digit";
        if fits { Ok(Self(s.to_owned())) } else { Err(Invalid::new("name", s, expected)) }
    }
}

impl TryFrom<String> for FileName {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<FileName> for String {
    fn from(name: FileName) -> Self {
        name.0
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The content of a file. Its `Debug` form, which may get into a log, only has the size.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content(#[serde(with = "serde_bytes")] pub Vec<u8>);

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// A secret or a config in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileMount {
    pub kind: FileKind,
    pub name: FileName,
    /// The version of the file. In a request, 0 means the newest.
    pub version: u64,
    /// The absolute path in the container.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    #[serde(default, skip_serializing_if = "OnChange::is_restart")]
    pub on_change: OnChange,
}

/// What happens to running containers when a file gets a new version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnChange {
    /// New tasks replace the containers, as in every update.
    #[default]
    Restart,
    /// The file in each container gets the new content.
    Nothing,
    /// The file in each container gets the new content, and then the first process gets this signal.
    Signal(String),
}

impl OnChange {
    fn is_restart(&self) -> bool {
        *self == Self::Restart
    }
}

impl FromStr for OnChange {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "" | "restart" => Ok(Self::Restart),
            "none" => Ok(Self::Nothing),
            name if signal::number(name).is_some() => Ok(Self::Signal(name.to_owned())),
            _ => Err(Invalid::new("on-change", s, "restart, none, or a signal such as SIGHUP")),
        }
    }
}

impl fmt::Display for OnChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Restart => "restart",
            Self::Nothing => "none",
            Self::Signal(signal) => signal,
        })
    }
}

impl FileMount {
    /// As in Docker, a relative target is below the default directory for this kind of file. Without a target, the name
    /// is used.
    pub fn new(kind: FileKind, name: FileName, target: Option<&str>) -> Self {
        let target = match target.filter(|target| !target.is_empty()).unwrap_or(name.as_str()) {
            absolute if absolute.starts_with('/') => absolute.to_owned(),
            relative => kind.default_target(relative),
        };
        Self { kind, name, version: 0, target, uid: 0, gid: 0, mode: Self::DEFAULT_MODE, on_change: OnChange::Restart }
    }

    /// Whether a running container gets new versions.
    pub fn is_live(&self) -> bool {
        !self.on_change.is_restart()
    }

    /// The default mode lets every user in the container read the file, as in Docker.
    pub const DEFAULT_MODE: u32 = 0o444;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_be_that_of_a_file() {
        for good in ["a", "patroni.yml", "TLS_key-2", &"x".repeat(64)] {
            assert!(good.parse::<FileName>().is_ok(), "{good}");
        }
        for bad in ["", ".env", "a/b", "a b", "key-", &"x".repeat(65)] {
            assert!(bad.parse::<FileName>().is_err(), "{bad}");
        }
    }

    #[test]
    fn the_content_is_in_no_log() {
        assert_eq!(format!("{:?}", Content(b"hunter2".to_vec())), "7 bytes");
    }
}
