//! One TCP connection that must survive every fault, and the exit code of a container that ended while its daemon was
//! down.

use super::*;
use std::process::Command;
use std::time::Instant;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Ended {
    state: String,
    exit_code: Option<i32>,
}

/// Sends lines and waits for their echo on one connection until the file exists, and prints their number.
const TALK: &str = "exec 3<>/dev/tcp/$0/7; n=0; while [ ! -e \"$1\" ]; do n=$((n+1)); echo $n >&3; \
                    read -r -t 15 -u 3 got && [ \"$got\" = $n ] || exit 1; sleep 0.05; done; echo $n";

fn all_ready(lab: &Lab, at: &str) -> anyhow::Result<()> {
    let nodes = nodes(lab, at)?;
    ensure!(nodes.values().all(|n| n.status == "Ready"), "{nodes:?}");
    Ok(())
}

#[test]
fn one_connection_outlives_killed_daemons_a_short_partition_and_the_quorum() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "blue"])?.success()?;
        let on = |host: &str, name: &str, command: &[&str]| {
            let at = format!("node.hostname=={host}");
            let create = ["service", "create", "--name", name, "--network", "blue", "--constraint", &at];
            lab.shoal("m1", [&create[..], &["--restart-condition", "none", "page"], command].concat())?.success()
        };
        on("w1", "echo", &["nc", "-ll", "-p", "7", "-e", "cat"])?;
        on("w1", "mortal", &["idle"])?;
        on("m1", "client", &["idle"])?;
        let only = |at: &str, service: &str| -> anyhow::Result<Task> {
            running(lab, at, service)?.into_iter().next().with_context(|| format!("{service} runs"))
        };
        let before = ["echo", "mortal", "client"].map(|s| only("m1", s)).into_iter().collect::<Result<Vec<_>, _>>()?;
        let (client, mortal) = (before[2].clone(), before[1].clone());
        let vip = vip(lab, "m1", "echo")?;
        let files = tempfile::tempdir()?;
        let stop = files.path().join("stop");

        let echoed = thread::scope(|s| {
            let talk = ["bash", "-c", TALK, &vip, stop.to_str().context("a path")?];
            let talking = s.spawn(move || lab.inside(&client.node, &client.id, talk)?.success());
            let told = (|| {
                // First one daemon, then all are killed and restarted within the node timeout: no task changes.
                lab.lab(["kill", "w1"])?.success()?;
                lab.lab(["start", "w1"])?.success()?;
                lab.lab(["kill", "m1", "m2", "m3", "w1"])?.success()?;
                lab.lab(["start", "m1", "m2", "m3", "w1"])?.success()?;
                eventually("all are ready", SETTLE_TIMEOUT, || all_ready(lab, "m1"))?;
                // A partition shorter than the timeout: no node is marked as down.
                lab.lab(["partition", "w1"])?.success()?;
                let begin = Instant::now();
                while begin.elapsed() < Duration::from_secs(2) {
                    all_ready(lab, "m1")?;
                }
                lab.lab(["heal"])?.success()?;
                for (service, task) in ["echo", "mortal", "client"].into_iter().zip(&before) {
                    ensure!(only("m1", service)? == *task, "{service} was replaced");
                }

                // The container ends while the daemon is down. Its exit code must still be reported.
                let first = pid(lab, &mortal).context("it has a process")?.to_string();
                lab.lab(["kill", "w1"])?.success()?;
                // This is the pid on this machine; the host has its own PID namespace.
                ensure!(Command::new("kill").args(["-9", &first]).status()?.success(), "{first} is a process");
                lab.lab(["start", "w1"])?.success()?;
                eventually("the container's exit code is reported", SETTLE_TIMEOUT, || {
                    let told = lab.shoal("m1", ["service", "ps", "--format", "json", "mortal"])?.json::<Ended>()?;
                    ensure!(told.iter().any(|t| t.state == "failed" && t.exit_code == Some(137)), "{told:?}");
                    Ok(())
                })?;

                // Two of three managers are down: commands fail, and containers keep running. The
                // result of the failed change is unknown: a leader that has it in its log may still commit it once
                // there is a quorum.
                lab.lab(["kill", "m2", "m3"])?.success()?;
                for command in [&["network", "create", "-d", "overlay", "nowhere"][..], &["network", "ls"]] {
                    lab.shoal("m1", command)?.failure(7)?;
                }
                lab.lab(["start", "m2"])?.success()?;
                eventually("two of three are enough", SETTLE_TIMEOUT, || {
                    lab.shoal("m1", ["network", "create", "-d", "overlay", "again"])?.success()
                })?;
                ensure!(only("m1", "echo")? == before[0], "the loss of a quorum moved a task");
                Ok::<_, anyhow::Error>(())
            })();
            fs::write(&stop, "")?;
            let talked = talking.join().expect("it does not panic");
            told.and(talked)
        })?;
        ensure!(echoed.trim().parse::<u32>()? > 50, "only {echoed}");
        Ok(())
    })
}
