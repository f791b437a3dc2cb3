//! Data in directories of hosts, and claims that outlive their hosts.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, eventually, in_lab, in_shared_lab, scenarios};
use std::fs;

use super::drain::{IMAGE, SETTLE_TIMEOUT, SHAPE, create_on_w1, has, notes, says, serving, shoal};

#[test]
fn directories_on_two_hosts() -> anyhow::Result<()> {
    in_shared_lab(
        SHAPE,
        scenarios![a_task_goes_only_to_a_host_that_has_its_path, a_task_waits_for_the_host_that_has_its_directory],
    )
}

/// Writes a stack file with one service `db`, and returns its path. Each host of a lab has its own `/run`.
fn stack_file(lab: &Lab, settings: &str) -> anyhow::Result<String> {
    let file = lab.dir("m1")?.join("stack.yml");
    let command = r#"[sh, -c, "echo start >>/data/book; exec idle"]"#;
    fs::write(&file, format!("services:\n  db: {{image: '{IMAGE}', command: {command}, {settings}}}\n"))?;
    Ok(file.display().to_string())
}

fn a_task_goes_only_to_a_host_that_has_its_path(lab: &Lab) -> anyhow::Result<()> {
    lab.import(IMAGE)?;
    lab.exec("w1", ["mkdir", "/run/conf"])?.success()?;
    let mount = "volumes: [{type: bind, source: /run/conf, target: /conf, read_only: true}]";
    let file = stack_file(lab, &format!("{mount}, deploy: {{replicas: 2, update_config: {{monitor: 1s}}}}"))?;
    let planned = shoal(lab, &format!("stack diff -c {file} conf"))?;
    has(&planned.stdout, &["tasks: 1 on m1, 1 on w1", "only hosts that have /run/conf get tasks"])?;
    notes(lab, &format!("stack deploy -c {file} conf"))?;
    notes(lab, "service update --env-add A=1 conf_db")?;
    let (listed, before) = (shoal(lab, "service ps conf_db")?.success()?, serving(lab, "conf_db")?);
    ensure!(before.len() == 2 && !listed.contains("m1"), "{listed}");

    let blocked = shoal(lab, "service update --mount-add type=bind,src=/run/nowhere,dst=/x conf_db")?.failure(6)?;
    has(&blocked, &["stays although", "/run/nowhere"])?;
    ensure!(serving(lab, "conf_db")? == before);
    Ok(())
}

fn a_task_waits_for_the_host_that_has_its_directory(lab: &Lab) -> anyhow::Result<()> {
    lab.import(IMAGE)?;
    notes(lab, "node update --availability pause m1")?;
    let mount = "volumes: [{type: bind, source: /run/db, target: /data, bind: {create_host_path: true}}]";
    let file = stack_file(lab, &format!("{mount}, deploy: {{update_config: {{monitor: 1s}}}}"))?;
    notes(lab, &format!("stack deploy -c {file} shop"))?;
    notes(lab, "node update --availability active m1")?;
    has(&shoal(lab, "volume claims")?.success()?, &["shop_db.1", "/run/db", "present"])?;
    has(&shoal(lab, "volume move --to m1 /run/db")?.failure(2)?, &["volume abandon"])?;

    let drained = notes(lab, "node update --availability drain --move-data --wait w1")?;
    has(&drained, &["shop_db.1 will stop: its directory /run/db is on w1", "volume abandon shop_db.1 /run/db"])?;
    says(lab, "shop_db", "waits for host w1, which has directory /run/db and is drained")?;
    lab.exec("m1", ["sh", "-c", "mkdir /run/db && echo copied >/run/db/book"])?.success()?;
    notes(lab, "volume abandon shop_db.1 /run/db")?;
    let book = eventually("it runs", SETTLE_TIMEOUT, || shoal(lab, "exec shop_db cat /data/book")?.success())?;
    ensure!(book == "copied\nstart\n", "{book}");

    eventually("it has claimed the copy", SETTLE_TIMEOUT, || has(&shoal(lab, "volume claims")?.success()?, &["m1"]))?;
    notes(lab, "stack rm --detach=false shop")?;
    eventually("no host checks the path", SETTLE_TIMEOUT, || {
        has(&shoal(lab, "volume claims")?.success()?, &["unchecked, unused"])
    })
}

#[test]
fn the_task_of_a_lost_host_is_unknown_and_waits_for_its_data_after_the_hosts_removal() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import(IMAGE)?;
        create_on_w1(lab, "--name db --mount src=data,dst=/d", &["sh", "-c", "echo start >>/d/book; exec idle"])?;
        let shared = "--mount type=bind,src=/run/nfs,dst=/d,bind-create-src,bind-data=shared";
        create_on_w1(lab, &format!("--name writer --replace-after never {shared}"), &["idle"])?;
        let archive = lab.dir("m1")?.join("data.tar");
        let archive = archive.to_str().context("a path")?;
        notes(lab, &format!("volume export --force --node w1 -o {archive} data"))?;

        lab.lab(["power-off", "w1"])?.success()?;
        says(lab, "db", "Unknown, was running")?;
        says(lab, "db", "waits for host w1, which has volume data and is down")?;
        has(&shoal(lab, "exec db.1 true")?.failure(7)?, &["w1, which is silent"])?;
        has(&shoal(lab, "service logs db")?.failure(1)?, &["lines of node w1 are missing: it is down"])?;

        let removed = notes(lab, "node rm w1")?;
        has(&removed, &["db.1 waits for volume data of w1", "volume import", "writer.1 may still run on w1"])?;
        says(lab, "db", "its host w1 is not in the cluster")?;
        notes(lab, &format!("volume import data {archive}"))?;
        notes(lab, "volume abandon db.1 data")?;
        let book = eventually("it runs", SETTLE_TIMEOUT, || shoal(lab, "exec db cat /d/book")?.success())?;
        ensure!(book == "start\nstart\n", "{book}");
        Ok(())
    })
}
