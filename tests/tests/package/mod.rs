//! Installs, upgrades and removes the Debian package and the rpm in a copy of this machine's root. No systemd runs in
//! it; `tests/scripts/package-test.sh` shows the rest in a virtual machine.

#![allow(clippy::disallowed_methods, reason = "a test runs programs")]

mod processes;

use anyhow::{Context as _, ensure};
use shoal_tests::built;
use std::{
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

#[test]
fn slow_both_packages_install_and_upgrade_confined_programs_and_leave_nothing_behind() -> anyhow::Result<()> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let dir = tempfile::tempdir().context("make a directory for the packages")?;
    let package = |version: &str, kind: &[&str]| -> anyhow::Result<PathBuf> {
        let made = Command::new(tests.join("../deploy/package.sh"))
            .args(kind)
            .arg(built()?)
            .envs([("VERSION", version), ("COMPRESSION", "none")])
            .env("PACKAGE_DIR", dir.path())
            .output()
            .context("run package.sh")?;
        ensure!(made.status.success(), "package.sh: {}", String::from_utf8_lossy(&made.stderr));
        Ok(String::from_utf8(made.stdout)?.trim().into())
    };
    let debs = [package("1.0", &[])?, package("1.1", &[])?];
    let rpms = [package("1.0", &["--rpm"])?, package("1.1", &["--rpm"])?];
    let ended = Command::new("unshare")
        .args(["--mount", "--net", "--pid", "--fork", "--mount-proc", "sh"])
        .args([&tests.join("tests/package/root.sh"), dir.path()])
        .args(debs.iter().chain(&rpms))
        .output()
        .context("run unshare")?;
    let said = String::from_utf8_lossy(&ended.stdout) + String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.success(), "{said}");
    processes::check(&debs[0])
}

#[test]
fn the_daemon_tells_systemd_that_it_is_ready_and_then_that_it_is_alive() -> anyhow::Result<()> {
    let dir = tempfile::tempdir().context("make a directory for the daemon")?;
    let at = |name: &str| dir.path().join(name);
    let systemd = UnixDatagram::bind(at("notify"))?;
    systemd.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut daemon = Command::new("unshare")
        // systemd names the process that has to report, so that its children stay silent.
        .args(["--net", "--mount", "sh", "-c", "WATCHDOG_PID=$$ exec \"$@\"", "sh"])
        .arg(built()?)
        .args(["daemon", "--config", "/dev/null"])
        .args([Path::new("--data-dir"), &at("data"), Path::new("--run-dir"), &at("run")])
        .args([Path::new("--socket"), &at("socket")])
        .env("NOTIFY_SOCKET", at("notify"))
        .env("WATCHDOG_USEC", "300000")
        .spawn()
        .context("run unshare")?;
    let heard = || {
        let mut message = [0; 64];
        let length = systemd.recv(&mut message)?;
        anyhow::Ok(String::from_utf8_lossy(&message[..length]).into_owned())
    };
    let heard = (heard(), heard(), heard());
    daemon.kill()?;
    daemon.wait()?;
    ensure!(heard.0? == "READY=1\n");
    ensure!(heard.1? == "WATCHDOG=1\n" && heard.2? == "WATCHDOG=1\n");
    Ok(())
}
