//! containerd and Podman, with all their files in a directory of the test. Neither asks a registry.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use super::listing::Listing;

const START_TIMEOUT: Duration = Duration::from_secs(60);

const CONTAINERD: &str = r#"
version = 2
root = "DIR/containerd"
state = "DIR/containerd-state"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
[grpc]
address = "DIR/containerd.sock"
"#;

/// Without systemd, and with limits that a root without `CAP_SYS_RESOURCE` can set.
const PODMAN: &str = r#"
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
lock_type = "file"
tmp_dir = "DIR/podman-tmp"
[network]
network_config_dir = "DIR/podman-networks"
"#;

pub(crate) struct Peers {
    dir: tempfile::TempDir,
    containerd: Child,
}

impl Peers {
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [("containerd.toml", CONTAINERD), ("containers.conf", PODMAN)] {
            fs::write(dir.path().join(name), text.replace("DIR", dir.path().to_str().unwrap())).unwrap();
        }
        fs::create_dir(dir.path().join("mounted")).unwrap();
        let mut containerd = Command::new("containerd");
        containerd.arg("--config").arg(dir.path().join("containerd.toml")).stdout(Stdio::null()).stderr(Stdio::null());
        let this = Self { containerd: containerd.spawn().unwrap(), dir };
        // `ctr` waits for a socket that is missing, but not for one that is bound and does not listen yet.
        let end = Instant::now() + START_TIMEOUT;
        while let Err(why) = this.ctr(&["version"]) {
            assert!(Instant::now() < end, "{why}");
        }
        this
    }

    /// Lists the files that containerd makes of the image, or says why it cannot unpack it.
    pub(crate) fn containerd(&self, name: &str, archive: &[u8]) -> Result<Listing, String> {
        let mounted = self.at("mounted");
        self.ctr(&["images", "import", "--no-unpack", &self.write(archive)]).unwrap();
        match self.ctr(&["images", "mount", "--snapshotter", "overlayfs", name, &mounted]) {
            Err(why) if why.contains("failed to extract layer") => return Err(why),
            mounted => mounted.unwrap(),
        };
        let listing = Listing::of(Path::new(&mounted));
        self.ctr(&["images", "unmount", "--snapshotter", "overlayfs", "--rm", &mounted]).unwrap();
        Ok(listing)
    }

    pub(crate) fn podman(&self, name: &str, archive: &[u8]) -> Listing {
        self.run_podman(&["load", "--input", &self.write(archive)]);
        let listing = Listing::of(Path::new(self.run_podman(&["image", "mount", name]).trim()));
        self.run_podman(&["image", "unmount", name]);
        listing
    }

    /// The archive of the image that Podman builds.
    pub(crate) fn build(&self, name: &str, context: &Path) -> Vec<u8> {
        let (context, saved) = (context.to_str().unwrap(), self.at("built.tar"));
        self.run_podman(&["build", "--pull=never", "--isolation=chroot", "--layers", "--tag", name, context]);
        self.run_podman(&["save", "--output", &saved, name]);
        fs::read(saved).unwrap()
    }

    fn at(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    fn write(&self, archive: &[u8]) -> String {
        fs::write(self.at("image.tar"), archive).unwrap();
        self.at("image.tar")
    }

    fn ctr(&self, args: &[&str]) -> Result<String, String> {
        output(Command::new("ctr").args(["--address", &self.at("containerd.sock")]).args(args))
    }

    fn run_podman(&self, args: &[&str]) -> String {
        let mut podman = Command::new("podman");
        podman.env("CONTAINERS_CONF", self.at("containers.conf")).args(["--storage-driver", "overlay"]);
        output(podman.args(["--root", &self.at("podman"), "--runroot", &self.at("podman-run")]).args(args)).unwrap()
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        let _ = self.containerd.kill().and_then(|()| self.containerd.wait());
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let places = mounts.lines().rev().filter_map(|line| line.split(' ').nth(1));
        for place in places.filter(|place| Path::new(place).starts_with(self.dir.path())) {
            let _ = rustix::mount::unmount(place, rustix::mount::UnmountFlags::DETACH);
        }
    }
}

fn output(command: &mut Command) -> Result<String, String> {
    let done = command.output().unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if done.status.success() { Ok(text(&done.stdout)) } else { Err(format!("{command:?}: {}", text(&done.stderr))) }
}
