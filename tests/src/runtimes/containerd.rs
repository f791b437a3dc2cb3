//! containerd, with its service for Kubernetes.

use std::{ffi::OsStr, fs, path::PathBuf, time::Duration};

use super::{Cri, Podman, cgroup};
use crate::{Lab, Output, eventually};

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// containerd on one host.
#[derive(Debug)]
pub struct Containerd<'l> {
    lab: &'l Lab,
    host: &'l str,
    dir: PathBuf,
}

impl<'l> Containerd<'l> {
    /// Starts it with the tests' image. It connects all its containers to this network of Shoal's. It ends with the host.
    pub fn on(lab: &'l Lab, host: &'l str, network: &str) -> anyhow::Result<Self> {
        // It cannot create an image, so it gets Podman's.
        let podman = Podman::on(lab, host, &[network])?;
        let this = Self { lab, host, dir: lab.dir(host)?.join("runtimes") };
        let [settings, log, image] = ["containerd.toml", "containerd.log", "image.oci"].map(|file| this.file(file));
        let dir = this.dir.display().to_string();
        fs::write(&settings, SETTINGS.replace("DIR", &dir))?;
        let start = r#"setsid containerd --config "$0" >"$1" 2>&1 </dev/null &"#;
        lab.exec(host, ["sh", "-c", start, &settings, &log])?.success()?;
        eventually("containerd answers", START_TIMEOUT, || this.ctr(["version"])?.success())?;
        podman.save(&image)?;
        for namespace in ["default", "k8s.io"] {
            this.ctr(["--namespace", namespace, "images", "import", "--snapshotter", "native", &image])?.success()?;
        }
        Ok(this)
    }

    /// Gives the tests' image another name for Kubernetes. Sandboxes then get one that leaves port 80 to their pods.
    pub fn rename_image(&self, name: &str) -> anyhow::Result<()> {
        let (podman, image) = (Podman::on(self.lab, self.host, &[])?, self.file("idle.oci"));
        self.ctr(["--namespace", "k8s.io", "images", "tag", "localhost/page:latest", name])?.success()?;
        let idle = ["import", "--quiet", "--change", r#"CMD ["/bin/idle"]"#, &self.file("image.tar"), "localhost/page"];
        podman.run(idle)?.success()?;
        podman.save(&image)?;
        self.ctr(["--namespace", "k8s.io", "images", "import", "--snapshotter", "native", &image])?.success().map(drop)
    }

    fn file(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    pub fn cri(&self) -> Cri {
        Cri { socket: self.dir.join("containerd.sock"), cgroup_parent: cgroup(self.lab, self.host) }
    }

    /// Runs containerd's own client.
    pub fn ctr(&self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Output> {
        let address = self.file("containerd.sock");
        let ctr = ["ctr", "--address", &address].map(|word| OsStr::new(word).to_owned());
        self.lab.exec(self.host, ctr.into_iter().chain(args.into_iter().map(|arg| arg.as_ref().to_owned())))
    }

    /// Runs a program in a new container, and removes the container.
    pub fn run(&self, name: &str, program: &[&str]) -> anyhow::Result<Output> {
        let cgroup = format!("{}/{name}", cgroup(self.lab, self.host));
        let run =
            ["run", "--rm", "--cni", "--snapshotter", "native", "--cgroup", &cgroup, "localhost/page:latest", name];
        self.ctr([&run, program].concat())
    }
}

/// Root may be without `CAP_SYS_RESOURCE`, and then cannot lower the score of a process for the OOM killer.
const SETTINGS: &str = r#"
version = 2
root = "DIR/containerd"
state = "/run/containerd"
[grpc]
address = "DIR/containerd.sock"
[plugins."io.containerd.internal.v1.opt"]
path = "DIR/opt"
[plugins."io.containerd.grpc.v1.cri"]
restrict_oom_score_adj = true
sandbox_image = "localhost/page:latest"
[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "native"
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "/etc/cni/net.d"
"#;
