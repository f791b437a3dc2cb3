//! What containers and operators do to their own networks stays, and what harms containers is named.

use anyhow::ensure;
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::time::Duration;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn a_container_keeps_its_routes_and_a_host_its_firewall() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let vpn = ["run", "-d", "--name", "vpn", "--cap-add", "NET_ADMIN", "--restart", "always", "page", "idle"];
        lab.shoal("m1", vpn)?.success()?;
        let plain = ["--sysctl", "net.ipv6.conf.all.disable_ipv6=1", "--dns-option", "timeout:2", "page", "idle"];
        lab.shoal("m1", [&["run", "-d", "--name", "plain"], &plain[..]].concat())?.success()?;
        let fresh = inside(lab, "vpn", "ip route")?;
        inside(lab, "vpn", "ip link add tun0 type bridge && ip link set tun0 up && ip route replace default dev tun0")?;
        let rule = "table inet mine { chain forward { type filter hook forward priority 0; policy drop; }; }";
        lab.exec("m1", ["nft", rule])?.success()?;

        // A new daemon begins with a pass over everything.
        lab.lab(["kill", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        eventually("the rule is named", SETTLE_TIMEOUT, || {
            let node = lab.shoal("m1", ["node", "inspect", "m1"])?.success()?;
            ensure!(node.contains("the policy of chain forward in table inet mine refuses"), "{node}");
            Ok(())
        })?;
        let seen = inside(lab, "plain", "sysctl -n net.ipv6.conf.all.disable_ipv6; grep options /etc/resolv.conf")?;
        ensure!(seen.starts_with("1\n") && seen.contains("timeout:2") && seen.contains("ndots:"), "{seen}");

        lab.shoal("m1", ["network", "create", "more"])?.success()?;
        lab.shoal("m1", ["network", "connect", "--gw-priority", "5", "more", "vpn"])?.success()?;
        let routes = eventually("the second network", SETTLE_TIMEOUT, || {
            inside(lab, "vpn", "ip route | grep eth1 && ip route")
        })?;
        ensure!(routes.contains("default dev tun0"), "{routes}");
        lab.shoal("m1", ["network", "disconnect", "more", "vpn"])?.success()?;
        let bridge = lab.shoal("m1", ["network", "inspect", "bridge"])?.json::<Value>()?;
        ensure!(bridge[0]["Hosts"]["m1"]["KernelAgrees"] == true, "{bridge:?}");

        // The command may end with its container.
        lab.shoal("m1", ["exec", "vpn", "kill", "1"])?;
        eventually("the next start finds the routes of the first", SETTLE_TIMEOUT, || {
            let routes = inside(lab, "vpn", "ip route")?;
            ensure!(routes == fresh, "{routes}");
            Ok(())
        })?;
        // The command waits until the namespace is gone, which happens only after the container's end.
        lab.shoal("m1", ["rm", "-f", "vpn"])?.success().map(drop)
    })
}

fn inside(lab: &Lab, container: &str, script: &str) -> anyhow::Result<String> {
    lab.shoal("m1", ["exec", container, "sh", "-c", script])?.success()
}
