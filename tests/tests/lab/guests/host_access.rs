//! What host access lets into an overlay: the host, as for a kubelet's probe, and what it translates, as kube-proxy does.

use anyhow::ensure;
use serde_json::json;
use shoal_tests::{Capture, Lab, Shape, canary, eventually, in_lab, runtimes::Plugin};

use super::{SETTLE_TIMEOUT, members, places};

const W1: &str = "172.31.0.101";

fn sh(lab: &Lab, host: &str, lines: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-ec", &format!("exec 2>&1; {lines}")])?.success()
}

fn curl(place: &str) -> String {
    format!("curl -gsSf --max-time 2 http://{place}")
}

fn answers(lab: &Lab, host: &str, command: &str) -> anyhow::Result<String> {
    eventually(command, SETTLE_TIMEOUT, || sh(lab, host, command))
}

#[test]
fn a_host_reaches_its_overlay_and_lets_nobody_else_in() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let service = "service create -q --no-resolve-image --update-monitor 0s --constraint node.role==manager";
        let create = format!(
            "shoal network create -d overlay --attachable --subnet 10.20.0.0/24 --subnet fd20::/64 blue
             shoal network create -d overlay --attachable red
             shoal {service} --name web --network blue page serve"
        );
        sh(lab, "m1", &create)?;
        let (web, w1) = (members(lab, "blue")?["web.1"].clone(), Plugin::on(lab, "w1"));
        ensure!(sh(lab, "m1", "shoal network export cni blue")?.contains("--host-access blue"));
        sh(lab, "m1", &format!("! {}; shoal network update --host-access blue", curl(&web)))?;
        ensure!(!sh(lab, "m1", "shoal network export cni blue")?.contains("warning"));

        // Without a container, w1 is not on the network. The counter sees what would leave it in clear.
        let misled = format!(
            "table ip misled {{ chain out {{ type nat hook output priority -110; tcp dport 81 dnat to {web}:80; }}
                chain post {{ type filter hook postrouting priority 200; ip daddr {web} counter; }}; }}"
        );
        sh(lab, "w1", &format!("ip route add 10.0.0.0/7 dev eth0; nft '{misled}'"))?;
        let leaves = |place: &str| {
            let count = "nft list table ip misled | grep -o 'packets [0-9]*'";
            sh(
                lab,
                "w1",
                &format!("was=$({count}); curl -s -m 0.3 http://{place} || true; [ \"$was\" != \"$({count})\" ]"),
            )
        };
        eventually("nothing leaves for the overlay", SETTLE_TIMEOUT, || {
            ensure!(leaves(&web).is_err() && leaves("172.31.0.11:81").is_err());
            Ok(())
        })?;
        // A route of the host's own wins, and then only what another program has translated is dropped.
        sh(lab, "w1", &format!("ip route add {web} via 172.31.0.1"))?;
        leaves(&web)?;
        ensure!(leaves("172.31.0.11:81").is_err());
        sh(lab, "w1", &format!("ip route del {web}"))?;
        sh(lab, "w1", "ip route del 10.0.0.0/7; nft delete table ip misled")?;

        w1.create("pod")?;
        let pod = w1.add("pod", &w1.config("blue", &json!({}))?)?;
        let serve = "mkdir /run/www; echo pod >/run/www/index.html; ip netns exec pod busybox httpd -h /run/www";
        ensure!(sh(lab, "w1", &format!("{serve}; {}", curl(&pod)))? == "pod\n", "the first probe passes");
        for place in places(lab, "blue", "web")?.iter().filter(|place| *place != "web") {
            answers(lab, "w1", &curl(place))?;
            answers(lab, "m1", &curl(place))?;
        }
        sh(lab, "w1", "ip route del 10.20.0.0/24")?;
        answers(lab, "w1", &curl(&web))?;
        // This network has no VIP, which takes another path through the kernel.
        let bare = "shoal network create -d overlay --attachable -o host-access --subnet 10.21.0.0/24 bare
                     shoal run -d --network bare --ip 10.21.0.9 page serve";
        sh(lab, "m1", bare)?;
        sh(lab, "w1", "shoal run -d --network bare page idle")?;
        answers(lab, "w1", &curl("10.21.0.9"))?;
        let pulled = sh(lab, "w1", "! shoal image pull 10.21.0.9:80/page")?;
        ensure!(pulled.contains("no registry is asked on an overlay"), "{pulled}");
        let trace = sh(lab, "m1", "shoal trace node:w1 web:80")?;
        ensure!(trace.contains("out through wg"), "{trace}");

        let rules = format!(
            "table ip kube {{ chain pre {{ type nat hook prerouting priority -110; jump services; }}
                chain out {{ type nat hook output priority -110; jump services; }}
                chain services {{ ip daddr 10.96.0.1 dnat to {web}; tcp dport 30080 dnat to {web}:80; }}; }}"
        );
        sh(lab, "w1", &format!("sysctl -qw net.ipv4.ip_forward=1; ip route add 10.96.0.0/16 dev eth0; nft '{rules}'"))?;
        let own = sh(lab, "w1", &curl("10.96.0.1/cgi-bin/client"))?.trim().to_owned();
        ensure!(own.starts_with("10.20.0.") && own != pod, "{own}");
        sh(lab, "w1", &format!("ip netns exec pod {}", curl("10.96.0.1")))?;
        lab.at_switch(["sh", "-c", &curl(&format!("{W1}:30080"))])?.success()?;

        // Each of these has a control above.
        let routed = format!("ip route add 10.20.0.0/24 via {W1}; ! {}", curl(&web));
        lab.at_switch(["sh", "-ec", &routed])?.success()?;
        for network in ["red", "bridge"] {
            let run = format!("shoal run --rm --init --network {network} page timeout 2 wget -qO-");
            answers(lab, "w1", &format!("{run} http://{W1}:30080"))?;
            sh(lab, "w1", &format!("! {run} http://{web}"))?;
        }
        sh(
            lab,
            "w1",
            &format!("busybox httpd -p 8000 -h /run/www; ip netns exec pod {}", curl(&format!("{W1}:8000"))),
        )?;
        sh(lab, "w1", &format!("! ip netns exec pod {}", curl(&format!("{own}:8000"))))?;

        let closed = format!("! {}", curl(&web));
        ensure!(sh(lab, "m1", "shoal network update --policy enforce blue")?.contains("cuts the hosts off"));
        answers(lab, "w1", &closed)?;
        ensure!(sh(lab, "m1", "! shoal trace node:w1 web:80")?.contains("PolicyDenies"));
        sh(lab, "m1", "shoal network update --policy open blue")?;
        answers(lab, "w1", &curl(&web))?;
        sh(lab, "m1", "shoal network update --host-access=false blue")?;
        answers(lab, "w1", &closed)?;
        sh(lab, "w1", "ip netns pids pod | xargs kill")?;
        a_guest_keeps_its_mtu_when_the_cluster_is_encrypted(lab)
    })
}

/// The runtime's link cannot follow, so the guest's largest packets cross the tunnel in fragments.
fn a_guest_keeps_its_mtu_when_the_cluster_is_encrypted(lab: &Lab) -> anyhow::Result<()> {
    let tunnel = "nsenter --net=/run/shoal/netns/tunnel ip link show wg0";
    let on_both = |script: &str| ["m1", "w1"].into_iter().try_for_each(|host| answers(lab, host, script).map(drop));
    sh(lab, "m1", "shoal cluster update --encrypted=false")?;
    on_both(&format!("! {tunnel}"))?;
    let w1 = Plugin::on(lab, "w1");
    w1.create("wide")?;
    w1.add("wide", &w1.config("bare", &json!({}))?)?;
    let in_clear = || {
        let capture = Capture::start(lab)?;
        answers(lab, "w1", "ip netns exec wide ping -M dont -c 1 -W 2 -s 1422 10.21.0.9")?;
        answers(lab, "w1", &format!("ip netns exec wide {}", curl(&format!("10.21.0.9/?{}", canary("guest")))))?;
        answers(lab, "w1", &curl(&format!("10.21.0.9/?{}", canary("host"))))?;
        capture.in_clear()
    };
    let seen = in_clear()?;
    ensure!(seen.iter().eq(["guest", "host"]), "a plain cluster shows only {seen:?}");
    sh(lab, "m1", "shoal cluster update --encrypted")?;
    on_both(tunnel)?;
    let seen = in_clear()?;
    ensure!(seen.is_empty(), "{seen:?} cross the hosts' network in clear");
    Ok(())
}
