//! Hosts whose advertised address is on none of their links, as in a cloud.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab_without_cluster};
use std::{fs, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const M1: &str = "198.51.100.11";
const W1: &str = "198.51.100.101";
const W1_LATER: &str = "198.51.100.201";

/// The router translates the addresses of m1 and w1, and sends no host's packets back to it. w2 has a public address on its
/// link. Hosts do not reach each other at their private addresses.
const ROUTER: &str = r#"
for port in m1 w1 w2; do bridge link set dev $port isolated on; done
ip address add 203.0.113.1/24 dev br0
sysctl -q net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.br0.send_redirects=0
nft 'table ip cloud {
    map private { type ipv4_addr : ipv4_addr; elements = { 198.51.100.11 : 172.31.0.11, 198.51.100.101 : 172.31.0.101 }; }
    map public { type ipv4_addr : ipv4_addr; elements = { 172.31.0.11 : 198.51.100.11, 172.31.0.101 : 198.51.100.101 }; }
    chain in { type nat hook prerouting priority dstnat; dnat to ip daddr map @private; }
    chain out { type nat hook postrouting priority srcnat; oifname "br0" snat to ip saddr map @public; }
    chain through {
        type filter hook forward priority filter;
        ip saddr . ip daddr { 172.31.0.11 . 172.31.0.11, 172.31.0.101 . 172.31.0.101 } drop
        ct status & dnat == 0 ct original ip daddr 172.31.0.0/24 drop
    }
}'"#;
const PUBLIC_HOST: &str = "ip -4 address flush dev eth0; ip address add 203.0.113.2/24 dev eth0
    ip route add default via 203.0.113.1";

/// The route of each host chooses its first address.
#[test]
fn hosts_that_advertise_second_addresses_pass_firewalls_that_admit_only_those() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 1, workers: 2 }, |lab| {
        let hosts = [("m1", "172.31.0.201"), ("w1", "172.31.0.202"), ("w2", "172.31.0.203")];
        let firewall = "nft 'table inet outside { chain in { type filter hook input priority filter; ct state established accept
            iifname eth0 meta l4proto udp ip saddr != 172.31.0.201-172.31.0.203 drop; iifname eth0 udp dport != 4789 drop; }; }'";
        for (host, address) in hosts {
            lab.exec(host, ["sh", "-ec", &format!("ip address add {address}/24 dev eth0; {firewall}")])?.success()?;
        }
        shoal(lab, &format!("init --advertise-addr {}", hosts[0].1))?;
        let token = shoal(lab, "join-token -q worker")?;
        for (host, address) in &hosts[1..] {
            lab.shoal(host, ["join", "--token", token.trim(), "--advertise-addr", address, hosts[0].1])?.success()?;
        }
        lab.import("page")?;
        shoal(lab, "network create -d overlay blue")?;
        shoal(lab, "service create --name web --mode global --network blue page serve")?;
        all_talk(lab, 1390)
    })
}

#[test]
fn hosts_behind_a_translating_router_form_a_cluster_and_keep_it_when_an_address_changes() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 1, workers: 2 }, |lab| {
        lab.at_switch(["sh", "-ec", ROUTER])?.success()?;
        lab.exec("w2", ["sh", "-ec", PUBLIC_HOST])?.success()?;
        complete_checksums(lab)?;
        let refused = lab.shoal("m1", ["init", "--advertise-addr", "172.31.0.111"])?;
        ensure!(!refused.status.success() && refused.stderr.contains("no link of this host has"), "{refused}");
        let said = lab.shoal("m1", ["init", "--advertise-addr", M1])?;
        ensure!(said.status.success() && said.stderr.contains("is in no subnet of this host"), "{said}");
        let token = shoal(lab, "join-token -q worker")?;
        let join = |host, flags: &[&str]| lab.shoal(host, [&["join", "--token", token.trim(), M1], flags].concat());
        let refused = join("w1", &["--advertise-addr", "198.51.100.110"])?;
        ensure!(!refused.status.success() && refused.stderr.contains("cannot connect back to the host"), "{refused}");
        let said = join("w1", &[])?;
        ensure!(said.status.success() && !said.stderr.contains("--advertise-addr"), "{said}");
        lab.shoal("w1", ["leave"])?.success()?;
        for said in [join("w1", &["--advertise-addr", W1])?, join("w2", &[])?] {
            ensure!(said.status.success() && !said.stderr.contains("warning"), "{said}");
        }

        lab.import("page")?;
        shoal(lab, "network create -d overlay blue")?;
        shoal(lab, "service create --name web --mode global --network blue page serve")?;
        all_talk(lab, 1390)?;
        shoal(lab, "service create --name greeter --mode global page sh -c hostname;idle")?;
        eventually("the logs of all hosts arrive", SETTLE_TIMEOUT, || {
            let logs = shoal(lab, "service logs greeter")?;
            ensure!(logs.lines().count() == 3, "{logs}");
            Ok(())
        })?;
        shoal(lab, "service create --name door --constraint node.hostname==w1 -p 80:80 page serve")?;
        for address in [M1, W1, "203.0.113.2"] {
            let url = format!("http://{address}/");
            let from = if address == W1 { "m1" } else { "w1" };
            eventually(&url, SETTLE_TIMEOUT, || {
                lab.exec(from, ["curl", "-sSf", "--noproxy", "*", "-m", "2", &url])?.success()
            })?;
        }
        shoal(lab, &format!("service update -d --publish-add {W1}:81:80 door"))?;
        for line in ["doctor", &format!("trace node:w2 {W1}:81")] {
            eventually(line, SETTLE_TIMEOUT, || {
                let said = lab.shoal("m1", line.split(' '))?.to_string();
                ensure!(said.contains("PortTaken") && said.contains("translates"), "{said}");
                Ok(())
            })?;
        }

        lab.lab(["power-off", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        complete_checksums(lab)?;
        lab.lab(["stop", "w1"])?.success()?;
        let moved = format!(
            "bridge link set dev m1 isolated on
             nft 'delete element ip cloud private {{ {W1} }}; add element ip cloud private {{ {W1_LATER} : 172.31.0.101 }}'
             nft 'delete element ip cloud public {{ 172.31.0.101 }}; add element ip cloud public {{ 172.31.0.101 : {W1_LATER} }}'
             conntrack -F"
        );
        lab.at_switch(["sh", "-ec", &moved])?.success()?;
        let settings = format!("advertise-addr = '{W1_LATER}'\nlisten-addr = '172.31.0.101:2377'");
        fs::write(lab.dir("w1")?.join("daemon.toml"), settings)?;
        lab.lab(["start", "w1"])?.success()?;
        all_talk(lab, 1390)?;
        // Plain VXLAN is accepted only from advertised addresses, and so is the trial before the way back.
        shoal(lab, "cluster update --encrypted=false")?;
        all_talk(lab, 1450)?;
        shoal(lab, "cluster update --encrypted")?;
        all_talk(lab, 1390)
    })
}

/// A real network card completes all checksums before a router sees the packet. A veth leaves the inner one of VXLAN open, and
/// the router's NAT then miscalculates the outer one.
fn complete_checksums(lab: &Lab) -> anyhow::Result<()> {
    let complete = |host| lab.exec(host, ["ethtool", "--offload", "eth0", "tx", "off"])?.success().map(drop);
    ["m1", "w1", "w2"].into_iter().try_for_each(complete)
}

fn shoal(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.shoal("m1", line.split(' '))?.success()
}

/// Each task reaches its service by the VIP, and each other task by its name with the largest packet.
fn all_talk(lab: &Lab, mtu_bytes: u32) -> anyhow::Result<()> {
    eventually("the tasks talk", SETTLE_TIMEOUT, || {
        let mut tasks = lab.shoal("m1", ["service", "ps", "--format", "json", "web"])?.json::<Value>()?;
        tasks.retain(|task| task["State"] == "running" && task["DesiredState"] == "Running");
        ensure!(tasks.len() == 3, "{tasks:?}");
        let script = format!(
            r#"grep -x {mtu_bytes} /sys/class/net/eth0/mtu
            all=$(nslookup -type=a tasks.web. | sed -n 's/^Address: \([0-9.]*\)$/\1/p')
            [ "$(echo "$all" | wc -l)" = 3 ]
            for task in $all; do ping -q -c 1 -W 2 -s $(({mtu_bytes} - 28)) $task; done
            timeout 2 wget -qO- http://web/"#
        );
        tasks.iter().try_for_each(|task| {
            let id = task["ID"].as_str().context("its id")?;
            lab.shoal("m1", ["exec", id, "sh", "-ec", &script])?.success().map(drop)
        })
    })
}
