//! Other container runtimes on a lab's hosts, with containers on Shoal's networks: [`Podman`], [`Containerd`], [`Docker`], and
//! [`Plugin`], which plays a runtime itself.
//!
//! The programs are those of the machine. Their files are in the directory that the lab has for the host, and the cgroups
//! of their containers are below the host's. So nothing of them stays when the lab is removed.

mod containerd;
mod cri;
mod docker;
mod kubelet;
mod kubernetes;
mod plugin;
mod podman;

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use anyhow::Context as _;
use serde_json::{Value, json};

pub use containerd::Containerd;
pub use cri::{Cri, Pod};
pub use docker::Docker;
pub use kubelet::Kubelet;
pub use kubernetes::Kubernetes;
pub use plugin::{Plugin, netns};
pub use podman::Podman;

use crate::{Lab, built, target_dir};

/// Adds Shoal's plugin to those of Debian. Gives the host, below `$0`, its own networks, results of plugins and containers
/// of Podman.
const FURNISH: &str = r#"set -e
mountpoint -q /etc/cni/net.d && exit
mkdir -p /var/lib/cni /var/lib/containers
mount -t overlay -o "lowerdir=$0/plugins:/usr/lib/cni" plugins /usr/lib/cni
mount --bind "$0/results" /var/lib/cni
mount --bind "$0/containers" /var/lib/containers
mount --bind "$0/networks" /etc/cni/net.d"#;

/// Prepares a host for runtimes that speak CNI, and offers them these networks. Returns the directory for their files.
/// A host that was off needs it again, because it has lost its mounts.
fn furnish(lab: &Lab, host: &str, networks: &[&str]) -> anyhow::Result<PathBuf> {
    let dir = lab.dir(host)?.join("runtimes");
    for part in ["plugins", "results", "networks", "containers"] {
        fs::create_dir_all(dir.join(part))?;
    }
    for plugin in ["plugins/shoal", "plugins/shoal-ipam"].map(|name| dir.join(name)) {
        if !plugin.exists() {
            symlink(built()?, plugin)?;
        }
    }
    for network in networks {
        offer(lab, host, network, &[])?;
    }
    lab.exec(host, ["sh".as_ref(), "-c".as_ref(), FURNISH.as_ref(), dir.as_os_str()])?.success()?;
    Ok(dir)
}

/// Offers a network to the runtimes of a host. These plugins run after Shoal's.
fn offer(lab: &Lab, host: &str, network: &str, behind: &[Value]) -> anyhow::Result<()> {
    let capabilities = json!({"portMappings": true, "ips": true, "mac": true, "aliases": true});
    let ours = json!({"type": "shoal", "socket": socket(lab, host)?, "capabilities": capabilities});
    list(lab, host, network, &[&[ours], behind].concat())
}

/// Writes the file of a network of the runtimes.
fn list(lab: &Lab, host: &str, network: &str, plugins: &[Value]) -> anyhow::Result<()> {
    let list = json!({"cniVersion": "1.0.0", "name": network, "plugins": plugins});
    let file = lab.dir(host)?.join(format!("runtimes/networks/{network}.conflist"));
    fs::write(&file, list.to_string()).with_context(|| format!("write {}", file.display()))
}

/// A program that Debian 12 does not have, or not in this version. `tests/scripts/newer.sh` installs them.
pub fn newer(program: &str) -> anyhow::Result<PathBuf> {
    let target = target_dir()?.join("newer");
    let found = ["bin", "lib/podman"].map(|dir| target.join(dir).join(program)).into_iter().find(|path| path.exists());
    found.with_context(|| format!("{program} is not in {}: run tests/scripts/newer.sh", target.display()))
}

fn socket(lab: &Lab, host: &str) -> anyhow::Result<PathBuf> {
    Ok(lab.dir(host)?.join("shoal.sock"))
}

/// The parent of all cgroups of a host.
fn cgroup(lab: &Lab, host: &str) -> String {
    format!("/shoal/{}/{host}", lab.name())
}
