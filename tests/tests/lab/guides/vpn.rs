//! `docs/guides/vpn.md`.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{eventually, in_lab_without_cluster};

use super::{Guide, M1, SETTLE_TIMEOUT, SHAPE};

/// Hosts share the machine's /etc. They admit only the VPN, and only the worker can begin.
const PREPARE: &str = r#"mount -t tmpfs -o mode=700 tmpfs /etc/wireguard
nft 'table inet outside { chain in { type filter hook input priority 0;
    iifname "eth0" ct state new udp dport 51820 accept; iifname "eth0" ct state new drop; }; }'"#;
/// A VPN in user space would keep the command's output open.
const TO_A_FILE: &str = "exec >>vpn.log 2>&1";

#[test]
fn hosts_that_are_joined_by_a_vpn_form_a_cluster() -> anyhow::Result<()> {
    in_lab_without_cluster(SHAPE, |lab| {
        let mut guide = Guide::open(lab, "vpn")?;
        guide.blocks.push_front(guide.blocks[0].clone());
        let (manager, worker) = (guide.next("m1", PREPARE)?, guide.next("w1", PREPARE)?);
        let log = guide.dir.join("vpn.log");
        let said = || std::fs::read_to_string(&log).unwrap_or_default();
        guide.next("m1", &format!("{TO_A_FILE}; PEER_KEY={worker}")).with_context(said)?;
        let token = guide.sh("m1", "shoal join-token -q worker")?.success()?;
        guide.next("w1", &format!("{TO_A_FILE}; MANAGER={M1}; PEER_KEY={manager}TOKEN={token}")).with_context(said)?;
        lab.import_with("page", &[r#"CMD ["serve"]"#])?;
        guide.next("m1", "IMAGE=page")?;
        // 1500 bytes less those of the VPN and of plain VXLAN; a second tunnel would leave 1310. Ping adds IP and ICMP.
        let script = r#"[ "$(cat /sys/class/net/eth0/mtu)" = 1370 ]; ping -q -c 1 -W 2 -s 1342 "$0"; timeout 2 wget -qO- http://web/"#;
        eventually("the tasks talk", SETTLE_TIMEOUT, || {
            let mut tasks = lab.shoal("m1", ["service", "ps", "--format", "json", "web"])?.json::<Value>()?;
            tasks.retain(|task| task["State"] == "running");
            ensure!(tasks.len() == 2, "{tasks:?}");
            for (from, to) in tasks.iter().zip(tasks.iter().rev()) {
                let (from, to) = from["ID"].as_str().zip(to["Endpoints"][0]["IPv4"].as_str()).context("a task")?;
                lab.shoal("m1", ["exec", from, "sh", "-ec", script, to])?.success()?;
            }
            Ok(())
        })?;
        guide.end()
    })
}
