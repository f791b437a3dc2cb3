//! Workers that accept no TCP connection: w1 has a firewall, and w2 is behind a router that masquerades. The only open ports
//! are UDP 4789, and TCP 2377 of the managers.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab_without_cluster};
use std::{fs, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const M1: &str = "172.31.0.11";
/// A worker has its session with only one of them.
const MANAGERS: [&str; 2] = ["m1", "m2"];
const WORKERS: [&str; 2] = ["w1", "w2"];

const FIREWALL: &str = r#"table inet closed {
    chain in {
        type filter hook input priority filter; policy drop
        iifname != "eth0" accept; ct state { established, related } accept; meta l4proto { icmp, icmpv6 } accept
        udp dport 4789 accept
    }
}"#;
const ROUTER: &str = "
ip address add 192.168.7.1/24 dev br0
sysctl -q net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.br0.send_redirects=0
nft 'table ip home {
    chain out { type nat hook postrouting priority srcnat; ip saddr 192.168.7.2 masquerade; }
    chain through { type filter hook forward priority filter; ip daddr 192.168.7.2 ct state != { established, related } drop; }
}'";
const AT_HOME: &str = "ip -4 address flush dev eth0; ip address add 192.168.7.2/24 dev eth0
    ip route add default via 192.168.7.1";

#[test]
fn workers_that_accept_no_connection_are_entered_and_released_to_from_every_manager() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 2, workers: 2 }, |lab| {
        form_cluster(lab)?;
        lab.import("page")?;
        for worker in WORKERS {
            let create = format!(
                "service create --name on{worker} --constraint node.hostname=={worker} --route {worker}.test:80 \
                 --stop-grace-period 1s page sh -c hostname;serve"
            );
            shoal(lab, "m1", &create)?;
            shoal(lab, "m1", &format!("volume create --node {worker} of{worker}"))?;
            shoal(lab, "m1", &format!("run -d --node {worker} --name box{worker} page idle"))?;
            for manager in MANAGERS {
                enter(lab, manager, worker).with_context(|| format!("from {manager} to {worker}"))?;
            }
            release(lab, worker).with_context(|| format!("a release on {worker}"))?;
        }
        shoal(lab, "m1", "network create -d overlay --attachable blue")?;
        shoal(
            lab,
            "m1",
            "service create --name home --constraint node.hostname==w2 --network blue -p 8080:80 page serve",
        )?;
        for host in ["m1", "w1"] {
            shoal(lab, host, &format!("run -d --name on-{host} --network blue page idle"))?;
        }
        w2_serves(lab)?;
        let refused = lab.shoal("m1", ["cluster", "update", "--encrypted=false"])?;
        ensure!(!refused.status.success() && refused.stderr.contains("behind NAT: w2"), "{refused}");

        lab.at_switch(["conntrack", "-F"])?.success()?;
        w2_serves(lab).context("after its router has forgotten it")?;
        for manager in MANAGERS {
            eventually("w2 is entered after its router has forgotten it", SETTLE_TIMEOUT, || {
                enter(lab, manager, "w2")
            })?;
        }
        Ok(())
    })
}

fn shoal(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
    lab.shoal(host, line.split(' '))?.success()
}

fn form_cluster(lab: &Lab) -> anyhow::Result<()> {
    lab.exec("w1", ["nft", FIREWALL])?.success()?;
    for manager in MANAGERS {
        lab.exec(manager, ["nft", FIREWALL])?.success()?;
        lab.exec(manager, ["nft", "add rule inet closed in tcp dport 2377 accept"])?.success()?;
    }
    lab.at_switch(["sh", "-ec", ROUTER])?.success()?;
    lab.exec("w2", ["sh", "-ec", AT_HOME])?.success()?;
    // A veth leaves checksums open, and the router's NAT then miscalculates them.
    for host in MANAGERS.into_iter().chain(WORKERS) {
        lab.exec(host, ["ethtool", "--offload", "eth0", "tx", "off"])?.success()?;
    }
    shoal(lab, "m1", "init")?;
    for (host, role) in [("m2", "manager"), ("w1", "worker"), ("w2", "worker")] {
        let token = shoal(lab, "m1", &format!("join-token -q {role}"))?;
        let said = lab.shoal(host, ["join", "--token", token.trim(), M1])?;
        ensure!(said.status.success() && !said.stderr.contains("--advertise-addr"), "{said}");
    }
    for address in ["172.31.0.101", "192.168.7.2"] {
        let dialled =
            lab.exec("m1", ["curl", "-s", "--noproxy", "*", "-m", "0.5", &format!("http://{address}:2377")])?;
        ensure!(dialled.status.code() == Some(28), "the port does not drop packets: {dialled}");
    }
    Ok(())
}

/// Other hosts begin the connections: on the overlay, and through the routing mesh.
fn w2_serves(lab: &Lab) -> anyhow::Result<()> {
    for (host, address) in [("m1", M1), ("w1", "172.31.0.101")] {
        let ask = format!(
            "shoal exec on-{host} timeout 2 wget -qO- http://home/; curl -sSf --noproxy '*' -m 2 http://{address}:8080/"
        );
        eventually(&format!("w2 answers {host}"), SETTLE_TIMEOUT, || lab.exec(host, ["sh", "-ec", &ask])?.success())?;
    }
    Ok(())
}

/// The id and the host name of the worker's running task.
fn task(lab: &Lab, manager: &str, worker: &str) -> anyhow::Result<(String, String)> {
    let tasks = lab.shoal(manager, ["service", "ps", "--format", "json", &format!("on{worker}")])?.json::<Value>()?;
    let running = tasks.iter().find(|task| task["State"] == "running" && task["DesiredState"] == "Running");
    let id = running.and_then(|task| task["ID"].as_str()).context("a task runs")?;
    let name = shoal(lab, manager, &format!("exec {id} hostname"))?.trim().to_owned();
    ensure!(!name.is_empty(), "exec prints nothing");
    Ok((id.to_owned(), name))
}

fn enter(lab: &Lab, manager: &str, worker: &str) -> anyhow::Result<()> {
    let (_, name) = task(lab, manager, worker)?;
    let logs = shoal(lab, manager, &format!("service logs on{worker}"))?;
    ensure!(logs.contains(&name), "{logs}");
    let volumes = shoal(lab, manager, &format!("volume ls -q --node {worker}"))?;
    ensure!(volumes.contains(&format!("of{worker}")), "{volumes}");
    shoal(lab, manager, &format!("trace node:{worker} {M1}:2377"))?;
    let dir = tempfile::tempdir()?;
    let script = format!(
        "cd {dir}; echo {manager} >sent; shoal cp --node {worker} sent box{worker}:/tmp/file
         shoal cp --node {worker} box{worker}:/tmp/file back; cat back
         shoal port-forward on{worker} 7080:80 >/dev/null 2>&1 &
         trap \"kill $!\" EXIT
         curl -sSf --noproxy '*' -m 5 --retry 5 --retry-connrefused --retry-delay 1 http://127.0.0.1:7080/",
        dir = dir.path().display()
    );
    let said = lab.exec(manager, ["sh", "-ec", &script])?.success()?;
    ensure!(said.ends_with(&format!("{manager}\n{name}\n")), "{said}");
    Ok(())
}

/// The leader asks the worker how its tasks and its proxy answer, and logs each question that fails.
fn release(lab: &Lab, worker: &str) -> anyhow::Result<()> {
    let (old, _) = task(lab, "m1", worker)?;
    shoal(lab, "m2", &format!("service update --env-add RELEASE=2 --update-order start-first on{worker}"))?;
    let (new, name) = task(lab, "m1", worker)?;
    ensure!(new != old, "{old} still runs");
    let page = format!("curl -sSfk --noproxy '*' -m 2 --resolve {worker}.test:443:{M1} https://{worker}.test/");
    eventually("the route leads to the new task", SETTLE_TIMEOUT, || {
        let said = lab.exec("m1", ["sh", "-ec", &page])?.success()?;
        ensure!(said.trim() == name, "{said}");
        Ok(())
    })?;
    for manager in MANAGERS {
        let log = fs::read_to_string(lab.dir(manager)?.join("daemon.log"))?;
        let failed = |line: &&str| line.contains("cannot check a task") || line.contains("cannot get a proxy's counts");
        let failures = Vec::from_iter(log.lines().filter(failed));
        ensure!(failures.is_empty(), "{failures:#?}");
    }
    Ok(())
}
