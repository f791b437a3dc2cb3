//! Drains and moves of volumes stop no task that could not start again, unless they say so first.

use anyhow::ensure;
use serde_json::Value;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab, in_shared_lab, scenarios};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

pub(super) const SHAPE: Shape = Shape { managers: 1, workers: 1 };
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// No registry listens there, so a host that lacks this image cannot get it.
pub(super) const IMAGE: &str = "127.0.0.1:1/box:1";
/// The arguments of a version that fails at once. With a short monitor time, its task could count as proven before a busy host
/// has reported its end.
pub(super) const BROKEN: [&str; 4] = ["--args", "sh -c 'exit 3'", "--update-monitor", "10s"];

/// Runs a command on the manager.
pub(super) fn shoal(lab: &Lab, line: &str) -> anyhow::Result<Output> {
    lab.shoal("m1", line.split_whitespace())
}

/// The stderr of a command that must succeed.
pub(super) fn notes(lab: &Lab, line: &str) -> anyhow::Result<String> {
    let output = shoal(lab, line)?;
    ensure!(output.status.success(), "{output}");
    Ok(output.stderr)
}

pub(super) fn has(text: &str, parts: &[&str]) -> anyhow::Result<()> {
    for part in parts {
        ensure!(text.contains(part), "expected {part:?} in: {text}");
    }
    Ok(())
}

/// The hosts of the tasks that serve, by the tasks' ids.
pub(super) fn serving(lab: &Lab, service: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let tasks = shoal(lab, &format!("service ps --format json {service}"))?.json::<Value>()?;
    let serving = tasks.iter().filter(|task| task["State"] == "running" && task["DesiredState"] == "Running");
    Ok(serving.filter_map(|task| Some((task["ID"].as_str()?.into(), task["Node"].as_str()?.into()))).collect())
}

/// Waits until `service ps` says this.
pub(super) fn says(lab: &Lab, service: &str, part: &str) -> anyhow::Result<()> {
    eventually(part, SETTLE_TIMEOUT, || has(&shoal(lab, &format!("service ps {service}"))?.success()?, &[part]))
}

/// Creates a service whose tasks are all on w1, although nothing ties them there.
pub(super) fn create_on_w1(lab: &Lab, flags: &str, command: &[&str]) -> anyhow::Result<()> {
    notes(lab, "node update --availability active w1")?;
    notes(lab, "node update --availability pause m1")?;
    let create = format!("service create --no-resolve-image --update-monitor 1s --restart-delay 0s {flags} {IMAGE}");
    lab.shoal("m1", create.split_whitespace().chain(command.iter().copied()))?.success()?;
    notes(lab, "node update --availability active m1").map(drop)
}

#[test]
fn drains_and_moves_on_two_hosts() -> anyhow::Result<()> {
    in_shared_lab(
        SHAPE,
        scenarios![
            a_drain_during_a_paused_update_moves_the_last_good_version,
            a_drain_waits_while_no_other_host_can_run_the_tasks,
            a_move_stops_no_task_for_a_host_without_its_image_and_keeps_the_old_copy_until_it_serves,
            labels_and_drains_name_the_tasks_that_they_stop,
        ],
    )
}

fn a_drain_during_a_paused_update_moves_the_last_good_version(lab: &Lab) -> anyhow::Result<()> {
    lab.import(IMAGE)?;
    create_on_w1(lab, "--name web --replicas 2", &["idle"])?;
    lab.shoal("m1", [&["service", "update"], &BROKEN[..], &["web"]].concat())?.failure(5)?;
    eventually("the slot has returned to its last good version", SETTLE_TIMEOUT, || {
        has(&shoal(lab, "service ls")?.success()?, &["2/2 (update paused)"])
    })?;
    notes(lab, "node update --availability drain --wait w1")?;
    ensure!(Vec::from_iter(serving(lab, "web")?.into_values()) == ["m1", "m1"], "{:?}", serving(lab, "web"));
    Ok(())
}

fn a_drain_waits_while_no_other_host_can_run_the_tasks(lab: &Lab) -> anyhow::Result<()> {
    lab.import(IMAGE)?;
    notes(lab, &format!("image rm -f {IMAGE}"))?;
    create_on_w1(lab, "--name web --replicas 2", &["idle"])?;
    let before = serving(lab, "web")?;
    notes(lab, "node update --availability drain w1")?;
    says(lab, "web", "stays although w1 is drained: m1 cannot run the new task")?;
    let waited = shoal(lab, "node update --availability drain --wait --timeout 2s w1")?.failure(5)?;
    has(&waited, &["m1 cannot run the new task", "drain --force w1"])?;
    ensure!(serving(lab, "web")? == before && !waited.contains("will stop"), "{waited}");

    let forced = shoal(lab, "node update --availability drain --force --wait --timeout 5s w1")?.failure(5)?;
    has(&forced, &["web.1 will stop: the drain is forced", "web.2 will stop", "0 tasks are left"])
}

fn a_move_stops_no_task_for_a_host_without_its_image_and_keeps_the_old_copy_until_it_serves(
    lab: &Lab,
) -> anyhow::Result<()> {
    lab.import(IMAGE)?;
    notes(lab, &format!("image rm -f {IMAGE}"))?;
    let only_on_w1 = ["sh", "-c", "[ $HOST = w1 ] && echo start >>/d/book && exec idle"];
    create_on_w1(lab, "--name db --mount src=data,dst=/d -e HOST={{.Node.Hostname}}", &only_on_w1)?;
    let (before, copies) = (serving(lab, "db")?, || shoal(lab, "volume ls --all-nodes --format {{.Node}}")?.success());
    has(&shoal(lab, "volume move --to m1 data")?.failure(4)?, &["m1 cannot run the new task", "the data stays on w1"])?;
    ensure!(serving(lab, "db")? == before && copies()? == "w1\n");

    lab.import(IMAGE)?;
    has(&shoal(lab, "volume move --to m1 data")?.failure(5)?, &["db.1 keeps failing", "The old copy is kept on w1"])?;
    ensure!(copies()? == "m1\nw1\n", "{:?}", copies());
    // The way back, as the message has it.
    notes(lab, "service scale db=0")?;
    notes(lab, "volume abandon db.1")?;
    eventually("m1 has learnt that", SETTLE_TIMEOUT, || notes(lab, "volume rm --node m1 data"))?;
    notes(lab, "service scale db=1")?;
    ensure!(shoal(lab, "exec db.1 cat /d/book")?.success()? == "start\nstart\n");
    Ok(())
}

fn labels_and_drains_name_the_tasks_that_they_stop(lab: &Lab) -> anyhow::Result<()> {
    lab.import(IMAGE)?;
    notes(lab, "node update --label-add disk=ssd w1")?;
    for flags in ["--name db", "--name agent --mode global"] {
        create_on_w1(lab, &format!("{flags} --constraint node.labels.disk==ssd"), &["idle"])?;
    }
    let before = serving(lab, "db")?;
    let warned = notes(lab, "node update --label-rm disk w1")?;
    has(&warned, &["of a global service stops", "db.1: stays although w1 does not meet node.labels.disk==ssd"])?;
    has(&shoal(lab, "service scale db=1")?.failure(6)?, &["db.1: stays although"])?;
    ensure!(serving(lab, "db")? == before);

    notes(lab, "node update --label-add disk=ssd w1")?;
    notes(lab, "service update --label-add a=b agent")?;
    let drained = notes(lab, "node update --availability drain --wait w1")?;
    has(&drained, &["db.1 will stop: no other host meets its constraints", "will stop: its service is global"])
}

#[test]
fn a_host_that_leaves_does_not_wait_for_tasks_that_cannot_move() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import(IMAGE)?;
        create_on_w1(lab, "--name web --replicas 2", &["idle"])?;
        notes(lab, "node update --availability pause m1")?;
        let begun = Instant::now();
        lab.shoal("w1", ["leave"])?.success()?;
        ensure!(begun.elapsed() < Duration::from_secs(25), "it gives up on its tasks after 30 s");
        says(lab, "web", "w1 is drained")
    })
}
