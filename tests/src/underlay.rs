//! Shows what anybody on the hosts' network can read. A test sends a [`canary`] along each path, and tcpdump looks for it.

use std::{
    collections::BTreeSet,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tempfile::NamedTempFile;

use crate::{Lab, eventually};

const CAPTURE_TIMEOUT: Duration = Duration::from_secs(20);
/// The discard port of the switch. Every lab has IPv6.
const SWITCH: &str = "/dev/udp/fd5a:10ab::1/9";

/// The text that stands for a secret on a path, whose name has only small letters.
pub fn canary(path: &str) -> String {
    format!("CANARY-{path}.")
}

/// A tcpdump on the lab's switch, which outlasts the reboot of a host.
#[derive(Debug)]
pub struct Capture<'l> {
    lab: &'l Lab,
    tcpdump: Child,
    file: NamedTempFile,
}

impl<'l> Capture<'l> {
    /// Returns once it records. The host m1 must be on.
    pub fn start(lab: &'l Lab) -> anyhow::Result<Self> {
        let file = NamedTempFile::new()?;
        let tcpdump = Command::new("nsenter")
            .arg(format!("--net={}", lab.switch_netns()?.display()))
            .args("tcpdump -Z root -B 16384 -U -ni br0 -w -".split(' '))
            .stdout(file.reopen()?)
            .stderr(Stdio::null())
            .spawn()
            .context("run tcpdump")?;
        let capture = Self { lab, tcpdump, file };
        capture.catch_up()?;
        Ok(capture)
    }

    /// The paths whose canaries have crossed the switch in clear so far. The host m1 must be on.
    pub fn in_clear(&self) -> anyhow::Result<BTreeSet<String>> {
        self.catch_up()?;
        let found = self.find("CANARY-[a-z]+[.]")?;
        Ok(found.lines().map(|it| it.trim_start_matches("CANARY-").trim_end_matches('.').to_owned()).collect())
    }

    pub fn has_no_canary(&self) -> anyhow::Result<()> {
        let paths = self.in_clear()?;
        ensure!(paths.is_empty(), "these paths cross the hosts' network in clear: {paths:?}");
        Ok(())
    }

    /// Sends a mark in clear until the file has it. So the file has all earlier packets, and a dead tcpdump passes no test.
    fn catch_up(&self) -> anyhow::Result<()> {
        let mark = format!("MARK-{}-", self.file.as_file().metadata()?.len());
        eventually("tcpdump has recorded a mark", CAPTURE_TIMEOUT, || {
            self.lab.exec("m1", ["bash", "-c", &format!("echo {mark} >{SWITCH}")])?.success()?;
            ensure!(!self.find(&mark)?.is_empty(), "it has not: is tcpdump installed?");
            Ok(())
        })
    }

    fn find(&self, pattern: &str) -> anyhow::Result<String> {
        let found = Command::new("grep").env("LC_ALL", "C").args(["-aoE", pattern]).arg(self.file.path()).output()?;
        ensure!(found.stderr.is_empty(), "{}", String::from_utf8_lossy(&found.stderr));
        Ok(String::from_utf8(found.stdout)?)
    }
}

impl Drop for Capture<'_> {
    fn drop(&mut self) {
        let _ = self.tcpdump.kill();
        let _ = self.tcpdump.wait();
    }
}
