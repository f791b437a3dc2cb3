//! Faults with which most things still work, and the three reasons for a silent host.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab};

use super::{DETECTION_TIMEOUT, finds, overview, paths::send_no_batches, says, serve, sh, shoal, with_rule};

/// Runs the command of a finding, as a user would paste it.
fn obey(lab: &Lab, finding: &Value) -> anyhow::Result<String> {
    sh(
        lab,
        "m1",
        finding["Command"].as_str().filter(|it| it.starts_with("shoal ")).with_context(|| format!("{finding:#}"))?,
    )
}

fn script(lab: &Lab, name: &str, flags: &str, script: &str) -> anyhow::Result<String> {
    let create = "shoal service create --update-monitor 0s --stop-grace-period 0s --constraint node.hostname==w1";
    sh(lab, "m1", &format!("{create} --name {name} {flags} page sh -c '{script}'"))
}

#[test]
fn partial_faults_are_named_and_write_nothing_to_the_log() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        send_no_batches(lab)?;
        shoal(lab, "network create -d overlay app")?;
        shoal(lab, "service create --name web --mode global --network app page idle")?;
        script(lab, "busy", "--limit-cpu 0.02", "while :; do :; done")?;
        script(
            lab,
            "full",
            "--limit-memory 64m --mount type=tmpfs,dst=/m",
            "dd if=/dev/zero of=/m/f bs=1M count=58; idle",
        )?;
        let syslog = "--log-driver syslog --log-opt syslog-address=udp://127.0.0.1:514";
        script(lab, "talker", syslog, "while sleep 1; do echo a line; done")?;
        shoal(lab, "network create -d overlay back")?;
        serve(lab, "db", "w2", "--network back page serve")?;
        serve(lab, "unused", "w2", "--network back page idle")?;
        shoal(lab, "network update --policy enforce back")?;
        script(lab, "client", "--network back", "while sleep 1; do timeout 1 wget -qO- db; done")?;

        let (paths, others) = (
            ["PathLossy m1", "PathLossy w1", "PathLossy w2"],
            ["CpuThrottled w1 busy.1", "LogsUndelivered w1 talker.1", "MemoryNearLimit w1 full.1"],
        );
        let found = with_rule(lab, "w2", "prerouting", "udp dport 4789 numgen random mod 100 lt 5 drop", || {
            // By then, all that the new services cause is in the log.
            eventually("the first limit shows", DETECTION_TIMEOUT, || {
                ensure!(overview(lab)?["Findings"].to_string().contains("CpuThrottled"));
                Ok(())
            })?;
            let index = overview(lab)?["Index"].take();
            let found = finds(lab, &[&others[..], &paths, &["PolicyDrops w1 client"]].concat())?;
            eventually("further reports have come", DETECTION_TIMEOUT, || {
                let later = overview(lab)?["Findings"].take();
                let drops = later.as_array().into_iter().flatten().find(|it| it["Code"] == "PolicyDrops");
                ensure!(drops.is_some_and(|it| it["Message"] != found[6]["Message"]));
                Ok(())
            })?;
            ensure!(overview(lab)?["Index"] == index, "the log has grown");
            Ok(found)
        })?;
        ensure!(found[3..5].iter().all(|it| it["Cause"] == "PathLossy w2"), "{found:#?}");
        says(&found[6], "of client to db:80/tcp in the last minute")?;

        obey(lab, &found[2])?;
        obey(lab, &found[6])?;
        shoal(lab, "service update --limit-cpu 0 --args idle busy")?;
        shoal(lab, "service update --log-driver json-file talker")?;
        finds(lab, &[])?;

        shoal(lab, "network update --policy learn back")?;
        eventually("only the idle service was never seen", DETECTION_TIMEOUT, || {
            let suggested = shoal(lab, "policy suggest back")?;
            ensure!(suggested.contains("before you enforce: unused\n"), "{suggested}");
            Ok(())
        })
    })
}

#[test]
fn a_silent_host_and_a_crash_loop_are_named_by_their_cause() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        serve(lab, "db", "w2", "--mount src=rows,dst=/rows page idle")?;
        let silent = |cause: &str| {
            let mut expected =
                vec![format!("{cause} w2"), "DataUnavailable w2 db".to_owned(), "HostDown w2".to_owned()];
            expected.sort();
            expected.dedup();
            let found = finds(lab, &Vec::from_iter(expected.iter().map(String::as_str)))?;
            ensure!(found.iter().all(|it| it["Code"] == cause || it["Cause"] == format!("{cause} w2")), "{found:#?}");
            let status = shoal(lab, "status")?;
            ensure!(status.starts_with(&format!("error    {cause} w2")) && status.lines().count() <= 24, "{status}");
            Ok(())
        };
        lab.lab(["kill", "w2"])?.success()?;
        silent("DaemonStopped")?;
        lab.lab(["start", "w2"])?.success()?;
        finds(lab, &[])?;
        with_rule(lab, "w2", "output", "tcp dport 2377 drop", || silent("ControlPortBlocked"))?;
        finds(lab, &[])?;
        with_rule(lab, "w2", "input", "tcp dport 2377 drop; tcp sport 2377 drop", || silent("ControlPortBlocked"))?;
        lab.lab(["power-off", "w2"])?.success()?;
        silent("HostDown")?;
        lab.lab(["start", "w2"])?.success()?;
        finds(lab, &[])?;

        shoal(lab, "node promote w1")?;
        script(lab, "job", "--detach --restart-delay 0s", "echo one; echo cannot open the file >&2; exit 3")?;
        let found = eventually("the crash loop has its output", DETECTION_TIMEOUT, || {
            let found = finds(lab, &["CrashLoop w1 job", "EvenManagers"])?;
            ensure!(
                found[0]["Output"].as_array().is_some_and(|lines| lines.contains(&"cannot open the file".into())),
                "{found:#?}"
            );
            Ok(found)
        })?;
        ensure!(!shoal(lab, "support -o -")?.contains("cannot open the file"));
        obey(lab, &found[1])?;
        shoal(lab, "service rm job")?;
        finds(lab, &[]).map(drop)
    })
}
