//! Routes, judged by real servers, real clients and nginx. The scripts of `edge/` deploy the projects of `tests/testdata/edge`.
//!
//! They put gunicorn, gRPC, Socket.IO and Chromium on both sides of routes. The slow test stalls 100,000 streams at a
//! proxy with 256 MiB, and prints the peaks of its memory.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, built, in_lab};
use std::process::Command;

/// Runs a script on the lab's router, which is outside of the cluster.
fn run(lab: &Lab, script: &str) -> anyhow::Result<()> {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", lab.switch_netns()?.display())).args(["/usr/bin/python3", "-B"]);
    command.arg(format!("{}/tests/lab/edge/{script}", env!("CARGO_MANIFEST_DIR"))).arg(built()?).arg(lab.name());
    let status = command.status().with_context(|| format!("run {command:?}"))?;
    ensure!(status.success(), "{script} ended with {status}");
    Ok(())
}

#[test]
fn a_site_of_real_programs_needs_no_second_proxy() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        run(lab, "real_site.py")
    })
}

#[test]
fn slow_clients_that_stall_all_their_streams_do_not_end_the_proxy() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        run(lab, "stalls.py")
    })
}
