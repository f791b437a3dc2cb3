//! A cluster whose hosts reach each other over IPv6 only. Its containers still have IPv4.

use anyhow::{Context as _, ensure};
use shoal_tests::{Capture, Lab, Shape, canary, eventually, in_ipv6_lab};
use std::time::Duration;

const M1: &str = "fd5a:10ab::b";
const W1: &str = "fd5a:10ab::65";

#[test]
fn hosts_without_ipv4_are_a_cluster_with_overlays_and_published_ports() -> anyhow::Result<()> {
    in_ipv6_lab(Shape { managers: 1, workers: 2 }, |lab| {
        ["m1", "w1", "w2"].into_iter().try_for_each(|host| prefer_temporary_address(lab, host))?;
        super::first::tell(lab)?;
        publishes(lab)?;
        reaches_out(lab)?;
        encrypts(lab)?;
        joins(lab)
    })
}

/// Desktop systems and some servers connect from a temporary address, which is gone after a reboot.
fn prefer_temporary_address(lab: &Lab, host: &str) -> anyhow::Result<()> {
    let script = "cd /proc/sys/net/ipv6/conf/eth0; echo 2 >use_tempaddr; echo 0 >accept_dad
        ip address change $(ip -o -6 address show eth0 scope global | sed 's/.*inet6 //; s/ .*//') dev eth0 nodad mngtmpaddr";
    lab.exec(host, ["sh", "-ec", script])?.success()?;
    eventually("the host has a temporary address", Duration::from_secs(10), || {
        lab.exec(host, ["sh", "-c", "ip -6 address show eth0 temporary -tentative | grep inet6"])?.success().map(drop)
    })
}

/// The lab's switch stands for the world outside. The project's server listens only at 0.0.0.0.
fn reaches_out(lab: &Lab) -> anyhow::Result<()> {
    let file = "services: {app: {image: page, pull_policy: never, command: serve 0.0.0.0:80, ports: [8081:80], \
                deploy: {placement: {constraints: [node.hostname==m1]}}}}";
    let up = format!("mkdir /run/shop; cd /run/shop; echo '{file}' >compose.yaml; shoal up; shoal up");
    lab.exec("m1", ["sh", "-ec", &up])?.success()?;
    let inside = "cd /run/shop; shoal compose exec -T app sh -ec 'ping -c1 -W2 fd5a:10ab::1; ! ping -6 -c1 -W2 app && ! ping -6 -c1 -W2 $(hostname)'";
    eventually("the switch and the port answer", Duration::from_secs(10), || {
        for host in [M1, W1] {
            lab.exec("w2", ["curl", "-gsS", "--fail", "--max-time", "3", &format!("http://[{host}]:8081/")])?
                .success()?;
        }
        lab.exec("m1", ["sh", "-ec", inside])?.success().map(drop)
    })
}

fn publishes(lab: &Lab) -> anyhow::Result<()> {
    let create = ["service", "create", "--name", "web", "--constraint", "node.hostname==w2", "-p", "8080:80"];
    lab.shoal("m1", create.into_iter().chain(["page", "serve"]))?.success()?;
    // m1 has no task of the service, so it passes the connection on.
    let url = format!("http://[{M1}]:8080/");
    eventually("the port answers", Duration::from_secs(10), || {
        lab.exec("w1", ["curl", "-gsS", "--fail", "--max-time", "3", &url])?.success()
    })?;
    Ok(())
}

/// Leaves the cluster plain.
fn encrypts(lab: &Lab) -> anyhow::Result<()> {
    lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "green"])?.success()?;
    lab.shoal("w2", ["run", "-d", "--name", "far", "--network", "green", "page", "serve"])?.success()?;
    lab.shoal("m1", ["run", "-d", "--name", "near", "--network", "green", "page", "idle"])?.success()?;
    let talk = |mtu_bytes: u32| {
        // The ping fills a packet.
        let script = format!(
            "grep -x {mtu_bytes} /sys/class/net/eth0/mtu; ping -c 1 -W 2 -s {} far; timeout 2 wget -qO- 'http://far/?{}'",
            mtu_bytes - 28,
            canary("overlay")
        );
        let url = format!("http://[{M1}]:8080/?{}", canary("mesh"));
        eventually("the other host answers", Duration::from_secs(30), || {
            lab.shoal("m1", ["exec", "near", "sh", "-ec", &script])?.success()?;
            lab.exec("m1", ["curl", "-gsS", "--fail", "--max-time", "3", &url])?.success()
        })
    };
    let capture = Capture::start(lab)?;
    // 1500 bytes less 70 for VXLAN over IPv6, and 80 for WireGuard.
    talk(1350)?;
    capture.has_no_canary()?;
    lab.shoal("m1", ["cluster", "update", "--encrypted=false"])?.success()?;
    talk(1430)?;
    let seen = capture.in_clear()?;
    ensure!(seen.iter().eq(["mesh", "overlay"]), "a plain cluster shows only {seen:?}");
    Ok(())
}

fn joins(lab: &Lab) -> anyhow::Result<()> {
    let token = lab.shoal("m1", ["join-token", "--quiet", "worker"])?.success()?;
    let join = |more: &[&str]| lab.shoal("w1", [&["join", "--token", token.trim()], more].concat());
    lab.shoal("w1", ["leave"])?.success()?;
    // VXLAN links of two families cannot reach each other.
    lab.exec("w1", ["ip", "address", "add", "172.31.0.101/24", "dev", "eth0"])?.success()?;
    let refused = join(&["--advertise-addr", "172.31.0.101", M1])?;
    ensure!(!refused.status.success() && refused.stderr.contains("an IPv6 address"), "{refused}");
    // The host has both now, and chooses the family that the manager has.
    let joined = join(&[&format!("[{M1}]:2377")])?;
    ensure!(!joined.stderr.contains("warning"), "{joined}");
    let joined = joined.success()?;
    let node = joined.split(['(', ')']).nth(1).context("the answer names the node")?;
    let node = lab.shoal("m1", ["node", "inspect", node])?.success()?;
    ensure!(node.contains(&format!("\"Addr\": \"{W1}\"")), "{node}");

    lab.shoal("w1", ["leave"])?.success()?;
    let name = format!("echo {M1} manager.test >/run/hosts && mount --bind /run/hosts /etc/hosts");
    lab.exec("w1", ["sh", "-c", &name])?.success()?;
    join(&["--advertise-addr", "eth0", "manager.test"])?.success().map(drop)
}
