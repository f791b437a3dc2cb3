//! Less common options of a container. Each of them has a default.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr};

use super::{LogPolicy, Resources};
use crate::Invalid;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tuning {
    /// Shoal's init runs as the first process. It forwards signals to the program, and reaps zombies.
    pub init: bool,
    pub ulimits: Vec<Ulimit>,
    /// The kernel parameters, by their dotted names.
    pub sysctls: BTreeMap<String, String>,
    pub devices: Vec<Device>,
    /// The size of `/dev/shm`. 0 means 64 MiB.
    pub shm_bytes: u64,
    /// Supplementary groups of the user: numbers, or names from the image's `/etc/group`.
    pub groups: Vec<String>,
    /// No program gets more rights than the one that started it, whatever its set-user-ID bit says.
    pub no_new_privileges: bool,
    /// The container runs without a seccomp filter.
    pub unconfined: bool,
    pub oom_score_adj: i32,
    pub log: LogPolicy,
    /// `unconfined`, or a profile that the host has loaded. `None`: Shoal's own, where the host has AppArmor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apparmor: Option<String>,
    /// The cores that the container may run on, as in cpuset(7): `0-3,8`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpuset: Option<String>,
    /// The container's CPU weight when the cores are busy. `None`: 1024.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_shares: Option<u32>,
    /// The limit of memory and swap together; `u64::MAX` means none. `None`: twice the limit of memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_swap_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "HostNamespaces::is_none")]
    pub host: HostNamespaces,
    /// Applies only to tasks: they have no link but loopback.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_no_network: bool,
}

/// The namespaces that a container shares with its host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostNamespaces {
    pub pid: bool,
    pub ipc: bool,
    /// Applies only to tasks. A standalone container uses [`crate::container::Networking`] instead.
    pub network: bool,
}

impl HostNamespaces {
    fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a value of `--pid` or `--ipc` selects the host's namespace.
    pub fn is_hosts(value: &str) -> Result<bool, Invalid> {
        match value {
            "host" => Ok(true),
            "" | "private" | "shareable" => Ok(false),
            _ => Err(Invalid::new(
                "namespace",
                value,
                "host or private; only 'run' and 'create' also take --ipc container:NAME",
            )),
        }
    }
}

impl Tuning {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Applies one of Docker's security options.
    pub fn secure(&mut self, option: &str) -> Result<(), Invalid> {
        let bad = |why: &str| Err(Invalid::because("security-opt", option, why));
        // Docker also accepts a colon as the separator.
        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges", "" | "true") => self.no_new_privileges = true,
            ("no-new-privileges", "false") => self.no_new_privileges = false,
            ("seccomp", "unconfined") => self.unconfined = true,
            ("seccomp", "builtin") => self.unconfined = false,
            ("seccomp", _) => return bad("custom profiles are not supported; expected unconfined or builtin"),
            ("apparmor", "") => return bad("expected unconfined, or the name of a profile"),
            // Shoal's own profile replaces Docker's default one.
            ("apparmor", "docker-default") => self.apparmor = None,
            ("apparmor", profile) => self.apparmor = Some(profile.to_owned()),
            // Shoal sets no SELinux labels, so there is nothing to disable.
            ("label", "disable") => {}
            ("label", _) => return bad("Shoal sets no SELinux labels: leave it out"),
            _ => return bad("expected no-new-privileges, seccomp=unconfined or apparmor=PROFILE"),
        }
        Ok(())
    }

    pub fn check_swap(&self, resources: &Resources) -> Result<(), Invalid> {
        let memory = resources.limits.memory_bytes;
        match self.memory_swap_bytes {
            Some(both) if both != u64::MAX && (memory == 0 || both < memory) => {
                Err(Invalid::new("memory-swap", both, "-1, or at least the memory limit, which must be set too"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks what a user has requested.
    pub(super) fn check(&self) -> Result<(), Invalid> {
        if let Some(limit) = self.ulimits.iter().find(|limit| limit.soft > limit.hard) {
            return Err(Invalid::new("ulimit", limit, "a soft limit that is not above the hard limit"));
        }
        if let Some(name) = self.sysctls.keys().find(|name| !is_own_sysctl(name)) {
            let expected = "a namespaced setting: net.…, fs.mqueue.…, kernel.shm…, kernel.msg… or \
                            kernel.sem";
            return Err(Invalid::new("sysctl", name, expected));
        }
        for device in &self.devices {
            if !device.target.starts_with("/dev/") || device.target.split('/').any(|part| part == "..") {
                return Err(Invalid::new("device", device, "a path below /dev in the container"));
            }
        }
        let is_no_name = |name: &&String| !(1..=255).contains(&name.len()) || name.contains(char::is_control);
        if let Some(name) = self.apparmor.as_ref().filter(is_no_name) {
            return Err(Invalid::new("apparmor", name, "unconfined, or the name of a profile: 1 to 255 bytes"));
        }
        if let Some(cores) = self.cpuset.as_ref().filter(|cores| !is_cpuset(cores)) {
            return Err(Invalid::new("cpuset-cpus", cores, "numbers of cores, such as 0-3 or 0,2"));
        }
        if let Some(shares) = self.cpu_shares.filter(|shares| !(2..=262_144).contains(shares)) {
            return Err(Invalid::new("cpu-shares", shares, "a weight from 2 to 262144"));
        }
        if let Some(name) = self.sysctls.keys().find(|name| self.host.ipc && !name.starts_with("net.")) {
            return Err(Invalid::because(
                "sysctl",
                name,
                "the container uses the host's IPC namespace, and cannot change its settings",
            ));
        }
        if !(-1000..=1000).contains(&self.oom_score_adj) {
            return Err(Invalid::new("oom-score-adj", self.oom_score_adj, "a number from -1000 to 1000"));
        }
        Ok(())
    }

    /// The first sysctl that belongs to the network namespace, if any.
    pub fn network_sysctl(&self) -> Option<&str> {
        self.sysctls.keys().map(String::as_str).find(|name| name.starts_with("net."))
    }
}

fn is_cpuset(text: &str) -> bool {
    text.split(',').all(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let is_in_order = matches!((first.parse::<u16>(), last.parse::<u16>()), (Ok(first), Ok(last)) if first <= last);
        is_in_order && !range.contains('+')
    })
}

/// Whether a sysctl belongs to a namespace that the container has for itself. Any other sysctl would change the host.
fn is_own_sysctl(name: &str) -> bool {
    let of_ipc = [
        "kernel.msgmax",
        "kernel.msgmnb",
        "kernel.msgmni",
        "kernel.sem",
        "kernel.shmall",
        "kernel.shmmax",
        "kernel.shmmni",
        "kernel.shm_rmid_forced",
    ];
    let is_plain = name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'));
    is_plain
        && !name.contains("..")
        && (of_ipc.contains(&name) || name.starts_with("net.") || name.starts_with("fs.mqueue."))
}

/// A resource limit of each process, see getrlimit(2).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ulimit {
    /// One of [`Ulimit::NAMES`].
    pub name: String,
    pub soft: u64,
    pub hard: u64,
}

impl Ulimit {
    pub const NAMES: &[&str] = &[
        "core",
        "cpu",
        "data",
        "fsize",
        "locks",
        "memlock",
        "msgqueue",
        "nice",
        "nofile",
        "nproc",
        "rss",
        "rtprio",
        "rttime",
        "sigpending",
        "stack",
    ];
    pub const UNLIMITED: u64 = u64::MAX;
}

impl FromStr for Ulimit {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let bad = || {
            let names = Self::NAMES.join(", ");
            Invalid::new("ulimit", s, format!("NAME=SOFT[:HARD], with -1 for no limit, and NAME one of {names}"))
        };
        let number = |text: &str| if text == "-1" { Ok(Self::UNLIMITED) } else { text.parse().map_err(|_| bad()) };
        let (name, limits) = s.split_once('=').filter(|(name, _)| Self::NAMES.contains(name)).ok_or_else(bad)?;
        let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
        Ok(Self { name: name.to_owned(), soft: number(soft)?, hard: number(hard)? })
    }
}

impl fmt::Display for Ulimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |n: u64| if n == Self::UNLIMITED { "-1".to_owned() } else { n.to_string() };
        f.pad(&format!("{}={}:{}", self.name, number(self.soft), number(self.hard)))
    }
}

/// A device of the host, or a directory of devices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Device {
    pub source: String,
    pub target: String,
    /// Some of `r`, `w` and `m`: read, write, and create a node for it.
    pub access: String,
}

impl FromStr for Device {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        let is_access = |text: &str| {
            let once = |c: char| text.matches(c).count() <= 1;
            !text.is_empty() && text.chars().all(|c| "rwm".contains(c) && once(c))
        };
        let parts: Vec<&str> = s.split(':').collect();
        let (source, target, access) = match parts.as_slice() {
            [source] => (*source, *source, "rwm"),
            [source, access] if is_access(access) => (*source, *source, *access),
            [source, target] => (*source, *target, "rwm"),
            [source, target, access] if is_access(access) => (*source, *target, *access),
            _ => ("", "", ""),
        };
        if !source.starts_with('/') || !target.starts_with('/') || s.contains('\0') {
            return Err(Invalid::new("device", s, "SOURCE[:TARGET][:rwm], such as /dev/fuse or /dev/sda:/dev/disk:r"));
        }
        Ok(Self { source: source.to_owned(), target: target.to_owned(), access: access.to_owned() })
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}:{}:{}", self.source, self.target, self.access))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_and_devices_read_back_what_they_print() {
        for (text, printed) in [("nofile=1024", "nofile=1024:1024"), ("core=0:-1", "core=0:-1")] {
            assert_eq!(text.parse::<Ulimit>().unwrap().to_string(), printed);
            assert_eq!(printed.parse::<Ulimit>().unwrap().to_string(), printed);
        }
        for text in ["nofile", "files=1", "nofile=x", "nofile=1:2:3"] {
            assert!(text.parse::<Ulimit>().is_err(), "{text}");
        }
        for (text, printed) in [
            ("/dev/fuse", "/dev/fuse:/dev/fuse:rwm"),
            ("/dev/sda:r", "/dev/sda:/dev/sda:r"),
            ("/dev/sda:/dev/disk", "/dev/sda:/dev/disk:rwm"),
            ("/dev/sda:/dev/disk:rw", "/dev/sda:/dev/disk:rw"),
        ] {
            assert_eq!(text.parse::<Device>().unwrap().to_string(), printed);
            assert_eq!(printed.parse::<Device>().unwrap().to_string(), printed);
        }
        for text in ["", "fuse", "/dev/a:/dev/b:x", "/dev/a:/dev/b:rr", "a:b:c:d"] {
            assert!(text.parse::<Device>().is_err(), "{text}");
        }
    }

    #[test]
    fn logs_are_kept_as_docker_says() {
        let of = |driver: &str, options: &str| {
            let options =
                options.split(',').filter_map(|o| o.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned()));
            LogPolicy::of_options(driver, &options.collect())
        };
        let policy = of("json-file", "max-size=10m,max-file=5").unwrap();
        assert_eq!(policy, LogPolicy { file_bytes: 10 << 20, files: 5, ..LogPolicy::default() });
        let (driver, options) = policy.options();
        assert_eq!(LogPolicy::of_options(driver, &options), Ok(policy));
        assert!(of("none", "").unwrap().none);
        for (driver, options) in
            [("gelf", ""), ("none", "max-size=1m"), ("", "max-size=1k"), ("", "max-file=0"), ("", "tag=x")]
        {
            assert!(of(driver, options).is_err(), "{driver} {options}");
        }
    }

    #[test]
    fn only_settings_of_the_container_itself_can_be_changed() {
        for (name, own) in [
            ("net.core.somaxconn", true),
            ("kernel.shmmax", true),
            ("fs.mqueue.msg_max", true),
            ("kernel.panic", false),
            ("vm.overcommit_memory", false),
            ("net../../kernel.panic", false),
        ] {
            let tuning = Tuning { sysctls: [(name.to_owned(), "1".to_owned())].into(), ..Tuning::default() };
            assert_eq!(tuning.check().is_ok(), own, "{name}");
        }
    }
}
