//! Runs a program with its clock at the time of a record. What a host has stored expires, such as its certificate and the
//! output of ended tasks, so with today's clock a test of recorded data would fail one day.

use std::{
    env::consts::ARCH,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    time::SystemTime,
};

use anyhow::ensure;

/// When something in this directory was last changed.
pub(super) fn last_change(dir: &Path) -> anyhow::Result<SystemTime> {
    let mut last = SystemTime::UNIX_EPOCH;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let about = entry.metadata()?;
        last = last.max(if about.is_dir() { last_change(&entry.path())? } else { about.modified()? });
    }
    Ok(last)
}

/// Writes a script for a lab's host that runs `program` with a wall clock that shows `time` now, and goes on from there.
pub(super) fn write_wrapper(script: &Path, program: &Path, time: SystemTime) -> anyhow::Result<()> {
    let library = format!("/usr/lib/{ARCH}-linux-gnu/faketime/libfaketimeMT.so.1");
    ensure!(Path::new(&library).exists(), "there is no {library}: install libfaketime");
    let mut file = File::options().write(true).create_new(true).mode(0o755).open(script)?;
    // The offset counts from the kernel's clock, even if this process has a false one too.
    let behind = file.metadata()?.modified()?.duration_since(time).unwrap_or_default().as_secs();
    // A killed process leaves the library's shared memory behind, so the lab's host gets a /dev/shm of its own.
    writeln!(file, "#!/bin/sh -e\nmount -t tmpfs tmpfs /dev/shm")?;
    writeln!(file, "export LD_PRELOAD={library} FAKETIME=-{behind} FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1")?;
    writeln!(file, "exec '{}' \"$@\"", program.display())?;
    Ok(())
}
