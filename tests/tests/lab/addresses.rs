//! Addresses that last. The judges are `ip address` in each task, and clients that never resolve a name again.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use shoal_tests::{Shape, eventually, in_lab};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

const FILE: &str = r#"
x-common: &common {image: page, deploy: {update_config: {monitor: 0s}}}
services:
  client: {<<: *common, command: idle}
  front: {<<: *common, command: serve, networks: {default: {ipv4_address: 10.9.0.2}}}
  own:
    image: page
    command: serve
    networks: {default: {ipv4_address: 10.9.0.3, ipv6_address: "fd09::3"}}
    deploy: {endpoint_mode: dnsrr, update_config: {monitor: 0s}}
networks:
  default: {enable_ipv6: true, ipam: {config: [{subnet: 10.9.0.0/24}, {subnet: "fd09::/64"}]}}
"#;

#[test]
fn a_slot_keeps_its_address_through_an_update_a_move_and_a_reboot() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let run = |line: &str| lab.shoal("m1", line.split_whitespace())?.success();
        let file = lab.dir("m1")?.join("shop.yml");
        fs::write(&file, FILE)?;
        run(&format!("stack deploy --resolve-image never -c {} shop", file.display()))?;
        run("service create --name web --network shop_default --constraint node.hostname==w1 page serve")?;
        let link = |task: &str| -> anyhow::Result<String> {
            let shown = run(&format!("exec {task} ip -4 -o address show eth0"))?;
            let address = shown.split_whitespace().find_map(|word| word.strip_suffix("/24"));
            Ok(address.with_context(|| shown.clone())?.to_owned())
        };
        let web = eventually("web has an address", SETTLE_TIMEOUT, || link("web.1"))?;
        let all_answer = |after: &str| {
            eventually(&format!("all answer at their addresses after {after}"), SETTLE_TIMEOUT, || {
                for (address, task) in [
                    (&*web, "web.1"),
                    ("10.9.0.2", "shop_front.1"),
                    ("10.9.0.3", "shop_own.1"),
                    ("[fd09::3]", "shop_own.1"),
                ] {
                    let page = run(&format!("exec shop_client.1 timeout 2 wget -qO- http://{address}/"))?;
                    ensure!(page == run(&format!("exec {task} hostname"))?, "{address} leads to {page}");
                }
                ensure!(link("web.1")? == web && link("shop_own.1")? == "10.9.0.3");
                Ok(())
            })
        };
        all_answer("the deploy")?;

        run("service update --force web")?;
        run("service update --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 web")?;
        all_answer("an update and a move")?;

        let taken = lab.shoal("m1", "service create --network name=shop_default,ip=10.9.0.3 page idle".split(' '))?;
        ensure!(!taken.status.success() && taken.stderr.contains("in use by task shop_own.1"), "{taken}");

        lab.lab(["power-off", "m1", "w1"])?.success()?;
        lab.lab(["start", "m1", "w1"])?.success()?;
        all_answer("a reboot of all hosts")
    })
}
