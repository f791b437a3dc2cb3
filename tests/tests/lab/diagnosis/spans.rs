//! An operator follows one deploy through the daemons' logs, as docs/diagnosis.md shows.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, built};
use std::{fs, os::unix::fs::PermissionsExt as _};

use super::serve;

/// The value that follows `name=` in the first line that has all of `words`.
fn field(log: &str, words: &[&str], name: &str) -> anyhow::Result<String> {
    let line = log.lines().find(|line| words.iter().all(|word| line.contains(word)));
    let line = line.with_context(|| format!("no line has {words:?}"))?;
    let (_, rest) = line.split_once(&format!("{name}=")).with_context(|| format!("no {name} in: {line}"))?;
    Ok(rest.split([' ', '}']).next().unwrap_or_default().to_owned())
}

#[test]
fn a_deploy_can_be_followed_from_its_call_to_the_kernel_of_its_host() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let talkative = dir.path().join("shoal");
    fs::write(&talkative, format!("#!/bin/sh\nSHOAL_LOG=warn,shoal=debug exec {:?} \"$@\"\n", built()?))?;
    fs::set_permissions(&talkative, fs::Permissions::from_mode(0o755))?;
    let lab = Lab::up_of(&talkative, Shape { managers: 1, workers: 1 })?;
    lab.import("page")?;
    serve(&lab, "web", "w1", "--env PASSWORD=swordfish page serve")?;
    let log = |host| anyhow::Ok(fs::read_to_string(lab.dir(host)?.join("daemon.log"))?);
    let (manager, worker) = (log("m1")?, log("w1")?);

    let created: u64 = field(&manager, &["rpc{", "CreateService", "proposal{", "applied"], "index")?.parse()?;
    let assigned = ["assigned", "web.1"];
    let (task, index) = (field(&worker, &assigned, "task")?, field(&worker, &assigned, "index")?.parse::<u64>()?);
    ensure!(created < index, "the service is entry {created}, and its task entry {index}");
    field(&worker, &[&format!("step{{task={task} ")], "index")?;
    let wired: u64 = field(&worker, &["pass{", &format!("ns={task}")], "index")?.parse()?;
    ensure!(index <= wired, "the task is entry {index}, and was connected at entry {wired}");
    ensure!(!manager.contains("swordfish") && !worker.contains("swordfish"), "a log has a task's environment");
    lab.down()
}
