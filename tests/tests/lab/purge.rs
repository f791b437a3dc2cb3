//! How the package's purge takes a host apart: `shoal daemon --clear`, when there is no daemon any more.

use anyhow::ensure;
use shoal_tests::{Shape, in_lab};
use std::fs;

use super::survive::nothing_is_left;

#[test]
fn a_host_is_cleared_without_its_daemon_and_without_any_manager() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "blue"])?.success()?;
        lab.shoal("m1", ["service", "create", "-p", "80", "--network", "blue", "page", "idle"])?.success()?;
        lab.shoal("m1", ["run", "-d", "-p", "81:80", "page", "idle"])?.success()?;

        let daemon = fs::read_to_string(format!("/proc/{}/cmdline", lab.daemon("m1")?))?;
        let clear = ["shoal"].into_iter().chain(daemon.split_terminator('\0').skip(1)).chain(["--clear"]);
        let refused = lab.exec("m1", clear.clone())?.failure(1)?;
        ensure!(refused.contains("another shoal daemon uses this data directory"), "{refused}");

        lab.lab(["kill", "m1"])?.success()?;
        ensure!(nothing_is_left(lab, "m1").is_err(), "the containers have ended with the daemon");
        lab.exec("m1", clear)?.success()?;
        nothing_is_left(lab, "m1")
    })
}
