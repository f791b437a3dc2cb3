//! A rolling upgrade to a build that knows one more feature level, with one more command and one more field in the
//! assignments, and the way back. `tests/scripts/upgrade.sh` does the same with any two programs.

mod behaviour;
mod releases;

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Upgrade, built, eventually};

const OBSERVE_TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn slow_a_cluster_is_upgraded_under_load_and_back_until_its_level_rises() -> anyhow::Result<()> {
    let old = built()?;
    let new = old.with_file_name("shoal-next");
    ensure!(new.is_file(), "there is no {}: tests/scripts/upgrade.sh --build creates it", new.display());
    let upgrade = Upgrade::begin(&old, &new)?;
    let lab = &upgrade.stage.lab;
    // Only the new version has the command behind this label.
    let label = ["node", "update", "--label-add", "next-level=news", "w1"];

    let mut went_back = BTreeSet::new();
    upgrade.all(|host| {
        let is_manager = host.starts_with('m');
        if went_back.insert(is_manager) {
            upgrade.downgrade(host)?;
            eventually("the host runs the old version again", OBSERVE_TIMEOUT, || {
                let check = upgrade.check()?;
                let is_old = check.nodes.iter().any(|node| node.hostname == host && node.level == check.level);
                ensure!(check.ready && is_old, "{check:?}");
                Ok(())
            })?;
            upgrade.upgrade(host)?;
        }
        if is_manager {
            // Each version starts and stops tasks on hosts of the other.
            upgrade.back()?;
            upgrade.shoal(host, &["service", "scale", "spare=3"])?.success()?;
            lab.shoal(host, ["service", "scale", "spare=1"])?.success()?;
            let refused = upgrade.shoal(host, &label)?.failure(4)?;
            ensure!(refused.contains("needs feature level"), "{refused}");
        }
        Ok(())
    })?;

    eventually("the level rises, and the new command and field work", OBSERVE_TIMEOUT, || {
        upgrade.shoal("m1", &label)?.success()?;
        let info = lab.shoal("w1", ["info"])?.success()?;
        ensure!(info.contains("news"), "{info}");
        Ok(())
    })?;

    let check = upgrade.back()?;
    let follower = &check.nodes.first().context("a manager comes first")?.hostname;
    for (host, reason) in [("w2", "install a newer version on w2 first"), (follower, "E-LEVEL")] {
        upgrade.downgrade(host)?;
        eventually("the old version refuses, and says why", OBSERVE_TIMEOUT, || {
            let info = lab.shoal(host, ["info"])?.success()?;
            ensure!(info.contains(reason), "{info}");
            let log = std::fs::read_to_string(lab.dir(host)?.join("daemon.log"))?;
            ensure!(log.contains(reason), "{log}");
            let nodes = upgrade.shoal("m1", &["node", "ls", "--format", "json"])?;
            let nodes = if nodes.status.success() {
                nodes
            } else {
                upgrade.shoal("m2", &["node", "ls", "--format", "json"])?
            };
            let nodes = nodes.json::<Value>()?;
            ensure!(nodes.iter().any(|n| n["Hostname"] == *host && n["Status"] == "Outdated"), "{nodes:?}");
            Ok(())
        })?;
        upgrade.upgrade(host)?;
        eventually("the new version goes on", OBSERVE_TIMEOUT, || {
            let check = upgrade.check()?;
            ensure!(check.ready && check.nodes.iter().all(|node| node.newest), "{check:?}");
            Ok(())
        })?;
    }

    let (stage, report) = upgrade.report()?;
    eprintln!("{report}");
    if !report.is_clean() {
        stage.lab.print_logs();
    }
    ensure!(report.is_clean(), "{report}");
    Ok(())
}
