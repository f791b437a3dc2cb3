//! The running programs of the cases, as the kernel shows them. Shoal is not asked.

use std::{fs, path::Path, time::Duration};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};

use super::case::Fault;
use crate::{Lab, eventually};

const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A running `app` of `tests/testdata/behaviour/image`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Process {
    pub host: String,
    /// The container's, such as `shop_web-1`.
    pub hostname: String,
    pid: u32,
}

impl Process {
    /// Those whose hostnames begin with `prefix`, in the order of their hostnames.
    pub(super) fn all(lab: &Lab, prefix: &str) -> Vec<Self> {
        let mut all = Vec::new();
        for host in lab.hosts() {
            let cgroups = ["/sys/fs/cgroup/pids", "/sys/fs/cgroup"]
                .into_iter()
                .find_map(|root| fs::read_dir(format!("{root}/shoal/{}/{host}", lab.name())).ok());
            let tasks = cgroups.into_iter().flatten().flatten().filter_map(|it| it.file_name().into_string().ok());
            all.extend(tasks.filter_map(|task| {
                let pid = lab.first_process(host, &task).ok()?;
                let hostname = fs::read_to_string(format!("/proc/{pid}/root/app-name")).ok()?.trim().to_owned();
                hostname.starts_with(prefix).then(|| Self { host: host.to_owned(), hostname, pid })
            }));
        }
        all.sort_by(|a, b| (&a.hostname, &a.host).cmp(&(&b.hostname, &b.host)));
        all
    }

    /// Waits for one that is not among the `old`.
    pub(super) fn next(lab: &Lab, prefix: &str, old: &[Self]) -> anyhow::Result<Self> {
        eventually(&format!("a new task {prefix}… runs"), START_TIMEOUT, || {
            Self::all(lab, prefix).into_iter().find(|it| !old.contains(it)).context("there is none")
        })
    }

    pub(super) fn read(&self, path: &str) -> Option<String> {
        fs::read_to_string(format!("/proc/{}/root{path}", self.pid)).ok()
    }

    pub(super) fn hangs(&self) -> bool {
        Path::new(&format!("/proc/{}/root/hung", self.pid)).exists()
    }

    pub(super) fn suffer(&self, fault: Fault) -> anyhow::Result<()> {
        let signal = match fault {
            Fault::EndsWith0 => Signal::USR1,
            Fault::EndsWith1 => Signal::USR2,
            Fault::Hangs => Signal::HUP,
        };
        let pid = Pid::from_raw(self.pid.try_into()?).context("a pid is positive")?;
        kill_process(pid, signal).with_context(|| format!("send a signal to {}", self.hostname))
    }
}
