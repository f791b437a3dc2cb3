//! Updates of services that fail, go back, or start new tasks first.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab, in_shared_lab, scenarios};
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Runs for a moment before it fails.
const BROKEN: [&str; 2] = ["--args", "sh -c 'sleep 2; exit 3'"];

fn web(lab: &Lab, flags: &[&str]) -> anyhow::Result<()> {
    lab.import("page")?;
    let create = ["service", "create", "--name", "web", "--update-monitor", "5s"];
    lab.shoal("m1", [&create[..], flags, &["page", "serve"]].concat())?.success().map(drop)
}

fn update(lab: &Lab, flags: &[&str]) -> anyhow::Result<Output> {
    lab.shoal("m1", [&["service", "update"], flags, &["web"]].concat())
}

/// The ids of the tasks that run.
fn running(lab: &Lab) -> anyhow::Result<BTreeSet<String>> {
    let tasks = lab.shoal("m1", ["service", "ps", "--format", "json", "web"])?.json::<Value>()?;
    let running = tasks.into_iter().filter(|task| task["State"] == "running");
    Ok(running.filter_map(|task| Some(task["ID"].as_str()?.to_owned())).collect())
}

fn inspected(lab: &Lab) -> anyhow::Result<Value> {
    lab.shoal("m1", ["service", "inspect", "web"])?.json::<Value>()?.into_iter().next().context("it exists")
}

#[test]
fn updates_and_jobs_on_two_hosts() -> anyhow::Result<()> {
    in_shared_lab(
        Shape { managers: 1, workers: 1 },
        scenarios![
            a_broken_update_pauses_with_one_batch_down_and_says_why,
            a_failed_update_goes_back_by_itself_and_healthy_tasks_stay,
            a_job_runs_until_it_is_complete_and_again_only_after_a_change,
        ],
    )
}

fn a_broken_update_pauses_with_one_batch_down_and_says_why(lab: &Lab) -> anyhow::Result<()> {
    web(lab, &["--replicas", "4"])?;
    let before = running(lab)?;
    let failed = update(lab, &BROKEN)?;
    ensure!(failed.status.code() == Some(5), "{failed}");
    for said in ["the update of service web is paused: web.1 failed", "exit code 3", "rollback web"] {
        ensure!(failed.stderr.contains(said), "{said}: {failed}");
    }
    let left = running(lab)?;
    ensure!(before.intersection(&left).count() == 3, "{before:?} {left:?}");
    let status = &inspected(lab)?["UpdateStatus"];
    ensure!(status["State"] == "paused" && status["Message"].as_str().is_some_and(|m| m.contains("exit code 3")));
    let listed = lab.shoal("m1", ["service", "ps", "web"])?;
    ensure!(listed.stderr.contains("the update of web is paused since"), "{listed}");

    lab.shoal("m1", ["service", "rollback", "web"])?.success()?;
    let after = running(lab)?;
    ensure!(after.len() == 4 && before.intersection(&after).count() == 3, "{before:?} {after:?}");
    Ok(())
}

fn a_failed_update_goes_back_by_itself_and_healthy_tasks_stay(lab: &Lab) -> anyhow::Result<()> {
    web(lab, &["--replicas", "3", "--update-failure-action", "rollback", "--update-order", "start-first"])?;
    let before = running(lab)?;
    let failed = update(lab, &BROKEN)?;
    ensure!(failed.status.code() == Some(5), "{failed}");
    ensure!(failed.stderr.contains("has failed and was rolled back: web.1 failed"), "{failed}");
    ensure!(running(lab)? == before, "no task was replaced: {before:?} {:?}", running(lab)?);
    let web = inspected(lab)?;
    ensure!(web["UpdateStatus"]["State"] == "rollback_completed", "{web}");
    ensure!(web["Spec"]["TaskTemplate"]["ContainerSpec"]["Args"][0] == "serve", "{web}");
    let refused = update(lab, &["--publish-add", "published=8080,target=80,mode=host"])?;
    ensure!(refused.status.code() == Some(2) && refused.stderr.contains("the old task holds port 8080"), "{refused}");
    Ok(())
}

/// Sends requests to the URL `$1` until the file `$0` exists. Ends at the first one that fails.
const ASK: &str = r#"while [ ! -e "$0" ]; do curl -sS --fail --max-time 3 -o /dev/null "$1" || exit 1; done"#;

#[test]
fn start_first_serves_without_a_gap_even_with_one_replica() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        web(lab, &["-p", "8080:80", "--update-order", "start-first", "-e", "LINGER=1"])?;
        let before = running(lab)?;
        let dir = tempfile::tempdir()?;
        let stop = dir.path().join("stop");
        let file = stop.to_str().context("a path")?;
        let done = AtomicBool::new(false);
        thread::scope(|s| {
            let asking = s.spawn(|| lab.exec("w2", ["sh", "-c", ASK, file, "http://172.31.0.11:8080/"])?.success());
            let counting = s.spawn(|| {
                let mut counts = BTreeSet::new();
                while !done.load(Ordering::Relaxed) {
                    counts.insert(running(lab)?.len());
                }
                Ok::<_, anyhow::Error>(counts)
            });
            let updated = update(lab, &["--env-add", "VERSION=2"]).and_then(|said| said.success());
            done.store(true, Ordering::Relaxed);
            std::fs::write(&stop, "")?;
            let asked = asking.join().expect("it does not panic");
            let counts = counting.join().expect("it does not panic")?;
            updated?;
            asked?;
            ensure!(counts == [1, 2].into(), "{counts:?}");
            Ok(())
        })?;
        eventually("the old task has ended", SETTLE_TIMEOUT, || {
            let after = running(lab)?;
            ensure!(after.len() == 1 && after.is_disjoint(&before), "{before:?} {after:?}");
            Ok(())
        })
    })
}

fn a_job_runs_until_it_is_complete_and_again_only_after_a_change(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    let create = ["service", "create", "--name", "web", "--mode", "replicated-job", "--replicas", "3"];
    let script = ["--max-concurrent", "2", "page", "sh", "-c", "sleep 1; echo done"];
    // The command returns once the job is complete.
    lab.shoal("m1", [&create[..], &script].concat())?.success()?;
    let listed = lab.shoal("m1", ["service", "ls"])?.success()?;
    ensure!(listed.contains("replicated-job") && listed.contains("0/2 (3/3 completed)"), "{listed}");
    let runs = || {
        let tasks = lab.shoal("m1", ["service", "ps", "--format", "json", "web"])?.json::<Value>()?;
        let complete = |task: &&Value| task["State"] == "complete" && task["ExitCode"] == 0;
        Ok::<_, anyhow::Error>(tasks.iter().filter(complete).count())
    };
    ensure!(runs()? == 3, "{}", runs()?);
    update(lab, &["--label-add", "a=b"])?.success()?;
    ensure!(runs()? == 3, "{}", runs()?);
    update(lab, &["--force"])?.success()?;
    ensure!(runs()? == 6, "the earlier runs are on record: {}", runs()?);
    update(lab, &["--args", "sh -c 'exit 7'", "--restart-condition", "none"])?.failure(5).map(drop)
}

#[test]
fn a_job_with_a_schedule_runs_when_it_is_due() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let create = ["service", "create", "--name", "web", "--mode", "replicated-job", "--schedule"];
        let refused = lab.shoal("m1", [&create[..], &["0 3 30 2 *", "page", "true"]].concat())?;
        ensure!(refused.status.code() == Some(2) && refused.stderr.contains("never comes"), "{refused}");
        // It does not wait for the first run.
        lab.shoal("m1", [&create[..], &["*/2 * * * * *", "page", "true"]].concat())?.success()?;
        eventually("it has run twice", SETTLE_TIMEOUT, || {
            let listed = lab.shoal("m1", ["service", "ps", "web"])?;
            ensure!(listed.stdout.matches("Complete").count() >= 2, "{listed}");
            ensure!(listed.stderr.contains("web runs next at 20"), "{listed}");
            Ok(())
        })
    })
}

#[test]
fn no_request_fails_while_tasks_move_to_a_new_host_and_off_a_drained_one() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.shoal("m1", ["node", "update", "--availability", "pause", "w2"])?.success()?;
        web(lab, &["-p", "8080:80", "--replicas", "4", "-e", "LINGER=1"])?;
        lab.shoal("m1", ["node", "update", "--availability", "active", "w2"])?.success()?;
        let on = |host: &str| {
            let tasks = lab.shoal("m1", ["service", "ps", "--format", "json", "web"])?.json::<Value>()?;
            Ok::<_, anyhow::Error>(tasks.iter().filter(|t| t["State"] == "running" && t["Node"] == host).count())
        };
        let dir = tempfile::tempdir()?;
        let stop = dir.path().join("stop");
        let file = stop.to_str().context("a path")?;
        thread::scope(|s| {
            let asking = s.spawn(|| lab.exec("m1", ["sh", "-c", ASK, file, "http://172.31.0.11:8080/"])?.success());
            let moved = || {
                let planned = lab.shoal("m1", ["service", "rebalance", "--dry-run"])?.success()?;
                ensure!(planned.lines().count() == 1 && planned.contains("to w2"), "{planned}");
                lab.shoal("m1", ["service", "rebalance", "web"])?.success()?;
                ensure!(on("w2")? == 1);
                let drained = lab.shoal("m1", ["node", "update", "--availability", "drain", "--wait", "w1"])?;
                drained.success()?;
                ensure!(on("w1")? == 0);
                Ok(())
            };
            let moved = moved();
            std::fs::write(&stop, "")?;
            asking.join().expect("it does not panic")?;
            moved
        })
    })
}

#[test]
fn a_script_for_docker_runs_as_it_is() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let run = |line: &str| lab.shoal("m1", line.split(' '));
        ensure!(run("images")?.success()?.contains("page"));
        run("run -q --rm page true")?.success()?;
        run("service create --with-registry-auth --name web --update-monitor 0s --stop-grace-period 0s -e A=1 page idle")?
            .success()?;
        run("service update --with-registry-auth --env-add A=2 web")?.success()?;
        ensure!(run("service update --rollback --env-add B=1 web")?.failure(2)?.contains("other changes"));
        run("service update --rollback web")?.success()?;
        ensure!(lab.shoal("m1", ["exec", "web.1", "sh", "-c", "echo $A"])?.success()? == "1\n");
        ensure!(run("rmi none")?.failure(3)?.contains("none"));
        Ok(())
    })
}
