//! System calls of a host's daemon that fail or take long, by `strace`; and signals.

use std::{
    fs,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};

use super::{RECOVERY_TIMEOUT, stage::Stage};
use crate::eventually;

/// An strace process that changes the results of a daemon's system calls.
pub(super) struct Tampering {
    tracer: Child,
    begun: Instant,
}

impl Tampering {
    /// `calls` and `how` use the syntax of strace's `inject`. Returns once the daemon is traced.
    pub(super) fn begin(stage: &Stage, host: &str, calls: &str, how: &str) -> anyhow::Result<Self> {
        let pid = stage.lab.daemon(host)?;
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-p", &pid.to_string()]);
        strace.args(["-e", &format!("trace={calls}"), "-e", &format!("inject={calls}:{how}")]);
        let tracer = strace.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().context("run strace")?;
        let mut tampering = Self { tracer, begun: Instant::now() };
        let status = format!("/proc/{pid}/status");
        eventually("the daemon is traced", RECOVERY_TIMEOUT, || {
            // If the daemon has already ended, the fault has worked.
            let Ok(status) = fs::read_to_string(&status) else { return Ok(()) };
            if let Some(ended) = tampering.tracer.try_wait()? {
                bail!("strace ended, {ended}");
            }
            ensure!(!status.contains("TracerPid:\t0\n"), "it is not traced yet");
            Ok(())
        })?;
        Ok(tampering)
    }

    /// Waits until this long after the start, then ends.
    pub(super) fn last(mut self, lasts: Duration) -> anyhow::Result<()> {
        while self.begun.elapsed() < lasts && self.tracer.try_wait()?.is_none() {
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }
}

impl Drop for Tampering {
    /// SIGINT makes strace detach from the daemon. Wait for that, so that later calls are not changed.
    fn drop(&mut self) {
        let _ = signal("-INT", &self.tracer.id().to_string());
        let _ = self.tracer.wait();
    }
}

pub(super) fn signal(which: &str, pid: &str) -> anyhow::Result<()> {
    let ended = Command::new("kill").args([which, pid]).output()?;
    ensure!(ended.status.success(), "kill {which}: {}", String::from_utf8_lossy(&ended.stderr));
    Ok(())
}
