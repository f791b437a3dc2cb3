//! Docker Engine.

use std::{ffi::OsStr, fs, path::PathBuf, time::Duration};

use anyhow::Context as _;

use super::cgroup;
use crate::{Lab, Output, eventually, image};

const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Where Docker looks for the plugin `shoal`. Each host has its own `/run`.
const PLUGIN: &str = "docker-plugin = \"/run/docker/plugins/shoal.sock\"\n";

/// Docker Engine on one host.
#[derive(Debug)]
pub struct Docker<'l> {
    lab: &'l Lab,
    host: &'l str,
    dir: PathBuf,
}

impl<'l> Docker<'l> {
    /// Starts it with the tests' image. Restarts the host's daemon, which then offers its plugin, and has these settings too.
    /// Docker ends with the host.
    pub fn on(lab: &'l Lab, host: &'l str, settings: &str) -> anyhow::Result<Self> {
        let this = Self { lab, host, dir: lab.dir(host)?.join("runtimes") };
        fs::create_dir_all(&this.dir)?;
        fs::write(lab.dir(host)?.join("daemon.toml"), [PLUGIN, settings].concat())?;
        lab.lab(["stop", host])?.success()?;
        lab.lab(["start", host])?.success()?;
        this.start()?;
        let tar = this.dir.join("image.tar");
        image::write(&tar)?;
        this.run(["import".as_ref(), tar.as_os_str(), "page".as_ref()])?.success()?;
        Ok(this)
    }

    /// Starts it again after [`Self::kill`].
    pub fn start(&self) -> anyhow::Result<()> {
        // Without the variable, a swarm asks the public registry for images that the host has.
        let start = r#"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 setsid dockerd --data-root "$0/docker" --storage-driver vfs --oom-score-adjust 0 \
            --cgroup-parent "$1" >>"$0/docker.log" 2>&1 </dev/null &"#;
        let parent = cgroup(self.lab, self.host);
        let words = ["sh".as_ref(), "-c".as_ref(), start.as_ref(), self.dir.as_os_str(), parent.as_ref()];
        self.lab.exec(self.host, words)?.success()?;
        eventually("Docker answers", START_TIMEOUT, || self.run(["version"])?.success()).map(drop)
    }

    /// Kills it, and not its containers.
    pub fn kill(&self) -> anyhow::Result<()> {
        self.lab.exec(self.host, ["sh", "-c", "kill -9 $(cat /run/docker.pid)"])?.success().map(drop)
    }

    /// How often Docker has logged that it repeats a call, because its plugin did not answer.
    pub fn plugin_retries(&self) -> anyhow::Result<usize> {
        Ok(fs::read_to_string(self.dir.join("docker.log"))?.matches("Unable to connect to plugin").count())
    }

    /// Creates the network as `shoal network export docker` says.
    pub fn join(&self, network: &str) -> anyhow::Result<()> {
        let create = self.lab.shoal(self.host, ["network", "export", "docker", network])?.success()?;
        let create = create.trim().strip_prefix("docker ").context("a command of Docker")?.to_owned();
        self.run(create.split_whitespace())?.success().map(drop)
    }

    pub fn run(&self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Output> {
        let args = args.into_iter().map(|arg| arg.as_ref().to_owned());
        let docker = ["docker", "--host", "unix:///run/docker.sock"].map(|word| OsStr::new(word).to_owned());
        self.lab.exec(self.host, docker.into_iter().chain(args))
    }
}
