//! `docs/guides/gateway.md`.

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};

use super::{Guide, M1, SETTLE_TIMEOUT};
use crate::lab::addresses::import_tools;

#[test]
fn a_laptop_reaches_an_overlay_by_name() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        import_tools(lab)?;
        lab.import("page")?;
        lab.shoal("w2", ["leave"])?.success()?;
        let mut guide = Guide::open(lab, "gateway")?;
        guide.sh("m1", "shoal network create -d overlay --subnet 10.9.0.0/24 back")?.success()?;
        guide.sh("m1", "shoal service create --name web --network back --update-monitor 0s page serve")?.success()?;
        guide.next("m1", "")?;
        guide.next("m1", "export IMAGE=127.0.0.1:1/tools:1")?;
        // Hosts share the machine's /etc, and a VPN in user space would keep the command's output open.
        guide.next(
            "w2",
            &format!(
                "mount -t tmpfs -o mode=700 tmpfs /etc/wireguard; exec >vpn.log 2>&1; HOST={M1} SUBNET=10.9.0.0/24"
            ),
        )?;
        let visit = guide.blocks.pop_front().unwrap_or_default();
        let page = eventually("the laptop gets the page", SETTLE_TIMEOUT, || guide.sh("w2", &visit)?.success())?;
        ensure!(page.trim() == "web-1", "{page}");
        guide.end()
    })
}
