//! What systemd has a host do before a reboot: `shoal daemon --shutdown`.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{thread, time::Duration};

const RETURN_TIMEOUT: Duration = Duration::from_secs(30);

/// Needs a second, a name and the network to end well, and begins only on SIGINT.
const DATABASE: &str = "trap 'sleep 1; wget -qO- http://store; echo closed; exit 0' INT; echo open; sleep 999 & wait";
/// Ignores its stop signal, as a first process without a handler does.
const STORE: &str = "echo stored >/www/index.html; exec httpd -f -h /www";

fn said(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.shoal("m1", line.split(' '))?.success()
}

fn says(lab: &Lab, line: &str, expected: &str) -> anyhow::Result<()> {
    eventually(line, RETURN_TIMEOUT, || {
        let said = said(lab, line)?;
        ensure!(said == expected, "{said}");
        Ok(())
    })
}

/// The end of the replica makes w1 the emptiest host. Leaves w1 off.
fn a_replica_leaves_while_its_host_shuts_down(lab: &Lab) -> anyhow::Result<()> {
    said(lab, "node update --availability pause m1")?;
    said(lab, "service create --name web --publish 8080:80 --hostname {{.Node.Hostname}} page serve")?;
    said(lab, "node update --availability active m1")?;
    said(lab, "service create --name ballast --constraint node.role==manager page idle")?;
    lab.shoal("w1", "run -d --name slow --stop-timeout 40 page sleep 999".split(' '))?.success()?;
    // The page is the host name of the container.
    let page = || lab.at_switch(["curl", "-fsS", "-m", "1", "http://172.31.0.11:8080/"])?.success();
    let first = eventually("the replica answers", RETURN_TIMEOUT, page)?;
    let shutdown = lab.shutdown_command("w1")?;
    thread::scope(|scope| {
        // The power cut below ends this command.
        scope.spawn(|| lab.exec("w1", shutdown));
        let moved = eventually("a successor answers while w1 waits for its slow container", RETURN_TIMEOUT, || {
            ensure!(page()? != first, "the first task still answers");
            Ok(())
        });
        lab.lab(["power-off", "w1"])?.success().and(moved)
    })?;
    said(lab, "service rm web ballast").map(drop)
}

#[test]
fn a_shutdown_stops_containers_in_order_and_they_come_back_after_the_boot() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let shell =
            |line: &str, script| lab.shoal("m1", line.split(' ').chain(["page", "sh", "-c", script]))?.success();
        lab.import("page")?;
        a_replica_leaves_while_its_host_shuts_down(lab)?;
        said(lab, "network create -d overlay --attachable blue")?;
        shell("run -d --name db --network blue --restart on-failure --stop-signal INT", DATABASE)?;
        shell("run -d --name store --network blue --stop-timeout 4", STORE)?;
        shell("run -d --name quick --restart always", "trap 'exit 0' TERM; echo up; sleep 999 & wait")?;
        let service = "service create --name work --constraint node.role==manager --restart-condition on-failure --restart-delay 0s";
        said(lab, &format!("{service} --update-monitor 0s page idle"))?;
        says(lab, "logs db", "open\n")?;
        says(lab, "logs quick", "up\n")?;

        let shutdown = lab.shutdown_command("m1")?;
        let reboot = || {
            lab.exec("m1", shutdown.clone())?.success()?;
            lab.lab(["power-off", "m1"])?.success()?;
            lab.lab(["start", "m1"])?.success()
        };
        reboot()?;
        says(lab, "logs db", "open\nstored\nclosed\nopen\n")?;
        // It was not restarted while the others took their time.
        says(lab, "logs quick", "up\nup\n")?;
        says(lab, "inspect --format {{.State.Status}},{{.State.ExitCode}} store", "exited,137\n")?;
        // Its task ended with exit code 0, but not by itself.
        says(lab, "service ls --format {{.Replicas}}", "1/1\n")?;
        let tasks = said(lab, "service ps --no-trunc work")?;
        ensure!(tasks.contains("Shutdown") && !tasks.contains("Complete"), "{tasks}");

        // The same without a daemon.
        lab.lab(["kill", "m1"])?.success()?;
        reboot()?;
        eventually("db has ended well again", RETURN_TIMEOUT, || {
            let log = said(lab, "logs db")?;
            ensure!(log == "open\nstored\nclosed\nopen\nclosed\nopen\n", "{log}");
            Ok(())
        })
    })
}
