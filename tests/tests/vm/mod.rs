//! Tests what this machine's kernel does not support, in a virtual machine with Debian's kernel.

#![allow(clippy::disallowed_methods, reason = "a test runs programs")]

use anyhow::{Context as _, ensure};
use shoal_tests::{built, image};
use std::{path::Path, process::Command};

#[test]
fn vlans_bonds_teams_sctp_nfs_and_cgroups_v2_serve_under_debians_kernel() -> anyhow::Result<()> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = tempfile::tempdir().context("make a directory for the test's files")?;
    let page = files.path().join("page.tar");
    image::write(&page)?;
    let mut script = Command::new(tests.join("scripts/vm.sh"));
    script.arg(tests.join("tests/vm/kernel.sh")).args([&built()?, &page, &tests.join("tests/vm/sctp.pl")]);
    script.arg(built()?.with_file_name("shoal-supervisor"));
    script.env("VM_PACKAGES", "nfs-kernel-server libwrap0");
    let ended = script.output().with_context(|| format!("run {}", script.get_program().display()))?;
    let (said, errors) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
    eprintln!("{said}{errors}");
    ensure!(ended.status.success(), "it ended with {}", ended.status);
    let is_last = |line: &str| line.starts_with("ok: nothing is left");
    ensure!(said.lines().next_back().is_some_and(is_last), "it ended before its last line");
    Ok(())
}
