//! The cluster's transport: nothing leaves a host in clear whatever fails, and a switch breaks no connection.

mod held;
mod site;
mod upgrades;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use shoal_tests::{Capture, Shape, canary, eventually, footprint, in_lab};
use std::fs;

use site::{Load, SETTLE_TIMEOUT, Site};

const TUNNEL: &str = "nsenter --net=/run/shoal/netns/tunnel";
/// Debian's `/etc/nftables.conf`.
const RELOAD: &str =
    "nft 'flush ruleset; table inet filter { chain input { type filter hook input priority filter; }; }'";
const CLOSE_PORT: &str =
    "nft 'table inet closed { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }'";
const SHARE_PORT: &str = "ip link add other up type vxlan id 7 dstport 4789";
/// 1500 bytes less those of VXLAN, and less those of WireGuard too.
const PLAIN_MTU: u32 = 1450;
const ENCRYPTED_MTU: u32 = 1390;

#[test]
fn nothing_leaves_a_host_in_clear_and_a_switch_of_the_transport_breaks_no_connection() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let site = Site::open(lab, "")?.with_bare_service()?;
        let capture = Capture::start(lab)?;
        outlives_daemons_tunnels_and_rules(&site)?;
        returns_after_a_reboot_without_a_manager(&site)?;
        capture.has_no_canary()?;
        drop(capture);
        switches_both_ways(&site)?;
        founds_no_cluster_at_a_taken_port(&site)
    })
}

fn founds_no_cluster_at_a_taken_port(site: &Site<'_>) -> anyhow::Result<()> {
    site.sh("w2", "shoal leave --force")?;
    // The kernel frees the tunnel's port a moment later.
    site.soon("w2", SHARE_PORT)?;
    let said = site.lab.shoal("w2", ["init", "--advertise-addr", "172.31.0.102"])?.failure(4)?;
    ensure!(said.contains("\"other\"") && said.contains("shoal init --data-path-port"), "{said}");
    site.sh("w2", "shoal init --advertise-addr 172.31.0.102 --data-path-port 4790").map(drop)
}

/// The proxy of w2 decrypts the request, and passes it on to w1.
fn ask_route(site: &Site<'_>) -> anyhow::Result<()> {
    let curl = "curl -sSfk --noproxy '*' -m 2 --resolve bare.test:443:172.31.0.102 https://bare.test/";
    site.soon("w2", &format!("{curl} -H 'X-Secret: {}'", canary("route"))).map(drop)
}

fn outlives_daemons_tunnels_and_rules(site: &Site<'_>) -> anyhow::Result<()> {
    let (lab, tasks) = (site.lab, site.tasks()?);
    site.has_mtu(&tasks, ENCRYPTED_MTU)?;
    let mut load = site.load(&tasks)?;
    ask_route(site)?;

    lab.lab(["kill", "m1", "w1", "w2"])?.success()?;
    load.goes_on().context("without daemons")?;
    lab.lab(["start", "m1", "w1", "w2"])?.success()?;
    for host in ["w1", "w2"] {
        kill_tunnel(site, host)?;
        load.goes_on().with_context(|| format!("after the end of the tunnel of {host}"))?;
    }
    load.end()?;
    for host in ["w1", "w2"] {
        // A host without its table resets the connections that it has translated.
        let _lost = site.load(&tasks)?;
        site.sh(host, RELOAD)?;
        site.soon(host, "nft list chain inet shoal pre | grep -q 7000")?;
        site.load(&tasks).and_then(Load::end).with_context(|| format!("after a reload of the firewall of {host}"))?;
        ask_route(site)?;
    }
    Ok(())
}

/// The kernel's WireGuard has no process, so its link is deleted.
fn kill_tunnel(site: &Site<'_>, host: &str) -> anyhow::Result<()> {
    let is_tunnel = |pid: &u32| {
        fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.split('\0').nth(1) == Some("tunnel"))
    };
    let Some(pid) = footprint::processes(site.lab, host)?.into_iter().find(is_tunnel) else {
        return site.sh(host, &format!("{TUNNEL} ip link delete wg0")).map(drop);
    };
    Ok(kill_process(Pid::from_raw(i32::try_from(pid)?).context("a process id")?, Signal::KILL)?)
}

fn returns_after_a_reboot_without_a_manager(site: &Site<'_>) -> anyhow::Result<()> {
    let (lab, tasks) = (site.lab, site.tasks()?);
    // These connections send canaries to a host that is off, and then to one that starts.
    let _lost = site.load(&tasks)?;
    lab.lab(["power-off", "m1"])?.success()?;
    lab.lab(["power-off", "w1"])?.success()?;
    lab.lab(["start", "w1"])?.success()?;
    site.load(&tasks)?.end()?;
    ask_route(site)?;
    lab.lab(["start", "m1"])?.success()?;
    site.soon("m1", "shoal node update --label-add led=again m1; [ $(shoal node ls | grep -c Ready) = 3 ]").map(drop)
}

fn switches_both_ways(site: &Site<'_>) -> anyhow::Result<()> {
    let (lab, tasks) = (site.lab, site.tasks()?);
    let mut first = site.load(&tasks)?;
    let said = site.sh("m1", "shoal cluster update --encrypted=false")?;
    ensure!(said.contains("in clear"), "{said}");
    site.has_mtu(&tasks, PLAIN_MTU)?;

    // These connections agree on segments that will not fit the tunnel.
    let mut second = site.load(&tasks)?;
    let (control, mut paths) = (Capture::start(lab)?, site.paths());
    paths.insert("route".to_owned());
    first.goes_on()?;
    ask_route(site)?;
    let seen = control.in_clear()?;
    ensure!(seen == paths, "a plain cluster shows only {seen:?}");
    drop(control);

    site.sh("m1", CLOSE_PORT)?;
    waits_for_the_port(site)?;
    site.sh("m1", &format!("{SHARE_PORT}; nft delete table inet closed"))?;
    // The switch would come within a round of the trial, which is a second.
    site.sh("m1", "timeout 5 shoal cluster update --encrypted || [ $? = 124 ]")?;
    waits_for_the_port(site)?;
    site.has_mtu(&tasks, PLAIN_MTU)?;
    second.goes_on()?;
    site.sh("m1", "ip link delete other")?;
    let said = site.sh("m1", "shoal cluster update --encrypted")?;
    ensure!(said.contains("are encrypted"), "{said}");
    site.has_mtu(&tasks, ENCRYPTED_MTU)?;
    second.goes_on()?;

    let capture = Capture::start(lab)?;
    ask_route(site)?;
    first.end_after_switch()?;
    second.end_after_switch()?;
    capture.has_no_canary()?;
    site.still_has(&tasks)
}

/// No connection passes m1.
fn waits_for_the_port(site: &Site<'_>) -> anyhow::Result<()> {
    eventually("doctor names the closed host alone", SETTLE_TIMEOUT, || {
        // The command would wait for half a minute.
        site.sh("m1", "timeout 3 shoal cluster update --encrypted || [ $? = 124 ]")?;
        let found = site.lab.shoal("m1", ["doctor", "--format", "{{.Code}} {{.Message}}"])?;
        let is_named = |line: &str| line.starts_with("NotEncrypted") && line.contains("open between m1 and the other");
        ensure!(found.stdout.lines().any(is_named), "{found}");
        Ok(())
    })
}
