//! Faults between hosts.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab};

use super::{BROKEN, DETECTION_TIMEOUT, finds, overview, says, serve, sh, shoal, traces, with_rule};
use crate::lab::random::SHAPE;

/// The headers take 110 bytes, WireGuard pads to a multiple of 16, and the sizes of pings are 10 apart.
const FITS_IN_1400: &str = "those of 1270 pass";

fn begin(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    shoal(lab, "network create -d overlay --ipv6 app")?;
    serve(lab, "web", "w1", "--network app page idle")?;
    serve(lab, "api", "w2", "--network app -p 8080:80 page serve").map(drop)
}

/// A veth pair passes a batch of the tunnel's datagrams as one packet. A rule that stands for a wire must see each of them.
pub(super) fn send_no_batches(lab: &Lab) -> anyhow::Result<()> {
    lab.hosts().try_for_each(|host| sh(lab, host, "ip link set eth0 gso_max_segs 1").map(drop))
}

#[test]
fn a_trace_names_the_hop_and_the_host_at_which_a_packet_is_lost() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        begin(lab)?;
        for host in lab.hosts() {
            eventually("the port answers", DETECTION_TIMEOUT, || sh(lab, host, "curl -fsS -m 3 127.0.0.1:8080"))?;
        }
        let kernels = || lab.hosts().map(|host| sh(lab, host, SHAPE)).collect::<anyhow::Result<String>>();
        let before = kernels()?;
        let trace = traces(lab, "web api:80", "")?;
        let hops = trace["Hops"].as_array().context("hops")?;
        let names: Vec<&str> =
            hops.iter().filter(|hop| hop["State"] == "ok").filter_map(|hop| hop["Name"].as_str()).collect();
        ensure!(
            names.join(" ") == "name vip source sandbox tunnel underlay firewall backend listener size",
            "{trace:#}"
        );
        ensure!(hops.iter().all(|hop| hop["Saw"] != "it was seen at a later hop"), "{trace:#}");
        let vip =
            shoal(lab, "service inspect api --format json")?.parse::<Value>()?["Endpoint"]["VirtualIPs"][0]["IPv6"]
                .take();
        let v6 = format!("web [{}]:80", vip.as_str().context("a VIP")?);
        let w2 = sh(lab, "w2", "ip -4 -o addr show eth0 | awk '{ sub(\"/.*\", \"\", $4); printf $4 }'")?;
        for ends in
            [&v6, "web.1 api.1", "api api:80", "node:m1 api", "node:m1 node:w1:8080", "web node:w2:8080", "web node:m1"]
        {
            traces(lab, ends, "")?;
        }
        let after = kernels()?;
        ensure!(after == before, "traces have changed a kernel from\n{before}\nto\n{after}");

        with_rule(lab, "w2", "input", "udp dport 4789 drop", || {
            says(&traces(lab, &v6, "FirewallBlocks firewall w2")?, "rule 1 of chain guard in table inet other")?;
            let shown = lab.shoal("m1", ["trace", "web", "api:80"])?;
            ensure!(
                shown.status.code() == Some(BROKEN) && shown.stdout.lines().all(|line| line.len() <= 80),
                "{shown}"
            );
            // The routing mesh uses the tunnel too.
            says(&traces(lab, "node:m1 node:w1:8080", "FirewallBlocks firewall w2")?, "w2 drops WireGuard from w1")?;
            says(&traces(lab, "api web", "FirewallBlocks answer w2")?, "on the way back")
        })?;
        with_rule(lab, "w1", "output", "udp dport 4789 drop", || {
            traces(lab, "node:m1 node:w1:8080", "PathBroken tunnel w1")?;
            traces(lab, "web api:80", "PathBroken tunnel w1")
        })?;
        with_rule(lab, "w2", "prerouting", "iifname eth0 tcp dport 8080 drop", || {
            traces(lab, "node:m1 node:w1:8080", "")
        })?;
        send_no_batches(lab)?;
        with_rule(lab, "w2", "input", "udp dport 4789 meta length gt 1400 drop", || {
            says(&traces(lab, "web api:80", "PathNarrow size")?, FITS_IN_1400)
        })?;
        with_rule(lab, "w2", "input", "meta length gt 1400 drop", || {
            says(&traces(lab, "node:m1 node:w1:8080", "PathNarrow size")?, "between w1 and w2")
        })?;
        // A machine that is off.
        traces(lab, "web 172.31.0.77:80", "NoAnswer firewall w1")?;
        traces(lab, "node:m1 172.31.0.77:80", "NoAnswer source m1")?;
        with_rule(lab, "w2", "forward", "reject", || {
            traces(lab, "node:m1 node:w2:8080", "FirewallBlocks port w2")?;
            traces(lab, "node:m1 node:w1:8080", "FirewallBlocks firewall w2")?;
            traces(lab, "api node:m1", "FirewallBlocks firewall w2")
        })?;
        with_rule(lab, "w2", "input", "tcp dport 99 drop", || {
            traces(lab, "node:w1 node:w2:99", "NothingListens listener w2")
        })?;

        // The switch delivers to another host what is meant for w2.
        let astray = sh(lab, "m1", "ip -o link show eth0 | grep -o 'ether [^ ]*' | cut -c7-")?;
        sh(lab, "w1", &format!("ip neigh replace {w2} dev eth0 lladdr {astray}"))?;
        traces(lab, "web api:80", "PathBroken underlay w2")?;
        sh(lab, "w1", &format!("ip neigh del {w2} dev eth0"))?;

        shoal(lab, "network create -d overlay --internal vault")?;
        serve(lab, "bank", "w1", "--network vault page idle")?;
        serve(lab, "safe", "w2", "--network vault page serve")?;
        traces(lab, "bank safe:80", "")?;
        traces(lab, "bank 192.0.2.1:80", "NoRoute source w1")?;
        with_rule(lab, "w2", "input", "meta l4proto udp drop", || {
            traces(lab, "bank safe:80", "FirewallBlocks firewall w2")
        })?;

        // The packet needs no daemon on its way. What cannot be seen is not called good.
        traces(lab, "web api:80", "")?;
        let tables = sh(lab, "w2", "nft list tables")?;
        lab.lab(["kill", "w2"])?.success()?;
        let trace: Value =
            serde_json::from_str(&lab.shoal("m1", "trace --format json node:m1 node:w2:8080".split(' '))?.stdout)?;
        let mut of_w2 = trace["Hops"]
            .as_array()
            .context("hops")?
            .iter()
            .filter(|hop| hop["Host"] == "w2" && hop["Name"] != "listener");
        ensure!(of_w2.all(|hop| hop["State"] != "ok"), "{trace:#}");
        ensure!(sh(lab, "w2", "nft list tables; ss -0aH")? == tables);

        // With plain VXLAN, the same rules name the same hosts.
        lab.lab(["start", "w2"])?.success()?;
        shoal(lab, "cluster update --encrypted=false")?;
        eventually("both hosts send plain VXLAN", DETECTION_TIMEOUT, || {
            let trace = traces(lab, "web api:80", "")?;
            ensure!(trace.to_string().contains("in at eth0, in VXLAN"), "{trace:#}");
            Ok(())
        })?;
        with_rule(lab, "w2", "input", "udp dport 4789 drop", || {
            says(&traces(lab, "node:m1 node:w1:8080", "FirewallBlocks firewall w2")?, "w2 drops VXLAN from w1")
        })?;
        with_rule(lab, "w1", "output", "udp dport 4789 drop", || traces(lab, "web api:80", "PathBroken tunnel w1"))
            .map(drop)
    })
}

#[test]
fn hosts_notice_a_broken_path_by_themselves_and_replace_no_task() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        begin(lab)?;
        send_no_batches(lab)?;
        // Its silence is its own business.
        serve(lab, "vpn", "m1", "--network app --sysctl net.ipv4.icmp_echo_ignore_all=1 page idle")?;
        let probed = eventually("both hosts have probed", DETECTION_TIMEOUT, || {
            let overview = overview(lab)?;
            ensure!(overview["Networks"][0]["PathsPassed"] == 2, "{overview}");
            Ok(overview)
        })?;
        ensure!(probed["Transport"] == "encrypted", "{probed}");
        finds(lab, &[])?;

        // The hook `prerouting` stands for a firewall between the hosts: Shoal does not read its rules. It spares m1, which
        // tries its way through the routing mesh only now and then, and would add a finding at a random time.
        with_rule(lab, "w2", "prerouting", "ip saddr 172.31.0.101 udp dport 4789 drop", || {
            says(&finds(lab, &["PathBroken w1", "PathBroken w2"])?[0], "no overlay packet comes back from w2")?;
            for line in ["node ls", "network inspect app", "events --since 5m --until 0s"] {
                let shown = shoal(lab, line)?;
                ensure!(shown.contains("PathBroken"), "{line}: {shown}");
            }
            let deploy = lab.shoal("m1", "service update --label-add seen=yes web".split(' '))?;
            ensure!(deploy.stderr.contains("warning: w1: no overlay packet"), "{deploy}");
            Ok(())
        })?;
        with_rule(lab, "w2", "prerouting", "ip saddr 172.31.0.101 udp dport 4789 meta length gt 1400 drop", || {
            says(&finds(lab, &["PathNarrow w1", "PathNarrow w2"])?[0], FITS_IN_1400)
        })?;
        finds(lab, &[])?;
        ensure!(overview(lab)?["Tasks"] == probed["Tasks"]);
        Ok(())
    })
}
