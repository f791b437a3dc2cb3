//! Runs `docs/tutorial.md` from its second block on, and then the guide that continues it.
//! `tests/scripts/vm/tutorial.sh` also runs the first.

use anyhow::{Context as _, ensure};
use shoal_tests::{Shape, Storage, eventually, in_lab};
use std::{fs, io, path::Path};

use super::{Guide, M1, SETTLE_TIMEOUT, postgres};

pub(super) const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts");
pub(super) const PRELUDE: &str = "export CURL_HOME=$PWD/.. COMPOSE_PROJECT_NAME=shop SHOAL_BUILDER=buildah BUILDAH_ISOLATION=chroot \
                       CONTAINERS_STORAGE_CONF=$PWD/../storage.conf";

#[test]
fn a_shop_gets_https_a_second_release_and_a_rollback_and_outlives_all_hosts() -> anyhow::Result<()> {
    run(false)
}

#[test]
#[ignore = "needs rclone: tests/scripts/newer.sh"]
fn the_same_with_snapshots_on_s3() -> anyhow::Result<()> {
    run(true)
}

/// Gives buildah a storage of its own, where [`PRELUDE`] expects it.
pub(super) fn configure_buildah(home: &Path) -> io::Result<()> {
    let (root, run) = (home.join("buildah"), home.join("buildah-run"));
    fs::write(
        home.join("storage.conf"),
        format!("[storage]\ndriver = 'vfs'\ngraphroot = {root:?}\nrunroot = {run:?}\n"),
    )
}

/// Lets `shop.example.com` lead to `m1`, with a certificate of a local CA that curl trusts after [`PRELUDE`].
pub(super) fn start_ca(guide: &Guide<'_>) -> anyhow::Result<()> {
    let home = guide.lab.dir("m1")?;
    fs::write(
        home.join(".curlrc"),
        format!("cacert = {:?}\nconnect-to = \"shop.example.com::{M1}:\"\nnoproxy = *\n", home.join("issuer.pem")),
    )?;
    let set_up = format!(
        "cd ..; echo {M1} shop.example.com | cat /etc/hosts - >names; mount --bind names /etc/hosts
         {SCRIPTS}/pebble.sh . {M1} 86400 shop.example.com={M1}
         shoal cluster update --acme-directory https://{M1}:14000/dir --acme-ca pebble.pem"
    );
    guide.sh("m1", &set_up)?.success().map(drop)
}

fn run(is_s3: bool) -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let (mut guide, home) = (Guide::open(lab, "../tutorial")?, lab.dir("m1")?);
        configure_buildah(&home)?;
        start_ca(&guide)?;
        let images = format!("{PRELUDE}; {SCRIPTS}/tutorial-images.sh; shoal image upload postgres:17");
        guide.sh("m1", &images)?.success()?;
        ensure!(guide.blocks.pop_front().is_some_and(|block| block.starts_with("shoal cluster create")));
        let mut shows = |parts: &[&str]| {
            let said = guide.next("m1", PRELUDE)?;
            ensure!(parts.iter().all(|part| said.contains(part)), "expected {parts:?} in: {said}");
            Ok(said)
        };
        shows(&["shop_web: https://shop.example.com\n", "Visit 1\n"])?;
        shows(&["acme, valid for", "Each proxy has answered", r#""status":200"#])?;
        ensure!(!shows(&["service shop_web changed", "Visit 5, from 172.31.0.11"])?.contains("shop_db changed"));
        shows(&["Visit 6\n"])?;
        let database = guide.sh("m1", "shoal service ps shop_db --format '{{.Node}}'")?.success()?;
        let lost = ["w1", "w2"].into_iter().find(|host| !database.contains(host)).context("a host")?;
        lab.lab(["power-off", lost])?.success()?;
        let block = guide.blocks.pop_front().context("the lost host")?;
        eventually("the other hosts have all tasks", SETTLE_TIMEOUT, || {
            let said = guide.sh("m1", &format!("{PRELUDE}\n{block}"))?.success()?;
            ensure!(said.contains("Down") && said.contains("2/2") && said.contains("Visit "), "{said}");
            Ok(())
        })?;
        lab.lab(["start", lost])?.success()?;
        postgres::run(&mut guide, PRELUDE, &Storage::new(lab, is_s3)?)?;
        guide.end()
    })
}
