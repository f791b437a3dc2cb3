//! A subnet that grows while it is in use.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{collections::BTreeSet, fs};

use super::{SETTLE_TIMEOUT, sh};

fn file(subnet: &str, more: &str) -> String {
    format!(
        "
services:
  echo:
    image: page
    command: [sh, -c, 'httpd -p 80 -h /www; hostname >/www/index.html; exec nc -ll -p 7 -e cat']
    ports: ['0.0.0.0:7007:7']
    stop_grace_period: 0s
    deploy: {{mode: global, update_config: {{monitor: 0s}}}}
{more}
networks:
  default: {{ipam: {{config: [{{subnet: {subnet}}}]}}}}
"
    )
}

const MORE: &str = "
  more:
    image: page
    command: [serve]
    deploy: {replicas: 12, placement: {constraints: [node.hostname!=w4]}, update_config: {monitor: 0s}}";

/// Each task's namespace with its address, as the kernels have them.
fn addresses(lab: &Lab) -> anyhow::Result<Vec<(String, String, String)>> {
    let mut all = Vec::new();
    for host in lab.hosts() {
        let list = "cd /run/shoal/netns; for ns in task-*; do nsenter --net=$ns ip -4 -o address show eth0 | awk -v ns=$ns '{print ns, $4}'; done";
        let shown = sh(lab, host, list)?;
        all.extend(
            shown
                .lines()
                .filter_map(|it| it.split_once(' '))
                .map(|(ns, net)| (host.to_owned(), ns.to_owned(), net.to_owned())),
        );
    }
    Ok(all)
}

#[test]
fn a_subnet_grows_under_load_and_waits_for_a_host_that_is_cut_off() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 4 }, |lab| {
        lab.import("page")?;
        let dir = lab.dir("m1")?;
        let deploy = |subnet, more, flags: &str| {
            fs::write(dir.join("shop.yml"), file(subnet, more))?;
            sh(lab, "m1", &format!("shoal stack deploy {flags} -c {}/shop.yml shop", dir.display()))
        };
        deploy("10.9.0.16/28", "", "")?;
        let before = addresses(lab)?;
        let on = |host: &str| before.iter().find(|it| it.0 == host).expect("a global service runs everywhere");
        let ip = |host: &str| on(host).2.trim_end_matches("/28");

        // Each client sends numbers on one connection, and stores what comes back.
        let mut clients = Vec::new();
        for (from, to) in [
            ("m1", format!("{} 7", ip("w1"))),
            ("w2", "10.9.0.18 7".to_owned()),
            ("w4", format!("{} 7", ip("w3"))),
            ("w1", "172.31.0.11 7007".to_owned()),
        ] {
            let (out, task) = (dir.join(format!("{from}.echo")), &on(from).1);
            let talk = format!("n=0; while sleep 0.05; do echo $((n += 1)); done | busybox nc {to} >{}", out.display());
            sh(
                lab,
                from,
                &format!("nsenter --net=/run/shoal/netns/{task} sh -c '{talk}' </dev/null >/dev/null 2>&1 &"),
            )?;
            clients.push(out);
        }
        let all_go_on = || {
            clients.iter().try_for_each(|out| {
                let lines = || fs::read_to_string(out).unwrap_or_default().lines().count();
                let had = lines();
                eventually(&format!("{} grows", out.display()), SETTLE_TIMEOUT, || {
                    ensure!(lines() > had + 3);
                    Ok(())
                })
            })
        };
        all_go_on()?;

        lab.lab(["kill", "w4"])?.success()?;
        deploy("10.9.0.0/24", MORE, "--detach")?;
        eventually("doctor names the host", SETTLE_TIMEOUT, || {
            let said = lab.shoal("m1", ["doctor"])?.stdout;
            ensure!(
                said.contains("GrowthWaits") && said.matches("has not confirmed the subnet").count() == 1,
                "{said}"
            );
            Ok(())
        })?;
        let is_old = |net: &str| (17..31).any(|last| net.starts_with(&format!("10.9.0.{last}/")));
        let meanwhile = addresses(lab)?;
        ensure!(meanwhile.iter().all(|(.., net)| is_old(net)), "{meanwhile:?}");
        all_go_on()?;

        lab.lab(["start", "w4"])?.success()?;
        let after = eventually("all tasks have an address in the larger subnet", SETTLE_TIMEOUT, || {
            let after = addresses(lab)?;
            let distinct = BTreeSet::from_iter(after.iter().map(|it| &it.2).filter(|net| net.ends_with("/24")));
            ensure!(after.len() == 17 && distinct.len() == 17, "{after:?}");
            Ok(after)
        })?;
        for (host, task, net) in &before {
            ensure!(
                after.contains(&(host.clone(), task.clone(), net.replace("/28", "/24"))),
                "{task} is gone: {after:?}"
            );
        }
        all_go_on()?;
        for (host, task, net) in after.iter().filter(|it| !is_old(&it.2)) {
            let url = |ip: &str| format!("http://{}/", ip.trim_end_matches("/24"));
            eventually("old and new tasks reach each other", SETTLE_TIMEOUT, || {
                lab.inside("w4", &on("w4").1, ["curl", "-sSf", "-m2", &url(net)])?.success()?;
                lab.inside(host, task, ["curl", "-sSf", "-m2", &url(ip("w4"))])?.success()
            })?;
        }

        let shrunk = deploy("10.9.0.16/28", MORE, "").err().map(|why| format!("{why:#}")).unwrap_or_default();
        ensure!(shrunk.contains("cannot change subnet"), "{shrunk}");
        sh(lab, "m1", "shoal stack rollback shop && shoal network ls | grep 10.9.0.0/24")?;
        all_go_on()
    })
}
