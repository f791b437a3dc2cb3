//! Which snapshot a restore gets, and which cluster may write. The judges are a mark in a file, and restic.

use std::fs;

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, Storage, eventually, in_lab};

use super::{SETTLE_TIMEOUT, ask, finds, has, sh};

fn create(lab: &Lab, service: &str, volume: &str) -> anyhow::Result<()> {
    let options = "-q --update-monitor 0s --stop-grace-period 1s --constraint node.role==manager";
    ask(lab, &format!("shoal service create {options} --name {service} --mount src={volume},dst=/d page sleep 9999"))?;
    eventually("it claims its volume", SETTLE_TIMEOUT, || has(ask(lab, "shoal volume claims")?, volume))
}

/// Writes a mark, and returns the id of a snapshot of it.
fn save(lab: &Lab, mark: &str) -> anyhow::Result<String> {
    ask(lab, &format!("shoal exec db.1 sh -c 'echo {mark} >/d/mark' && shoal snapshot create db"))?;
    Ok(ask(lab, "shoal snapshot ls -q db")?.lines().last().context("a snapshot")?.to_owned())
}

fn mark(lab: &Lab, service: &str) -> anyhow::Result<String> {
    ask(lab, &format!("shoal exec {service}.1 cat /d/mark"))
}

#[test]
fn doctor_says_when_a_snapshot_is_empty_or_would_fit_on_no_other_host() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let (storage, volumes) = (Storage::new(lab, false)?, lab.data("w1")?.join("volumes"));
        lab.import("page")?;
        fs::write(lab.dir("m1")?.join("keys"), Storage::VARIABLES)?;
        create(lab, "db", "rows")?;
        ask(lab, &format!("shoal snapshot setup {} --env-file keys", storage.url()))?;
        let cache = "--mount-add src=cache,dst=/c,volume-anywhere=true";
        ask(
            lab,
            &format!("shoal service update -q --constraint-rm node.role==manager {cache} --snapshot-every 1h db"),
        )?;
        let said = eventually("the cache is named", SETTLE_TIMEOUT, || {
            let said = ask(lab, "shoal snapshot create db")?;
            has(said.clone(), "leave out /c").map(|()| said)
        })?;
        has(said, "has no files")?;
        has(sh(lab, "m1", "shoal doctor 2>&1")?.stdout, "has no files in /d")?;

        let said = ask(lab, "shoal exec db.1 truncate -s 8M /d/rows && shoal snapshot create db")?;
        ensure!(!said.contains("no files"), "{said}");
        ask(lab, "! shoal doctor 2>&1 | grep -e NotRestorable -e 'no files'")?;
        sh(lab, "w1", &format!("mount -t tmpfs -o size=6M small '{}'", volumes.display()))?.success()?;
        let fills_holes = !ask(lab, "restic restore --help")?.contains("--sparse");
        eventually("doctor counts holes only if restic fills them", SETTLE_TIMEOUT, || {
            let said = sh(lab, "m1", "shoal doctor 2>&1")?.stdout;
            ensure!(said.contains("holes filled") == fills_holes, "{said}");
            Ok(())
        })?;
        ask(lab, "shoal exec db.1 dd if=/dev/urandom of=/d/rows bs=1M count=8 && shoal snapshot create db")?;
        eventually("doctor says so", SETTLE_TIMEOUT, || ask(lab, "shoal doctor | grep 'has room for its'")).map(drop)
    })
}

#[test]
fn a_check_fails_without_a_saved_state_and_without_the_repository_of_a_schedule() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let place = lab.dir("m1")?.join("backup");
        lab.import("page")?;
        fs::write(lab.dir("m1")?.join("keys"), Storage::VARIABLES)?;
        create(lab, "db", "rows")?;
        ask(lab, &format!("shoal snapshot setup '{}' --env-file keys && shoal snapshot check", place.display()))?;
        fs::write(place.join("service-db"), "")?;
        ask(lab, "shoal service update -q --snapshot-every 1h db")?;
        eventually("the check fails", SETTLE_TIMEOUT, || {
            has(ask(lab, "! shoal snapshot check")?, "db has no repository")
        })?;
        eventually("it misses the state", SETTLE_TIMEOUT, || {
            has(ask(lab, "rm -f backup/cluster/snapshots/*; ! shoal snapshot check")?, "has no saved state")
        })
    })
}

#[test]
fn slow_a_restore_gets_the_right_history_and_only_one_cluster_writes() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let storage = Storage::new(lab, false)?;
        let place = format!("{} --env-file keys", storage.url());
        lab.import("page")?;
        fs::write(lab.dir("m1")?.join("keys"), Storage::VARIABLES)?;
        create(lab, "db", "rows")?;
        has(ask(lab, "shoal status")?, "The data of db has no backup")?;
        ask(lab, &format!("shoal snapshot setup {place}"))?;
        let good = save(lab, "good")?;

        ask(lab, "shoal service rm db")?;
        eventually("the volume is gone", SETTLE_TIMEOUT, || ask(lab, "shoal volume rm rows"))?;
        create(lab, "staging", "copy")?;
        ask(lab, "shoal snapshot restore staging --from db")?;
        has(mark(lab, "staging")?, "good")?;

        create(lab, "db", "rows")?;
        save(lab, "empty")?;
        has(ask(lab, "! shoal snapshot restore db")?, &good)?;
        ask(lab, &format!("shoal snapshot restore db --snapshot {good}"))?;
        has(mark(lab, "db")?, "good")?;
        save(lab, "later")?;
        has(ask(lab, "shoal snapshot check")?, "service-db")?;

        sh(lab, "w1", "shoal leave --force")?.success()?;
        lab.lab(["kill", "m1"])?.success()?;
        sh(lab, "w1", &format!("shoal restore --from {place}"))?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        eventually("the original is back", SETTLE_TIMEOUT, || mark(lab, "db"))?;
        has(sh(lab, "w1", &format!("! shoal snapshot setup {place} 2>&1"))?.success()?, "--take-over")?;
        eventually("the original saves on", SETTLE_TIMEOUT, || save(lab, "during-the-drill"))?;
        sh(lab, "w1", &format!("shoal snapshot setup {place} --take-over"))?.success()?;
        eventually("the original stops", SETTLE_TIMEOUT, || {
            has(ask(lab, "! shoal snapshot create db")?, "only reads")
        })?;
        finds(lab, "SnapshotsTakenOver")?;
        let files = || ask(lab, &format!("ls {}/*/snapshots/* | grep /service-", storage.url()));
        let before = files()?;
        ask(lab, &format!("! shoal snapshot setup {place} --take-over && ! shoal snapshot create db"))?;
        ensure!(files()? == before);
        has(mark(lab, "db")?, "during-the-drill")
    })
}
