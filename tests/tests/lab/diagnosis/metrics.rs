//! Metrics with Prometheus itself, missing managers, and the page in a browser.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, built, eventually, in_lab};
use std::{collections::BTreeSet, fs, process::Command};

use super::{DETECTION_TIMEOUT, finds, says, serve, sh, shoal};
use crate::lab::remote::laptop::{LAPTOP, Laptop};

const TOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const SCRAPE: &str = "curl -fsS http://127.0.0.1:9323/metrics";

fn succeeds(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
    Ok(())
}

fn series(lab: &Lab, host: &str) -> anyhow::Result<BTreeSet<String>> {
    let text = sh(lab, host, SCRAPE)?;
    Ok(text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| Some(line.rsplit_once(' ')?.0.to_owned()))
        .collect())
}

fn fires(lab: &Lab, alert: &str, expected: bool) -> anyhow::Result<()> {
    eventually(&format!("{alert} fires: {expected}"), DETECTION_TIMEOUT, || {
        let alerts = sh(lab, "m1", "curl -fsS http://127.0.0.1:9090/api/v1/alerts")?.parse::<serde_json::Value>()?;
        let mut all = alerts["data"]["alerts"].as_array().context("alerts")?.iter();
        ensure!(all.any(|it| it["labels"]["alertname"] == alert && it["state"] == "firing") == expected, "{alerts}");
        Ok(())
    })
}

#[test]
fn every_alert_fires_in_its_test() -> anyhow::Result<()> {
    let read = |file| fs::read_to_string(format!("{TOP}/deploy/prometheus/{file}"));
    let tests = read("alerts.test.yml")?;
    for alert in read("alerts.yml")?.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        ensure!(tests.contains(&format!("alertname: {alert}\n")), "{alert} has no test");
    }
    succeeds(
        Command::new("promtool")
            .args(["test", "rules", "alerts.test.yml"])
            .current_dir(format!("{TOP}/deploy/prometheus")),
    )
}

/// SHOAL_UPDATES is the number of updates after which the series are compared.
#[test]
fn prometheus_scrapes_a_lab_and_doctor_names_missing_managers() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        for host in ["m1", "w1"] {
            fs::write(lab.dir(host)?.join("daemon.toml"), "metrics-listen = \"0.0.0.0:9323\"\n")?;
            lab.lab(["stop", host])?.success()?;
            lab.lab(["start", host])?.success()?;
        }
        lab.import("page")?;
        shoal(lab, "network create -d overlay app")?;
        serve(lab, "web", "w1", "--network app --replicas 2 --limit-memory 64m --update-order start-first page idle")?;
        finds(lab, &[])?;
        let both = || anyhow::Ok([series(lab, "m1")?, series(lab, "w1")?]);
        let before = both()?;
        ensure!(
            before[1].contains(r#"shoal_container_cpu_seconds_total{container="web.2",service="web",slot="2"}"#),
            "{before:?}"
        );
        for host in ["m1", "w1"] {
            sh(lab, host, &format!("{SCRAPE} | promtool check metrics"))?;
        }
        for _ in 0..std::env::var("SHOAL_UPDATES").map_or(Ok(2), |n| n.parse())? {
            shoal(lab, "service update --force web")?;
        }
        eventually("the series are the same", DETECTION_TIMEOUT, || {
            let after = both()?;
            ensure!(after == before, "{after:?}");
            Ok(())
        })?;

        let dir = lab.dir("m1")?;
        let rules = fs::read_to_string(format!("{TOP}/deploy/prometheus/alerts.yml"))?;
        // Without the minutes for which a fault has to last.
        fs::write(
            dir.join("alerts.yml"),
            rules.lines().filter(|line| !line.trim().starts_with("for:")).collect::<Vec<_>>().join("\n"),
        )?;
        let config = "global: { scrape_interval: 2s, evaluation_interval: 1s }\nrule_files: [alerts.yml]\n\
                      scrape_configs: [{ job_name: shoal, static_configs: [{ targets: ['127.0.0.1:9323'] }] }]\n";
        fs::write(dir.join("prometheus.yml"), config)?;
        let start = "setsid prometheus --config.file prometheus.yml --storage.tsdb.path tsdb --web.listen-address 127.0.0.1:9090";
        sh(lab, "m1", &format!("cd {dir:?}; {start} >prometheus.log 2>&1 </dev/null &"))?;
        lab.lab(["power-off", "m3"])?.success()?;
        says(&finds(lab, &["HostDown m3", "ManagerMissing m3"])?[1], "if one more manager fails, the quorum is lost")?;
        fires(lab, "ShoalHostDown", true)?;

        // Each metric of the dashboard and of the rules exists, unless it needs a failing task.
        let known = both()?.into_iter().flatten().collect::<Vec<_>>().join("\n") + "shoal_slot_failures";
        let used = rules + &fs::read_to_string(format!("{TOP}/deploy/prometheus/dashboard.json"))?;
        for name in
            used.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| word.starts_with("shoal_"))
        {
            ensure!(known.contains(name), "there is no {name}");
        }

        let context = format!("SHOAL_CONFIG={dir:?} shoal");
        sh(lab, "m1", &format!("{context} context create own {:?}", dir.join("shoal.sock")))?;
        lab.lab(["power-off", "m2"])?.success()?;
        eventually("doctor names the missing managers", DETECTION_TIMEOUT, || {
            let shown = lab.exec("m1", ["sh", "-c", &format!("{context} --context own doctor")])?;
            ensure!(shown.stdout.contains("NoQuorum") && shown.stdout.contains("missing: m2, m3"), "{shown}");
            Ok(())
        })?;
        for host in ["m2", "m3"] {
            lab.lab(["start", host])?.success()?;
        }
        eventually("there is a quorum", DETECTION_TIMEOUT, || shoal(lab, "service rm web"))?;
        finds(lab, &[])?;
        fires(lab, "ShoalHostDown", false)?;
        eventually("a removed service leaves no series", DETECTION_TIMEOUT, || {
            let left = both()?;
            ensure!(left.iter().flatten().all(|series| !series.contains("web")), "{left:?}");
            Ok(())
        })
    })
}

#[test]
fn the_page_works_in_chromium() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        lab.import("page")?;
        // On the lab's router, so that a user's token reaches a manager.
        succeeds(
            Command::new("nsenter")
                .arg(format!("--net={}", lab.switch_netns()?.display()))
                .arg("/usr/bin/python3")
                .arg(format!("{TOP}/tests/tests/lab/ui/browser.py"))
                .arg(built()?)
                .arg(lab.name()),
        )
    })
}

#[test]
fn the_page_shows_nothing_stale_as_green_and_outlasts_its_manager() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        lab.import("page")?;
        let laptop = Laptop::with_sshd_on(lab, &["m1", "m2"])?;
        laptop.sh("shoal context create prod ssh://root@m1 ssh://root@m2")?.success()?;
        // It ends with its host.
        laptop.sh("shoal --context prod ui --write >link 2>notes </dev/null &")?.success()?;
        let url = eventually("the link", DETECTION_TIMEOUT, || laptop.sh("grep http link")?.success())?;
        succeeds(
            Command::new("nsenter")
                .arg(format!("--net=/proc/{}/ns/net", lab.init(LAPTOP)?))
                .args(["/usr/bin/python3", "-B", &format!("{TOP}/tests/tests/lab/ui/outage.py")])
                .arg(built()?)
                .args([lab.name(), url.trim()]),
        )
    })
}
