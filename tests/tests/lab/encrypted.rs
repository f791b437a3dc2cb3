//! Encrypted overlays: nothing leaves a host in clear, and no packet is lost when hosts change their keys.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab_without_cluster};
use std::{thread, time::Duration};

const HOSTS: [&str; 3] = ["m1", "m2", "m3"];
const M1: &str = "172.31.0.11";
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Each turn takes 30 s.
const KEY_ROTATION_TIMEOUT: Duration = Duration::from_secs(50);
/// The first two turns begin, and end, in these 70 s. A count instead of a deadline, because `ping` does not wait for the
/// answer to what it sends right before a deadline, and calls it lost.
const PING: [&str; 8] = ["ping", "-q", "-i", "0.02", "-c", "3500", "-W", "2"];
/// Counts datagrams on the underlay: VXLAN in clear, and WireGuard.
const COUNTERS: &str = "table inet witness {
    chain in { type filter hook input priority -300; udp dport 4789 counter; udp dport { 14789, 14790 } counter; }
    chain out { type filter hook postrouting priority 300; udp dport 4789 counter; udp dport { 14789, 14790 } counter; }
}";

#[test]
fn what_hosts_send_one_another_is_encrypted_and_outlives_their_keys() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 3, workers: 0 }, |lab| {
        lab.shoal("m1", ["init", "--encrypted", "--key-life", "30s"])?.success()?;
        let token = lab.shoal("m1", ["join-token", "-q", "worker"])?.success()?;
        for host in ["m2", "m3"] {
            lab.shoal(host, ["join", "--token", token.trim(), M1])?.success()?;
        }
        lab.import("page")?;
        for host in HOSTS {
            lab.exec(host, ["nft", COUNTERS])?.success()?;
        }
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "green"])?.success()?;
        let web = ["service", "create", "--name", "web", "--mode", "global", "--network", "green", "page", "serve"];
        lab.shoal("m1", web)?.success()?;
        let (task, _) = task(lab, "m1")?;
        let vip = "{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}";
        let vip = lab.shoal("m1", ["service", "inspect", "--format", vip, "web"])?.success()?;
        let url = format!("http://{}/", vip.trim().split('/').next().unwrap_or_default());
        for _ in 0..9 {
            lab.inside("m1", &task, ["curl", "-sS", "--fail", "--max-time", "3", &url])?.success()?;
        }
        eventually("every host answers through its tunnel", SETTLE_TIMEOUT, || {
            let network = lab.shoal("m1", ["network", "inspect", "green"])?.json::<Value>()?;
            let hosts = network[0]["Hosts"].as_object().context("its hosts")?.clone();
            ensure!(hosts.len() == 3 && hosts.values().all(|host| host["KernelAgrees"] == true), "{hosts:?}");
            Ok(())
        })?;
        // 1500 bytes less those of WireGuard and of VXLAN.
        let mtu = lab.shoal("m1", ["run", "--rm", "--network", "green", "page", "cat", "/sys/class/net/eth0/mtu"])?;
        ensure!(mtu.success()?.trim() == "1390");
        let ported = "service create -d --replicas 0 --name ported --network green -p 8081:80 page";
        let said = lab.shoal("m1", ported.split(' '))?;
        ensure!(said.status.success() && !said.stderr.contains("in clear"), "{said}");
        ensure!(!said.stderr.contains("unencrypted"), "{said}");
        let said = lab.shoal("m1", "service create -d --replicas 0 --name bare -p 8082:80 page".split(' '))?;
        ensure!(said.status.success() && said.stderr.contains("--network-add NETWORK bare"), "{said}");
        keeps_packets_while_keys_turn(lab)?;
        outlives_the_daemon_and_its_rules(lab)?;
        for host in HOSTS {
            let counted = lab.exec(host, ["nft", "list", "table", "inet", "witness"])?.success()?;
            let rules = counted.lines().filter(|line| line.contains("counter"));
            for rule in rules {
                let (in_clear, none) = (rule.contains("4789 counter"), rule.contains("packets 0 "));
                ensure!(in_clear == none, "{host}: {counted}");
            }
        }
        Ok(())
    })
}

/// The task on this host: its namespace and its address.
fn task(lab: &Lab, host: &str) -> anyhow::Result<(String, String)> {
    let tasks = lab.shoal("m1", ["service", "ps", "--format", "json", "web"])?.json::<Value>()?;
    let task = tasks.iter().find(|task| task["Node"] == host && task["State"] == "running");
    let task = task.with_context(|| format!("a task on {host}: {tasks:?}"))?;
    let text = |value: &Value| value.as_str().map(ToOwned::to_owned).context("text");
    Ok((text(&task["ID"])?, text(&task["Endpoints"][0]["IPv4"])?))
}

fn turned(lab: &Lab) -> anyhow::Result<String> {
    let info = lab.shoal("m1", ["info", "--format", "json"])?.json::<Value>()?.into_iter().next().context("one")?;
    Ok(info["Swarm"]["Cluster"]["KeysSince"].as_str().context("when the keys turned")?.to_owned())
}

fn keeps_packets_while_keys_turn(lab: &Lab) -> anyhow::Result<()> {
    let ((from, _), (_, to)) = (task(lab, "m1")?, task(lab, "m2")?);
    let first = turned(lab)?;
    thread::scope(|scope| {
        let ping = scope.spawn(|| lab.inside("m1", &from, PING.into_iter().chain([&*to]))?.success());
        let second = eventually("the keys turn", KEY_ROTATION_TIMEOUT, || {
            let now = turned(lab)?;
            ensure!(now != first, "still those of {first}");
            Ok(now)
        })?;
        let said = ping.join().map_err(|_| anyhow::anyhow!("ping panicked"))??;
        ensure!(said.contains(" 0% packet loss"), "{said}");
        ensure!(turned(lab)? != second, "the keys turned only once");
        Ok(())
    })
}

fn outlives_the_daemon_and_its_rules(lab: &Lab) -> anyhow::Result<()> {
    let ((from, _), (_, to)) = (task(lab, "m2")?, task(lab, "m3")?);
    let reaches = || lab.inside("m2", &from, ["ping", "-q", "-c", "5", "-i", "0.1", "-W", "2", &to])?.success();
    lab.lab(["kill", "m2"])?.success()?;
    reaches()?;
    lab.lab(["start", "m2"])?.success()?;
    reaches()?;
    // Whoever removes the tunnels cuts the containers off, until they are there again.
    let tunnel = "--net=/run/shoal/netns/tunnel";
    let links = lab.exec("m2", ["nsenter", tunnel, "ip", "-brief", "link"])?.success()?;
    let mut deleted = 0;
    for link in links.split_whitespace().filter(|word| word.starts_with("wg")) {
        // The daemon may just have deleted that of an earlier turn.
        deleted += usize::from(lab.exec("m2", ["nsenter", tunnel, "ip", "link", "del", link])?.status.success());
    }
    ensure!(deleted > 0, "{links}");
    eventually("the tunnels are there again", SETTLE_TIMEOUT, reaches)?;
    Ok(())
}
