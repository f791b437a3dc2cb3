//! Addresses for programs that are no containers, as clients of an IPAM server get them.

use anyhow::{Context as _, ensure};
use shoal_tests::{Shape, eventually, in_lab};
use std::time::Duration;

/// The shortest lease takes 10 s.
const EXIT_TIMEOUT: Duration = Duration::from_secs(25);

#[test]
fn an_address_has_one_holder_until_its_lease_ends() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "--subnet", "10.80.0.0/24", "blue"])?
            .success()?;
        let reserve = |host: &str, more: &[&str]| lab.shoal(host, [&["ipam", "reserve", "blue"], more].concat());
        let db = reserve("w1", &["db"])?.success()?;
        ensure!(reserve("m1", &["db"])?.success()? == db, "the same key gets the same address on every host");
        let short = reserve("w1", &["--ip", "10.80.0.77", "--lease", "10s", "short"])?.success()?;
        ensure!(short.trim() == "10.80.0.77/24", "{short}");

        let (db, _) = db.split_once('/').context("a prefix length")?;
        let refused = reserve("m1", &["--ip", db, "other"])?;
        ensure!(!refused.status.success() && refused.stderr.contains("db"), "it names the holder: {refused}");
        let run = ["run", "-d", "--network", "blue", "--ip", "10.80.0.77", "page", "idle"];
        let refused = lab.shoal("m1", run)?;
        ensure!(!refused.status.success() && refused.stderr.contains("short"), "it names the holder: {refused}");
        eventually("a container gets the address after the lease", EXIT_TIMEOUT, || lab.shoal("m1", run)?.success())?;

        ensure!(lab.shoal("m1", ["ipam", "ls", "-q", "blue"])?.success()?.trim() == "db", "one is left");
        lab.shoal("w1", ["ipam", "renew", "--lease", "2h", "blue", "db"])?.success()?;
        lab.shoal("w1", ["ipam", "release", "blue", "db"])?.success()?;
        let empty = lab.shoal("m1", ["ipam", "ls", "blue"])?;
        ensure!(empty.status.success() && empty.stderr.contains("'shoal ipam ls --all blue'"), "{empty}");
        let gone = lab.shoal("w1", ["ipam", "renew", "blue", "db"])?;
        ensure!(!gone.status.success() && gone.stderr.contains("db"), "{gone}");
        lab.shoal("m1", ["run", "-d", "--network", "blue", "--ip", db, "page", "idle"])?.success().map(drop)
    })
}
