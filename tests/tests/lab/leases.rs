//! A single writer on a directory that all hosts share, while its host is away.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{collections::BTreeSet, fs, path::Path, thread, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A child of the first process writes the task's id, and the first process writes it on its stop signal.
const WRITE: &str = r#"say() { echo "$ID$1" >> /data/log; }
    trap 'say -stopped; exit' TERM; while :; do say; sleep 0.02; done & wait"#;

struct Stage<'a> {
    lab: &'a Lab,
    shared: &'a Path,
}

#[test]
fn a_writer_is_frozen_while_its_host_is_away_and_never_writes_beside_its_successor() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let shared = tempfile::tempdir()?;
        let stage = Stage { lab, shared: shared.path() };
        lab.import("page")?;
        stage.shoal("node update --availability pause w2")?;
        stage.create_writer("db", "--health-cmd true --health-interval 200ms --health-retries 1")?;
        stage.create_writer("kept", "--replace-after never")?;
        stage.shoal("service create --name web --constraint node.role==worker page idle")?;
        stage.shoal("node update --availability active w2")?;

        stage.a_stopped_daemon_replaces_nothing()?;
        stage.the_writer_of_a_lost_host_is_replaced_and_then_killed()
    })
}

#[test]
fn a_writer_freezes_only_once_another_host_could_take_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let shared = tempfile::tempdir()?;
        let stage = Stage { lab, shared: shared.path() };
        lab.import("page")?;
        stage.create_writer("db", "--update-monitor 0s")?;
        let lease = format!("od -An -tx1 $(find /run/shoal -name {}.lease)", stage.running("db", "w1")?);
        let is_waived = |expected| {
            let bytes = lab.exec("w1", ["sh", "-c", &lease])?.success()?;
            ensure!(bytes.contains("ff ff ff") == expected, "{bytes}");
            Ok(())
        };
        eventually("the supervisor has no deadline", SETTLE_TIMEOUT, || is_waived(true))?;

        stage.shoal("service update --detach --no-resolve-image --constraint-rm node.role==worker db")?;
        eventually("it has one again", SETTLE_TIMEOUT, || is_waived(false))?;
        let old = stage.running("db", "w1")?;
        // The next renewal tells the managers of that.
        let before = lab.exec("w1", ["sh", "-c", &lease])?.success()?;
        let mut seen = BTreeSet::from([before]);
        eventually("the lease is renewed", SETTLE_TIMEOUT, || {
            seen.insert(lab.exec("w1", ["sh", "-c", &lease])?.success()?);
            ensure!(seen.len() > 2);
            Ok(())
        })?;
        lab.lab(["kill", "w1"])?.success()?;
        let new = eventually("db runs on m1", SETTLE_TIMEOUT, || stage.running("db", "m1"))?;
        stage.writes("db", true)?;
        ensure!(stage.writers("db")? == [old, new]);
        Ok(())
    })
}

impl Stage<'_> {
    fn a_stopped_daemon_replaces_nothing(&self) -> anyhow::Result<()> {
        let tasks = self.shoal("service ps -q db kept web")?;
        self.lab.lab(["stop", "w1"])?.success()?;
        eventually("db is frozen", SETTLE_TIMEOUT, || self.writes("db", false))?;
        eventually("kept has no lease", SETTLE_TIMEOUT, || self.writes("kept", true))?;
        self.lab.lab(["start", "w1"])?.success()?;
        eventually("db is thawed", SETTLE_TIMEOUT, || self.writes("db", true))?;
        eventually("db serves", SETTLE_TIMEOUT, || self.running("db", "w1"))?;
        ensure!(self.shoal("service ps -q db kept web")? == tasks, "{}", self.shoal("service ps db kept web")?);
        eventually("the freeze is an event", SETTLE_TIMEOUT, || {
            let events = self.shoal("events --since 10m --until 0s --filter type=task")?;
            ensure!(events.contains("its host has frozen it for"), "{events}");
            Ok(())
        })
    }

    fn the_writer_of_a_lost_host_is_replaced_and_then_killed(&self) -> anyhow::Result<()> {
        let (old, kept) = (self.running("db", "w1")?, self.running("kept", "w1")?);
        self.lab.lab(["kill", "w1"])?.success()?;
        self.lab.lab(["partition", "w1"])?.success()?;
        let new = eventually("db runs on w2", SETTLE_TIMEOUT, || self.running("db", "w2"))?;
        self.lab.first_process("w1", &old).context("the old task is only frozen")?;

        self.lab.lab(["start", "w1"])?.success()?;
        self.lab.lab(["heal"])?.success()?;
        eventually("the old task is gone", SETTLE_TIMEOUT, || {
            ensure!(self.lab.first_process("w1", &old).is_err());
            self.running("kept", "w1")
        })?;
        // A stopping task must not freeze, so that it can handle its stop signal.
        self.shoal("service scale db=0")?;
        eventually("there was one writer at a time", SETTLE_TIMEOUT, || {
            let writers = self.writers("db")?;
            ensure!(writers.starts_with(&[old.clone(), new.clone(), format!("{new}-stopped")]), "{writers:?}");
            ensure!(!writers[1..].contains(&old), "{writers:?}");
            Ok(())
        })?;
        ensure!(self.writers("kept")? == [kept]);
        Ok(())
    }

    fn shoal(&self, line: &str) -> anyhow::Result<String> {
        self.lab.shoal("m1", line.split(' '))?.success()
    }

    fn create_writer(&self, name: &str, flags: &str) -> anyhow::Result<()> {
        let dir = self.shared.join(name);
        fs::create_dir(&dir)?;
        let mount = format!("--mount type=bind,source={},target=/data,bind-data=shared", dir.display());
        let create = format!("service create --name {name} --constraint node.role==worker {mount} {flags}");
        let program = ["-e", "ID={{.Task.ID}}", "page", "sh", "-c", WRITE];
        self.lab.shoal("m1", create.split(' ').chain(program))?.success().map(drop)
    }

    /// The id of the service's task that runs on this host.
    fn running(&self, service: &str, host: &str) -> anyhow::Result<String> {
        let tasks = self.lab.shoal("m1", ["service", "ps", "--format", "json", service])?.json::<Value>()?;
        let task = tasks.iter().find(|task| task["State"] == "running" && task["Node"] == host);
        Ok(task.and_then(|task| task["ID"].as_str()).with_context(|| format!("{tasks:?}"))?.to_owned())
    }

    /// Who has written to the service's directory, in order.
    fn writers(&self, service: &str) -> anyhow::Result<Vec<String>> {
        let mut lines: Vec<_> = self.log(service)?.lines().map(str::to_owned).collect();
        lines.dedup();
        Ok(lines)
    }

    fn writes(&self, service: &str, expected: bool) -> anyhow::Result<()> {
        let before = self.log(service)?;
        thread::sleep(Duration::from_secs(2));
        ensure!((self.log(service)? != before) == expected);
        Ok(())
    }

    fn log(&self, service: &str) -> anyhow::Result<String> {
        Ok(fs::read_to_string(self.shared.join(service).join("log"))?)
    }
}
