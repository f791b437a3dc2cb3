//! Podman 4, which speaks CNI, and Podman 5, which has its own plugins.

use std::{
    ffi::OsStr,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use super::{cgroup, furnish, list, newer, offer, socket};
use crate::{Lab, Output, built, image};

/// The name of the tests' image.
const IMAGE: &str = "localhost/page";

/// Podman on one host.
#[derive(Debug)]
pub struct Podman<'l> {
    lab: &'l Lab,
    host: &'l str,
    dir: PathBuf,
    program: PathBuf,
}

impl<'l> Podman<'l> {
    /// Prepares a host, and imports the tests' image. These networks of Shoal's have the same name in Podman. A host that
    /// was off needs it again.
    pub fn on(lab: &'l Lab, host: &'l str, networks: &[&str]) -> anyhow::Result<Self> {
        Self { lab, host, dir: furnish(lab, host, networks)?, program: "podman".into() }.ready(CNI)
    }

    /// Podman 5. Its networks are created by [`Podman::run`].
    pub fn newer(lab: &'l Lab, host: &'l str) -> anyhow::Result<Self> {
        let dir = furnish(lab, host, &[])?;
        // Podman starts a plugin by its path, and the plugin knows Podman by it.
        let plugins = dir.join("netavark");
        fs::create_dir_all(&plugins)?;
        if !plugins.join("shoal").exists() {
            symlink(built()?, plugins.join("shoal"))?;
        }
        let [conmon, netavark] = [newer("conmon")?, newer("netavark")?];
        let helpers = netavark.parent().unwrap_or(Path::new("/"));
        let [conmon, helpers, plugins] = [&*conmon, helpers, &*plugins].map(|path| path.display());
        let settings = format!(
            "conmon_path = [\"{conmon}\"]\nhelper_binaries_dir = [\"{helpers}\"]\n[network]\n\
             network_backend = \"netavark\"\nnetavark_plugin_dirs = [\"{plugins}\"]\nnetwork_config_dir = \"{}\"\n",
            dir.join("netavark-networks").display()
        );
        Self { lab, host, dir, program: newer("podman")? }.ready(&settings)
    }

    fn ready(self, settings: &str) -> anyhow::Result<Self> {
        let this = self;
        fs::write(this.dir.join("containers.conf"), [SETTINGS, settings].concat())?;
        if !this.run(["image", "exists", IMAGE])?.status.success() {
            let tar = this.dir.join("image.tar");
            image::write(&tar)?;
            let import = ["import", "--quiet", "--change", r#"CMD ["/bin/serve"]"#].map(OsStr::new);
            this.run(import.into_iter().chain([tar.as_os_str(), IMAGE.as_ref()]))?.success()?;
        }
        Ok(this)
    }

    /// Lets other plugins change the containers of a network after Shoal's.
    pub fn chain(&self, network: &str, behind: &[Value]) -> anyhow::Result<()> {
        offer(self.lab, self.host, network, behind)
    }

    /// Offers a network that has nothing to do with Shoal, and gives its containers a default route.
    pub fn own_network(&self, name: &str, subnet: &str) -> anyhow::Result<()> {
        let (leases, routes) = (self.dir.join("leases"), json!([{"dst": "0.0.0.0/0"}]));
        let ipam = json!({"type": "host-local", "subnet": subnet, "routes": routes, "dataDir": leases});
        list(self.lab, self.host, name, &[json!({"type": "bridge", "bridge": name, "isGateway": true, "ipam": ipam})])
    }

    /// Offers a network of the plugin `bridge`, which gets its addresses from a network of Shoal's.
    pub fn bridge(&self, name: &str, network: &str) -> anyhow::Result<()> {
        let ipam = json!({"type": "shoal-ipam", "network": network, "socket": socket(self.lab, self.host)?});
        let bridge = json!({"type": "bridge", "bridge": name, "capabilities": {"mac": true}, "ipam": ipam});
        list(self.lab, self.host, name, &[bridge])
    }

    pub fn run(&self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Output> {
        let settings = format!("CONTAINERS_CONF={}", self.dir.join("containers.conf").display());
        let podman = ["env", &settings, "PODMAN_IGNORE_CGROUPSV1_WARNING=1"].map(OsStr::new);
        let podman =
            podman.into_iter().chain([self.program.as_os_str()]).chain(["--storage-driver", "vfs"].map(OsStr::new));
        self.lab.exec(self.host, podman.map(OsStr::to_owned).chain(args.into_iter().map(|arg| arg.as_ref().to_owned())))
    }

    /// Starts a container in the background. Its host name is its name.
    pub fn start(&self, name: &str, flags: &[&str], program: &str) -> anyhow::Result<Output> {
        let parent = cgroup(self.lab, self.host);
        let create = ["run", "--detach", "--cgroup-parent", &parent, "--name", name, "--hostname", name];
        self.run([&create, flags, &[IMAGE, program]].concat())
    }

    /// Runs a command in a container.
    pub fn exec(&self, name: &str, command: &[&str]) -> anyhow::Result<Output> {
        self.run([&["exec", name], command].concat())
    }

    /// Writes the tests' image for another runtime.
    pub(super) fn save(&self, archive: &str) -> anyhow::Result<()> {
        self.run(["save", "--quiet", "--format", "oci-archive", "--output", archive, IMAGE])?.success().map(drop)
    }
}

/// Without systemd, and with limits that a root without `CAP_SYS_RESOURCE` can set. Locks are files, because hosts of a
/// lab share `/dev/shm`.
const SETTINGS: &str = r#"
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
lock_type = "file"
runtime = "runc"
"#;

const CNI: &str = r#"
[network]
network_backend = "cni"
cni_plugin_dirs = ["/usr/lib/cni"]
network_config_dir = "/etc/cni/net.d"
"#;
