//! A port that a program of the host had first stays that program's.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::fs;

use super::{HOSTS, SETTLE_TIMEOUT, answers, ask};

const M1: &str = HOSTS[0].1;
const W1: &str = HOSTS[1].1;
const STACK: &str = "services:
  git:
    image: page
    command: [serve]
    ports: ['2222:80', '2223:80']
    deploy: {placement: {constraints: [node.hostname==m1]}, update_config: {monitor: 0s}}
";

fn sh(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-c", line])?.success()
}

/// Starts a server of the host, and checks that clients reach it.
fn start_theirs(lab: &Lab, host: &str, address: &str, port: u16) -> anyhow::Result<()> {
    let server = format!("setsid busybox httpd -f -p {port} -h /run/theirs </dev/null >/dev/null 2>&1");
    sh(
        lab,
        host,
        &format!("mkdir -p /run/theirs; cd /run/theirs; echo theirs >index.html; {server} & echo $! >{port}"),
    )?;
    let answer = answers(lab, "m1", &format!("http://{address}:{port}/"))?;
    ensure!(answer == "theirs", "{answer} has taken port {port} of {host}");
    Ok(())
}

fn stop_theirs(lab: &Lab, host: &str, port: u16) -> anyhow::Result<()> {
    sh(lab, host, &format!("kill $(cat /run/theirs/{port})"))?;
    eventually("the server has ended", SETTLE_TIMEOUT, || {
        ensure!(ask(lab, host, &format!("http://127.0.0.1:{port}/")).is_err());
        Ok(())
    })
}

fn is_served(lab: &Lab, address: &str, port: u16) -> anyhow::Result<()> {
    let answer = answers(lab, "m1", &format!("http://{address}:{port}/"))?;
    ensure!(answer != "theirs", "port {port} of {address}");
    Ok(())
}

#[test]
fn a_port_stays_with_the_program_that_had_it_until_a_command_asks_for_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let shoal = |line: &str| lab.shoal("m1", line.split(' '));
        let file = lab.dir("m1")?.join("taken.yml");
        fs::write(&file, STACK)?;
        let up = format!("up -p shop -f {}", file.display());
        for (host, address, port) in [("m1", M1, 2222), ("w1", W1, 2222), ("w1", W1, 80), ("w1", W1, 2224)] {
            start_theirs(lab, host, address, port)?;
        }

        let deploy = format!("stack deploy -c {} shop", file.display());
        for (line, removal) in [
            ("service create --name shop_git -p 2222:80 page serve", Some("service rm shop_git")),
            (&deploy, Some("stack rm shop")),
            (&up, None),
            ("service update shop_git", None),
        ] {
            let refused = shoal(line)?.failure(4)?;
            ensure!(refused.contains("port 2222/tcp of service shop_git is in use by busybox (pid "), "{refused}");
            removal.map(|line| shoal(line)?.success()).transpose()?;
        }
        stop_theirs(lab, "m1", 2222)?;
        let said = shoal(&up)?.success()?;
        ensure!(
            said.contains(&format!("port 2222/tcp at {M1}\n")) && said.contains(&format!("{M1}, {W1}\n")),
            "{said}"
        );
        is_served(lab, M1, 2222)?;
        ensure!(ask(lab, "m1", &format!("http://{W1}:2222/"))? == "theirs");

        shoal("service create --name site --constraint node.hostname==m1 --route a.test:80 page serve")?.success()?;
        let own = "--constraint node.hostname==w1 --restart-delay 200ms -p mode=host,published=2224,target=80";
        let refused = shoal(&format!("service create --name own {own} page serve"))?;
        ensure!(!refused.status.success() && refused.stderr.contains("in use by busybox"), "{refused}");

        lab.lab(["power-off", "w1"])?.success()?;
        let said = shoal(&up)?.success()?;
        ensure!(!said.contains(W1), "a silent host is named: {said}");
        // After a boot, the host's servers start when Shoal has published its other ports, and has tried to start a task.
        lab.lab(["start", "w1"])?.success()?;
        is_served(lab, W1, 2223)?;
        let newest = || shoal("service ps -q own")?.success();
        for _ in 0..2 {
            let before = newest()?;
            eventually("the task is replaced", SETTLE_TIMEOUT * 4, || {
                ensure!(newest()? != before);
                Ok(())
            })?;
        }
        eventually("the proxy listens", SETTLE_TIMEOUT, || {
            sh(lab, "w1", "busybox nc 127.0.0.1 443 </dev/null").map(drop)
        })?;
        for port in [2222, 80, 2224] {
            start_theirs(lab, "w1", W1, port)?;
            stop_theirs(lab, "w1", port)?;
        }

        eventually("doctor names the command", SETTLE_TIMEOUT, || {
            let said = shoal("doctor")?.stdout;
            ensure!(said.contains("PortTaken") && said.contains("shoal up"), "{said}");
            Ok(())
        })?;
        for service in ["shop_git", "site", "--detach own"] {
            shoal(&format!("service update {service}"))?.success()?;
        }
        is_served(lab, W1, 2222)?;
        eventually("the proxy has its port", SETTLE_TIMEOUT, || sh(lab, "w1", "curl -s http://127.0.0.1/").map(drop))?;
        eventually("the task has its port", SETTLE_TIMEOUT * 4, || {
            ask(lab, "m1", &format!("http://{W1}:2224/")).map(drop)
        })
    })
}
