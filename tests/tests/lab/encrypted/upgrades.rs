//! A cluster that has come from release 0.4 may still wait for its tunnels. It goes on waiting through an upgrade, under load.

use anyhow::{Context as _, ensure};
use shoal_tests::{Capture, Lab, Output, Shape, built, eventually, release::cluster::User};
use std::path::{Path, PathBuf};

use super::{
    ENCRYPTED_MTU,
    site::{SETTLE_TIMEOUT, Site},
};

const SHAPE: Shape = Shape { managers: 1, workers: 3 };
const NOT_CONVERGED: i32 = 5;

/// The rules of ufw after `ufw allow 2377/tcp`. The chain `more` takes further ports.
const FIREWALL: &str = r#"nft 'table inet outside {
    chain more { }
    chain in {
        type filter hook input priority filter; policy drop
        iifname != "eth0" accept; ct state { established, related } accept; meta l4proto { icmp, icmpv6 } accept
        tcp dport 2377 accept; jump more
    }
}'"#;
const OPEN_PORT: &str = "nft add rule inet outside more udp dport 4789 accept";

/// The keepalives of release 0.4 pass a stateful firewall, so an encrypted network works although no UDP port is open.
#[test]
#[ignore = "needs the programs of releases 0.4 and 0.5: tests/scripts/upgrade.sh"]
fn a_cluster_whose_port_is_closed_keeps_serving_and_switches_once_it_is_open() -> anyhow::Result<()> {
    let lab = Lab::up_of(&program("SHOAL_TEST_EARLIER")?, SHAPE)?;
    waits_and_switches(&lab).inspect_err(|_| lab.print_logs())?;
    lab.down()
}

fn program(variable: &str) -> anyhow::Result<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).with_context(|| format!("{variable} names a program"))
}

fn waits_and_switches(lab: &Lab) -> anyhow::Result<()> {
    lab.hosts().try_for_each(|host| lab.exec(host, ["sh", "-ec", FIREWALL])?.success().map(drop))?;
    let site = Site::open(lab, "-o encrypted")?;
    let tasks = site.tasks()?;
    let mut load = site.load(&tasks)?;
    for (program, level) in [(program("SHOAL_TEST_RELEASE")?, 9), (built()?, 10)] {
        upgrade(lab, &program, level)?;
        has_overlays(lab, "not encrypted yet")?;
        load.goes_on()?;
    }
    let said = new(lab, "cluster update --encrypted")?.failure(NOT_CONVERGED)?;
    ensure!(said.contains("UDP port 4789 must be open between m1, w1, w2, w3"), "{said}");
    ensure!(new(lab, "doctor")?.stdout.contains("NotEncrypted"));
    lab.hosts().try_for_each(|host| site.sh(host, OPEN_PORT).map(drop))?;
    has_tunnels(&site)?;
    site.has_mtu(&tasks, ENCRYPTED_MTU)?;
    load.goes_on()?;
    let capture = Capture::start(lab)?;
    load.end_after_switch()?;
    capture.has_no_canary()?;
    site.still_has(&tasks)
}

/// Runs a command of the new version on the manager.
fn new(lab: &Lab, line: &str) -> anyhow::Result<Output> {
    User { lab, program: &built()? }.run("m1", line)
}

fn has_overlays(lab: &Lab, state: &str) -> anyhow::Result<()> {
    eventually(state, SETTLE_TIMEOUT, || {
        let info = new(lab, "info")?.success()?;
        ensure!(info.contains(&format!("Overlays: {state}")), "{info}");
        Ok(())
    })
}

fn has_tunnels(site: &Site<'_>) -> anyhow::Result<()> {
    has_overlays(site.lab, "encrypted (VXLAN inside WireGuard)")?;
    for host in ["w1", "w2"] {
        site.soon(host, "[ \"$(nsenter --net=/run/shoal/netns/tunnel ip -br link | grep -o '^wg[0-9]*')\" = wg0 ]")?;
    }
    Ok(())
}

/// Upgrades host by host, and waits for the program's feature level.
fn upgrade(lab: &Lab, program: &Path, level: u32) -> anyhow::Result<()> {
    for host in lab.hosts() {
        lab.lab(["stop", host])?.success()?;
        lab.lab(["start".as_ref(), "--daemon".as_ref(), program.as_os_str(), host.as_ref()])?.success()?;
    }
    eventually("the level has risen", SETTLE_TIMEOUT, || {
        let info = new(lab, "info")?.success()?;
        ensure!(info.contains(&format!("Feature level: {level}\n")), "{info}");
        Ok(())
    })
}
