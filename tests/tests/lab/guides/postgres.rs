//! Runs `docs/guides/postgres.md` with the shop of the tutorial.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Storage, eventually};
use std::fs;

use super::{Guide, SETTLE_TIMEOUT};

fn destroy(lab: &Lab, host: &str) -> anyhow::Result<()> {
    lab.lab(["power-off", host])?.success()?;
    fs::remove_dir_all(lab.data(host)?)?;
    Ok(fs::create_dir(lab.data(host)?)?)
}

/// The number of the last visit that the text shows.
fn visit(said: &str) -> anyhow::Result<u32> {
    let rest = said.rsplit_once("Visit ").with_context(|| said.to_owned())?.1;
    Ok(rest.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default().parse()?)
}

pub(super) fn run(guide: &mut Guide<'_>, prelude: &str, storage: &Storage<'_>) -> anyhow::Result<()> {
    guide.read("postgres")?;
    ensure!(fs::read_to_string(guide.dir.join("backup.env"))? == Storage::VARIABLES);
    let (lab, prelude) = (guide.lab, format!("{prelude} RESTIC_CACHE_DIR=$PWD/../cache BACKUP={}", storage.url()));
    let database = |guide: &Guide<'_>| guide.sh("m1", "shoal volume claims --format '{{.Node}}'")?.success();
    if database(guide)?.trim() == "m1" {
        eventually("the database leaves the manager", SETTLE_TIMEOUT, || {
            guide.sh("m1", "shoal volume move --to w1 shop_rows")?.success()
        })?;
    }
    guide.next("m1", &prelude)?;
    let said = guide.next("m1", &prelude)?;
    ensure!(said.contains("shop_db.1: snapshot"), "{said}");
    let before = visit(&said)?;

    destroy(lab, database(guide)?.trim())?;
    eventually("the host is down", SETTLE_TIMEOUT, || guide.sh("m1", "shoal node ls | grep Down")?.success())?;
    let said = guide.next("m1", &prelude)?;
    ensure!(said.contains(" old), on ") && visit(&said)? > before, "{said}");

    // The CA ends with m1, so only the saved certificate can be valid.
    for host in ["m1", "w1", "w2"] {
        if lab.state_of(host)? != "off" {
            destroy(lab, host)?;
        }
        lab.lab(["start", host])?.success()?;
    }
    let said = guide.next("m1", &prelude)?;
    let join = said.lines().map(str::trim).find(|line| line.starts_with("shoal join")).context(said.clone())?;
    for host in ["w1", "w2"] {
        guide.sh(host, join)?.success()?;
    }
    guide.next("m1", &prelude)?;
    let block = guide.blocks.pop_front().context("the shop after the restore")?;
    let said =
        eventually("the shop serves", SETTLE_TIMEOUT, || guide.sh("m1", &format!("{prelude}\n{block}"))?.success())?;
    ensure!(visit(&said)? > before, "{said}");
    let refusal = guide.sh("m1", "! shoal snapshot create shop_db 2>&1")?.success()?;
    ensure!(refusal.contains("only reads"), "{refusal}");
    guide.next("m1", &prelude)?;
    guide.sh("m1", "shoal snapshot create shop_db")?.success()?;
    ensure!(guide.next("m1", &prelude)?.contains("PG_VERSION"));
    Ok(())
}
