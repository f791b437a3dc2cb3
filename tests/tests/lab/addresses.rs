//! Addresses that last. The judges are `ip address` in each task, and clients that never resolve a name again.

mod group;
mod growth;

use std::{fs, thread, time::Duration};

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, eventually, in_lab};

pub(super) use group::import_tools;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

const FILE: &str = r#"
x-common: &common {image: page, deploy: {update_config: {monitor: 0s}}}
services:
  client: {<<: *common, command: idle}
  front:
    image: page
    command: serve
    networks: {default: {ipv4_address: 10.9.0.2}}
    deploy: {endpoint_mode: vip, update_config: {monitor: 0s}}
  own:
    image: page
    command: serve
    networks: {default: {ipv4_address: 10.9.0.3, ipv6_address: "fd09::3"}}
    deploy: {update_config: {monitor: 0s}}
networks:
  default: {enable_ipv6: true, ipam: {config: [{subnet: 10.9.0.0/24}, {subnet: "fd09::/64"}]}}
"#;

fn sh(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-c", line])?.success()
}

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
        ensure!(taken.failure(4)?.contains("in use by task shop_own.1"));
        let claim = |name| {
            lab.shoal(
                "m1",
                format!("service create -d --name {name} --network name=shop_default,ip=10.9.0.77 page idle")
                    .split(' '),
            )
        };
        let both = thread::scope(|threads| {
            ["a", "b"].map(|name| threads.spawn(move || claim(name))).map(|it| it.join().expect("no panic"))
        });
        ensure!(
            both.into_iter().flatten().filter(|it| it.status.success()).count() == 1,
            "two commands claim one address"
        );

        lab.lab(["power-off", "m1", "w1"])?.success()?;
        lab.lab(["start", "m1", "w1"])?.success()?;
        all_answer("a reboot of all hosts")
    })
}

#[test]
fn a_fixed_address_leaves_a_silent_host_and_a_network_names_and_reaches_what_is_outside() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        let run = |line: &str| lab.shoal("m1", line.split_whitespace())?.success();
        let get = |from: &str, url: &str| run(&format!("exec {from} timeout 2 wget -qO- http://{url}/"));
        let gets = |from: &str, url: &str, page: &str| {
            eventually(&format!("{url} leads to {page}"), SETTLE_TIMEOUT, || {
                let got = get(from, url)?;
                ensure!(got.trim() == page, "{got}");
                Ok(())
            })
        };
        run("network create -d overlay --attachable --subnet 10.9.0.0/24 --host-add db=172.31.0.11 net")?;
        run("network create -d overlay --attachable --subnet 10.9.1.0/24 --internal closed")?;
        run("network create -d overlay --subnet 10.9.2.0/24 --policy enforce strict")?;
        run("run -d --name client --network net page idle")?;
        run("run -d --name inmate --network closed page idle")?;
        run("service create --name confined --network strict --constraint node.hostname==m1 page idle")?;
        sh(
            lab,
            "m1",
            "mkdir /run/www; echo host >/run/www/index.html; cd /run/www; busybox httpd -p 80; busybox httpd -p 127.0.0.1:81",
        )?;
        gets("client", "db", "host")?;
        gets("client", "10.9.0.1", "host")?;
        for (from, to) in [("client", "10.9.0.1:81"), ("inmate", "10.9.1.1"), ("confined.1", "10.9.2.1")] {
            ensure!(get(from, to).is_err(), "{from} reaches {to}");
        }
        sh(
            lab,
            "m1",
            "nft 'table inet mine { chain in { type filter hook input priority 0; tcp dport 80 reject; }; }'",
        )?;
        ensure!(get("client", "10.9.0.1").is_err(), "the host's input rules do not count");

        // The database moves into the cluster.
        let fixed = "--endpoint-mode dnsrr --network name=net,ip=10.9.0.53 --constraint node.hostname!=m1";
        run(&format!("service create --name db {fixed} --hostname {{{{.Node.Hostname}}}} page serve"))?;
        let first = run("exec db.1 hostname")?.trim().to_owned();
        let other = if first == "w1" { "w2" } else { "w1" };
        gets("client", "db", &first)?;
        // Its task runs on without the daemon.
        lab.lab(["kill", &first])?.success()?;
        gets("client", "10.9.0.53", other)?;
        lab.lab(["start", &first])?.success()?;
        run(&format!("service create --name late --network net --constraint node.hostname=={first} page idle"))?;
        gets("late.1", "10.9.0.53", other)?;
        gets("client", "db", other)
    })
}
