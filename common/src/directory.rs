//! Paths of hosts that services mount: which hosts have them, and whether they hold data.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, str::FromStr};

use crate::Invalid;

/// What a path holds, as its host finds it or as the mount option `bind-data` says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum_macros::Display)]
#[strum(serialize_all = "lowercase")]
pub enum DataKind {
    /// Data that only this host has: a directory on its own disk. It ties a slot to the host.
    Local,
    /// Data that other hosts reach too, such as a directory on NFS.
    Shared,
    /// Nothing that a later task needs: a socket, a device, a single file, logs or a cache.
    None,
}

impl FromStr for DataKind {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s {
            "local" => Ok(Self::Local),
            "shared" => Ok(Self::Shared),
            "none" => Ok(Self::None),
            _ => Err(Invalid::new("bind-data", s, "local, shared or none")),
        }
    }
}

/// What a host has at one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostPath {
    pub exists: bool,
    /// If nothing exists at the path: the kind that a new directory there would have.
    pub kind: DataKind,
}

/// A host's report on the paths that services mount. A path without an entry has not been checked yet.
pub type HostPaths = BTreeMap<String, HostPath>;

/// Whether the path belongs to the operating system, so that a task expects no data of its own there.
pub fn is_of_system(path: &str) -> bool {
    /// Only these directories themselves. Users keep data below them.
    const THEMSELVES: [&str; 8] = ["", "etc", "run", "tmp", "var", "var/lib", "var/run", "var/tmp"];
    /// These directories, and everything below them.
    const TREES: [&str; 17] = [
        "bin",
        "boot",
        "dev",
        "lib",
        "lib64",
        "proc",
        "sbin",
        "sys",
        "usr/bin",
        "usr/lib",
        "usr/sbin",
        "usr/share",
        "var/cache",
        "var/log",
        "run/dbus",
        "run/systemd",
        "run/udev",
    ];
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let path = parts.strip_prefix(&["var", "run"]).map_or_else(|| parts.clone(), |rest| [&["run"], rest].concat());
    let is_in = |tree: &str| path.starts_with(&tree.split('/').collect::<Vec<_>>());
    !path.contains(&"..") && (THEMSELVES.contains(&path.join("/").as_str()) || TREES.into_iter().any(is_in))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_of_the_system_hold_no_data() {
        for path in ["/", "/etc/", "/var/run", "/var/run/dbus/x", "/var/log/nginx", "//dev/./shm", "/tmp"] {
            assert!(is_of_system(path), "{path}");
        }
        for path in ["/srv/db", "/run/db", "/etc/letsencrypt", "/var/lib/mysql", "/var/logs", "/dev/../srv", "/library"]
        {
            assert!(!is_of_system(path), "{path}");
        }
    }
}
