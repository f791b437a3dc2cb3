//! Limits the CPU time of a process, by a cgroup of its own.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

const ROOT: &str = "/sys/fs/cgroup";
const PERIOD_US: usize = 100_000;

/// The limit ends with this value.
pub(crate) struct Throttle {
    pid: u32,
    own: PathBuf,
    before: PathBuf,
}

impl Throttle {
    pub(crate) fn new(pid: u32, percent: usize) -> anyhow::Result<Self> {
        let is_v1 = Path::new(ROOT).join("cpu/cpu.cfs_quota_us").exists();
        let (root, controller) = if is_v1 { (Path::new(ROOT).join("cpu"), "cpu") } else { (ROOT.into(), "") };
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
        let before = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        let before = before.filter(|(names, _)| names.split(',').any(|name| name == controller));
        let before = before.map(|(_, path)| root.join(path)).next().context("the process is in no cgroup")?;
        let this = Self { pid, own: root.join(format!("shoal-bench-{pid}")), before };
        fs::create_dir(&this.own)?;
        let quota = (PERIOD_US * percent / 100).to_string();
        fs::write(this.own.join(if is_v1 { "cpu.cfs_quota_us" } else { "cpu.max" }), quota)?;
        fs::write(this.own.join("cgroup.procs"), pid.to_string())?;
        Ok(this)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        // The process may have started others, or have ended.
        for pid in fs::read_to_string(self.own.join("cgroup.procs")).unwrap_or_default().lines() {
            let _ = fs::write(self.before.join("cgroup.procs"), pid);
        }
        if let Err(error) = fs::remove_dir(&self.own) {
            eprintln!("the cgroup of process {} stays: {error}", self.pid);
        }
    }
}
