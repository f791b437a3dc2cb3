//! What systemd has a host do before a reboot: `shoal daemon --shutdown`.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{fs, time::Duration};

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

#[test]
fn a_shutdown_stops_containers_in_order_and_they_come_back_after_the_boot() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let shell =
            |line: &str, script| lab.shoal("m1", line.split(' ').chain(["page", "sh", "-c", script]))?.success();
        lab.import("page")?;
        said(lab, "network create -d overlay --attachable blue")?;
        shell("run -d --name db --network blue --restart on-failure --stop-signal INT", DATABASE)?;
        shell("run -d --name store --network blue --stop-timeout 4", STORE)?;
        shell("run -d --name quick --restart always", "trap 'exit 0' TERM; echo up; sleep 999 & wait")?;
        let service = "service create --name work --restart-condition on-failure --restart-delay 0s";
        said(lab, &format!("{service} --update-monitor 0s page idle"))?;
        says(lab, "logs db", "open\n")?;
        says(lab, "logs quick", "up\n")?;

        let daemon = fs::read_to_string(format!("/proc/{}/cmdline", lab.daemon("m1")?))?;
        let shutdown = ["shoal"].into_iter().chain(daemon.split_terminator('\0').skip(1)).chain(["--shutdown"]);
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
