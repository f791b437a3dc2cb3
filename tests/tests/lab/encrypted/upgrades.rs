//! Clusters of release 0.4 get their transport when their last host is upgraded, under load and behind firewalls.

use anyhow::{Context as _, ensure};
use shoal_tests::{Capture, Lab, Output, Shape, built, eventually, release::cluster::User};

use super::{
    ENCRYPTED_MTU, PLAIN_MTU,
    site::{SETTLE_TIMEOUT, Site, Task},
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

#[test]
#[ignore = "needs the program of the last release: tests/scripts/upgrade.sh"]
fn a_plain_cluster_becomes_encrypted() -> anyhow::Result<()> {
    in_old_lab(true, |lab| becomes_encrypted(&Site::open(lab, "")?.with_bare_service()?))
}

#[test]
#[ignore = "needs the program of the last release: tests/scripts/upgrade.sh"]
fn a_cluster_with_an_encrypted_network_becomes_encrypted() -> anyhow::Result<()> {
    in_old_lab(true, |lab| becomes_encrypted(&Site::open(lab, "-o encrypted")?.with_bare_service()?))
}

/// The keepalives of release 0.4 pass a stateful firewall, so an encrypted network works although no UDP port is open.
#[test]
#[ignore = "needs the program of the last release: tests/scripts/upgrade.sh"]
fn a_cluster_whose_port_is_closed_keeps_serving_and_switches_once_it_is_open() -> anyhow::Result<()> {
    in_old_lab(false, |lab| {
        let site = Site::open(lab, "-o encrypted")?;
        let tasks = site.tasks()?;
        let mut load = site.load(&tasks)?;
        upgrade(&site, &tasks, false)?;
        has_overlays(lab, "not encrypted yet")?;
        let said = new(lab, "cluster update --encrypted")?.failure(NOT_CONVERGED)?;
        ensure!(said.contains("UDP port 4789 must be open between m1, w1, w2, w3"), "{said}");
        ensure!(new(lab, "doctor")?.stdout.contains("NotEncrypted"));
        load.goes_on()?;
        lab.hosts().try_for_each(|host| site.sh(host, OPEN_PORT).map(drop))?;
        has_tunnels(&site)?;
        load.end_after_switch()?;
        site.still_has(&tasks)
    })
}

#[test]
#[ignore = "needs the program of the last release: tests/scripts/upgrade.sh"]
fn a_cluster_stays_plain_if_its_admin_says_so() -> anyhow::Result<()> {
    in_old_lab(true, |lab| {
        let site = Site::open(lab, "")?.with_bare_service()?;
        let tasks = site.tasks()?;
        let mut load = site.load(&tasks)?;
        new(lab, "cluster upgrade --encrypted=false")?.success()?;
        upgrade(&site, &tasks, true)?;
        has_overlays(lab, "not encrypted (plain VXLAN)")?;
        site.has_mtu(&tasks, PLAIN_MTU)?;
        let control = Capture::start(lab)?;
        load.goes_on()?;
        let seen = control.in_clear()?;
        ensure!(seen == site.paths(), "a plain cluster shows only {seen:?}");
        load.end_after_switch()?;
        site.still_has(&tasks)
    })
}

/// `is_open`: whether the firewalls accept UDP port 4789.
fn in_old_lab(is_open: bool, scenario: impl FnOnce(&Lab) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let old = std::env::var_os("SHOAL_TEST_RELEASE").context("SHOAL_TEST_RELEASE names the program")?;
    let lab = Lab::up_of(old.as_ref(), SHAPE)?;
    lab.hosts().try_for_each(|host| start_firewall(&lab, host, is_open))?;
    scenario(&lab).inspect_err(|_| lab.print_logs())?;
    lab.down()
}

fn start_firewall(lab: &Lab, host: &str, is_open: bool) -> anyhow::Result<()> {
    let script = format!("{FIREWALL}; {}", if is_open { OPEN_PORT } else { ":" });
    lab.exec(host, ["sh", "-ec", &script])?.success().map(drop)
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

fn becomes_encrypted(site: &Site<'_>) -> anyhow::Result<()> {
    let tasks = site.tasks()?;
    let mut load = site.load(&tasks)?;
    upgrade(site, &tasks, true)?;
    has_tunnels(site)?;
    site.has_mtu(&tasks, ENCRYPTED_MTU)?;
    load.goes_on()?;
    let capture = Capture::start(site.lab)?;
    load.end_after_switch()?;
    capture.has_no_canary()?;
    site.still_has(&tasks)
}

/// Upgrades host by host. w3 reboots while the client's host still holds the level back.
fn upgrade(site: &Site<'_>, tasks: &[Task], is_open: bool) -> anyhow::Result<()> {
    let (lab, program) = (site.lab, built()?);
    let restart = |how: &str, host: &str| {
        lab.lab([how, host])?.success()?;
        lab.lab(["start".as_ref(), "--daemon".as_ref(), program.as_os_str(), host.as_ref()])?.success()
    };
    site.create("--name other --network green", "w3", "exec serve")?;
    for host in ["m1", "w1", "w3"] {
        restart("stop", host)?;
    }
    restart("power-off", "w3")?;
    start_firewall(lab, "w3", is_open)?;
    eventually("the host that has rebooted serves", SETTLE_TIMEOUT, || {
        let url = format!("http://{}/", site.task("other")?.address.split('/').next().unwrap_or_default());
        lab.inside("w2", &tasks[0].id, ["curl", "-sSf", "--noproxy", "*", "-m", "2", &url])?.success()
    })?;
    has_overlays(lab, "encrypted only with --opt encrypted")?;
    restart("stop", "w2").map(drop)
}
