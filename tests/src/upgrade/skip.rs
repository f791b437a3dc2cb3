//! An upgrade from a release before the last one. The managers take no writes meanwhile, but containers must serve throughout.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_common::Level;

use super::{READY_TIMEOUT, Report, Upgrade, level_of};
use crate::{eventually, release::cluster::User};

type Way = fn(&Upgrade) -> anyhow::Result<()>;

impl Upgrade {
    /// Whether a cluster of this program is below [`Level::OLDEST`].
    pub fn skips_a_release(old: &Path) -> anyhow::Result<bool> {
        Ok(level_of(old)? < Level::OLDEST)
    }

    /// Tries each way in a cluster of its own, and shows what the clients have seen.
    pub fn each_way_to_skip(old: &Path, new: &Path, show: impl Fn(&str, &Report)) -> anyhow::Result<()> {
        let ways: [(&str, Way); 3] = [
            ("all managers together, and a worker left behind", Self::with_a_worker_behind),
            ("a dead manager is removed with the old release", Self::removing_a_dead_manager),
            ("a dead manager, and init --force-new-cluster", Self::continuing_without_a_dead_manager),
        ];
        for (name, way) in ways {
            let upgrade = Self::begin(old, new)?;
            way(&upgrade).inspect_err(|_| upgrade.stage.lab.print_logs()).context(name)?;
            let (stage, report) = upgrade.report()?;
            show(name, &report);
            // Writes may have timed out while no manager served.
            if !(report.harm.is_none() && report.failed.is_empty() && report.restarted.is_empty()) {
                stage.lab.print_logs();
                anyhow::bail!("{name}: the upgrade has done harm");
            }
        }
        Ok(())
    }

    fn with_a_worker_behind(&self) -> anyhow::Result<()> {
        self.upgrade_all(&["m1", "m2", "m3", "w1"])?;
        self.until_level(Level::OLDEST)?;
        self.until_status("w2", "Outdated")?;
        // Long enough for the managers to give up a host that they took for dead.
        self.shoal("m1", &["service", "update", "--update-monitor", "20s", "--env-add", "A=1", "spare"])?.success()?;
        self.upgrade("w2")?;
        self.until_level(Level::KNOWN)
    }

    fn removing_a_dead_manager(&self) -> anyhow::Result<()> {
        self.stall()?;
        ["m1", "m2"].into_iter().try_for_each(|host| self.downgrade(host))?;
        let old = User { lab: &self.stage.lab, program: &self.old };
        eventually("the old release demotes m3", READY_TIMEOUT, || old.run("m1", "node demote m3")?.success())?;
        self.upgrade_all(&["m1", "m2", "w1", "w2"])?;
        self.until_level(Level::OLDEST)?;
        self.restore_managers(&["m3"])
    }

    fn continuing_without_a_dead_manager(&self) -> anyhow::Result<()> {
        self.stall()?;
        self.shoal("m1", &["init", "--force-new-cluster"])?.success()?;
        self.upgrade_all(&["w1", "w2"])?;
        self.until_level(Level::OLDEST)?;
        self.restore_managers(&["m2", "m3"])
    }

    /// m3 is off, and the two others run the new version.
    fn stall(&self) -> anyhow::Result<()> {
        self.stage.lab.lab(["power-off", "m3"])?.success()?;
        self.upgrade_all(&["m1", "m2"])?;
        eventually("the managers say which one holds them back", READY_TIMEOUT, || {
            let said = self.shoal("m1", &["service", "ls"])?;
            ensure!(!said.status.success() && said.stderr.contains("upgrade m3 too"), "{said}");
            Ok(())
        })
    }

    /// Makes these hosts managers again, so that the report can compare all three.
    fn restore_managers(&self, hosts: &[&str]) -> anyhow::Result<()> {
        let new = self.new.to_str().context("the path is text")?;
        self.stage.lab.lab(["start", "--daemon", new, "m3"])?.success()?;
        for host in hosts {
            eventually("a former manager is one again", READY_TIMEOUT, || {
                let nodes = self.shoal("m1", &["node", "ls", "--format", "json"])?.json::<Value>()?;
                if nodes.iter().any(|it| it["Hostname"] == *host) {
                    ensure!(self.shoal(host, &["info"])?.stdout.contains("Role: worker"), "it has its old log");
                    return self.shoal("m1", &["node", "promote", host])?.success();
                }
                self.shoal(host, &["leave", "--force"])?;
                let token = self.shoal("m1", &["join-token", "manager"])?.success()?;
                let line = token.lines().find_map(|it| it.trim().strip_prefix("shoal ")).context("it has a command")?;
                self.shoal(host, &Vec::from_iter(line.split(' ')))?.success()
            })?;
        }
        self.until_level(Level::KNOWN)
    }

    fn upgrade_all(&self, hosts: &[&str]) -> anyhow::Result<()> {
        hosts.iter().try_for_each(|host| self.upgrade(host))
    }

    fn until_level(&self, level: Level) -> anyhow::Result<()> {
        eventually("the level has risen", READY_TIMEOUT, || {
            let check = self.check()?;
            ensure!(check.level >= level.0, "{check:?}");
            Ok(())
        })
    }

    fn until_status(&self, host: &str, status: &str) -> anyhow::Result<()> {
        eventually(&format!("{host} is {status}"), READY_TIMEOUT, || {
            let nodes = self.shoal("m1", &["node", "ls", "--format", "json"])?.json::<Value>()?;
            ensure!(nodes.iter().any(|it| it["Hostname"] == host && it["Status"] == status), "{nodes:?}");
            Ok(())
        })
    }
}
