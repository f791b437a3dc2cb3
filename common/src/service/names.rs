//! Names that the kernel gives to capabilities, and the check of the names in a container's spec.

use std::collections::BTreeSet;

use super::{ContainerSpec, Mount};
use crate::{Invalid, signal};

/// capabilities(7), in the order of their numbers.
pub const CAPABILITIES: &[&str] = &[
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_DAC_READ_SEARCH",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETPCAP",
    "CAP_LINUX_IMMUTABLE",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_BROADCAST",
    "CAP_NET_ADMIN",
    "CAP_NET_RAW",
    "CAP_IPC_LOCK",
    "CAP_IPC_OWNER",
    "CAP_SYS_MODULE",
    "CAP_SYS_RAWIO",
    "CAP_SYS_CHROOT",
    "CAP_SYS_PTRACE",
    "CAP_SYS_PACCT",
    "CAP_SYS_ADMIN",
    "CAP_SYS_BOOT",
    "CAP_SYS_NICE",
    "CAP_SYS_RESOURCE",
    "CAP_SYS_TIME",
    "CAP_SYS_TTY_CONFIG",
    "CAP_MKNOD",
    "CAP_LEASE",
    "CAP_AUDIT_WRITE",
    "CAP_AUDIT_CONTROL",
    "CAP_SETFCAP",
    "CAP_MAC_OVERRIDE",
    "CAP_MAC_ADMIN",
    "CAP_SYSLOG",
    "CAP_WAKE_ALARM",
    "CAP_BLOCK_SUSPEND",
    "CAP_AUDIT_READ",
    "CAP_PERFMON",
    "CAP_BPF",
    "CAP_CHECKPOINT_RESTORE",
];

impl ContainerSpec {
    /// Checks what a user has requested: the names of capabilities and of the stop signal, the options of mounts, and the
    /// tuning.
    pub fn check_names(&self) -> Result<(), Invalid> {
        self.mounts.iter().try_for_each(Mount::check)?;
        let targets = self.mounts.iter().map(|mount| &mount.target).chain(self.files.iter().map(|file| &file.target));
        let mut taken = BTreeSet::new();
        if let Some(twice) = targets.into_iter().find(|target| !taken.insert(target.trim_end_matches('/'))) {
            return Err(Invalid::because("target", twice, "more than one mount, secret or config uses this path"));
        }
        self.tuning.check()?;
        let is_known = |cap: &String| cap == "ALL" || CAPABILITIES.iter().any(|known| known[4..] == **cap);
        for (field, caps) in [("cap-add", &self.privileges.cap_add), ("cap-drop", &self.privileges.cap_drop)] {
            if let Some(other) = caps.iter().find(|cap| !is_known(cap)) {
                return Err(Invalid::new(field, other, "a capability such as NET_ADMIN, or ALL"));
            }
        }
        match &self.stop_signal {
            Some(other) if signal::number(other).is_none() => {
                Err(Invalid::new("stop-signal", other, "a signal such as SIGINT, INT or 2"))
            }
            Some(_) | None => Ok(()),
        }
    }
}
