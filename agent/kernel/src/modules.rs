//! Loads br_netfilter, the one module that the kernel does not load on demand.

use std::{io, path::Path, process::Command};

use crate::sysctl;

const SYSCTLS: [&str; 3] = [
    "net/bridge/bridge-nf-call-iptables",
    "net/bridge/bridge-nf-call-ip6tables",
    "net/bridge/bridge-nf-call-arptables",
];

/// Loads br_netfilter if it is missing. Overlays need its sysctls in their namespaces.
///
/// The module also passes frames that cross any other bridge to the host's firewall, which often drops them. So this
/// switches that off in the calling thread's namespace. If the module was there before, its settings stay.
pub fn load_br_netfilter() -> io::Result<()> {
    if Path::new("/proc/sys/net/bridge").exists() {
        return Ok(());
    }
    let ended = Command::new("modprobe").arg("br_netfilter").output()?;
    if !ended.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&ended.stderr).trim().to_owned()));
    }
    SYSCTLS.iter().try_for_each(|name| sysctl::write(name, "0"))
}
