//! Volumes of services: their data survives what happens to tasks and hosts.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::time::Duration;

const SHAPE: Shape = Shape { managers: 1, workers: 2 };
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

fn tasks(lab: &Lab, service: &str) -> anyhow::Result<Vec<Value>> {
    lab.shoal("m1", ["service", "ps", "--format", "json", service])?.json()
}

/// The host of the service's only running task, and the task's id.
fn running(lab: &Lab, service: &str) -> anyhow::Result<(String, String)> {
    let tasks = tasks(lab, service)?;
    let runs = |task: &&Value| task["State"] == "running" && task["DesiredState"] == "Running";
    let task = tasks.iter().find(runs).with_context(|| format!("{service} runs: {tasks:?}"))?;
    let text = |key: &str| task[key].as_str().map(str::to_owned).context("a text");
    Ok((text("Node")?, text("ID")?))
}

/// Waits for another task than `before`, on the same host, and returns its id.
fn returns(lab: &Lab, service: &str, host: &str, before: &str) -> anyhow::Result<String> {
    eventually("the next task", SETTLE_TIMEOUT, || {
        let (node, id) = running(lab, service)?;
        ensure!(id != before, "{id} is the old one");
        ensure!(node == host, "{id} is on {node}, and the data on {host}");
        Ok(id)
    })
}

fn exec(lab: &Lab, task: &str, line: &str) -> anyhow::Result<String> {
    Ok(lab.shoal("m1", ["exec", task, "sh", "-c", line])?.success()?.trim().to_owned())
}

fn says(lab: &Lab, service: &str, part: &str) -> anyhow::Result<()> {
    eventually(part, SETTLE_TIMEOUT, || {
        let tasks = tasks(lab, service)?;
        ensure!(tasks.iter().any(|task| task["Message"].as_str().is_some_and(|m| m.contains(part))), "{tasks:?}");
        Ok(())
    })
}

#[test]
fn a_task_finds_its_data_again_and_waits_for_it() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        let create = ["service", "create", "--name", "db", "--mount", "source=Data.1,target=/data"];
        let create = [&create[..], &["--constraint", "node.role==worker", "page", "idle"]].concat();
        lab.shoal("m1", &create)?.success()?;
        let (host, first) = running(lab, "db")?;
        exec(lab, &first, "echo precious > /data/file")?;
        let has_data = |task: &str| {
            let found = exec(lab, task, "cat /data/file")?;
            ensure!(found == "precious", "{found}");
            Ok::<_, anyhow::Error>(())
        };

        lab.shoal(&host, ["kill", &first])?.success()?;
        let killed = returns(lab, "db", &host, &first)?;
        has_data(&killed)?;

        lab.shoal("m1", ["service", "update", "--env-add", "A=1", "db"])?.success()?;
        let updated = returns(lab, "db", &host, &killed)?;
        has_data(&updated)?;

        lab.shoal("m1", ["node", "update", "--availability", "drain", &host])?.success()?;
        says(lab, "db", &format!("waits for host {host}, which has volume Data.1 and is drained"))?;
        lab.shoal("m1", ["node", "update", "--availability", "active", &host])?.success()?;
        let drained = returns(lab, "db", &host, &updated)?;
        has_data(&drained)?;

        // While only its daemon is down, the task goes on writing, and it stays when the daemon returns.
        for (cut, stays) in [("kill", true), ("power-off", false)] {
            lab.lab([cut, &host])?.success()?;
            says(lab, "db", &format!("waits for host {host}, which has volume Data.1 and is down"))?;
            lab.lab(["start", &host])?.success()?;
            let next = returns(lab, "db", &host, if stays { &updated } else { &drained })?;
            ensure!((next == drained) == stays, "after {cut}, {next} runs, and {drained} ran before");
            has_data(&next)?;
        }

        lab.shoal("m1", ["service", "rm", "db"])?.success()?;
        lab.shoal("m1", &create)?.success()?;
        let (again, task) = running(lab, "db")?;
        ensure!(again == host, "the new service is on {again}, and the data on {host}");
        has_data(&task)
    })
}

#[test]
fn data_survives_a_prune_moves_a_host_that_leaves_and_a_restore() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        let on = |host: &str, line: &str| lab.shoal(host, line.split(' '));
        let dir = tempfile::tempdir()?;
        let (archive, backup) = (dir.path().join("data.tar").display().to_string(), dir.path().join("backup"));
        on("m1", "volume create --node w1 data")?.success()?;
        on(
            "m1",
            "service create --name db --update-monitor 1s --stop-grace-period 1s --mount src=data,dst=/d page idle",
        )?
        .success()?;
        exec(lab, &running(lab, "db")?.1, "echo precious >/d/file")?;
        let has_data = |host: &str| {
            eventually("db runs with its data", SETTLE_TIMEOUT, || {
                let (node, task) = running(lab, "db")?;
                ensure!(node == host && exec(lab, &task, "cat /d/file")? == "precious", "{task} is on {node}");
                Ok(())
            })
        };
        ensure!(on("m1", "volume export --node w1 data")?.failure(4)?.contains("--force"));

        let drained = on("m1", "node update --availability drain --wait w1")?;
        ensure!(drained.stderr.contains("db.1 will wait for w1, which has its volume data"), "{drained}");
        ensure!(on("m1", "volume prune --all --force --node w1")?.success()?.is_empty());
        ensure!(on("w1", "leave")?.failure(4)?.contains("db.1 in volume data"));
        on("m1", &format!("volume export --node w1 -o {archive} data"))?.success()?;
        on("m1", &format!("volume import --node w2 data {archive}"))?.success()?;
        ensure!(on("m1", "volume move --to w2 data")?.failure(4)?.contains("w2 has one of this name already"));
        says(lab, "db", "waits for host w1")?;
        on("m1", "volume rm --node w2 data")?.success()?;

        on("m1", "volume move --to m1 data")?.success()?;
        has_data("m1")?;
        let elsewhere = on("m1", "service update --constraint-add node.role==worker db")?;
        ensure!(!elsewhere.status.success() && elsewhere.stderr.contains("has volume data of db.1"), "{elsewhere}");
        for (change, why) in [
            ("--constraint-add node.hostname==w9", "no new task could start"),
            ("--reserve-memory 9000g", "has that much"),
        ] {
            let nowhere = on("m1", &format!("service update {change} db"))?;
            ensure!(!nowhere.status.success() && nowhere.stderr.contains(why), "{nowhere}");
        }
        on("m1", "node update --availability drain --move-data m1")?.success()?;
        has_data("w2")?;
        ensure!(on("m1", "volume ls --all-nodes --format {{.Node}}:{{.Users}}")?.success()? == "w2:db.1\n");

        on("m1", &format!("backup -o {}", backup.display()))?.success()?;
        on("w2", "leave --force")?.success()?;
        says(lab, "db", "its host w2 is not in the cluster")?;
        on("m1", "leave --force")?.success()?;
        let restored = on("m1", &format!("restore {}", backup.display()))?;
        ensure!(restored.stderr.contains("db.1 waits for volume data of w2"), "{restored}");
        says(lab, "db", "its host w2 is not in the cluster")?;
        let invitation = restored.success()?;
        let join =
            invitation.lines().find_map(|line| line.trim().strip_prefix("shoal ")).context("a command to join")?;
        on("w2", join)?.success()?;
        has_data("w2")
    })
}

#[test]
fn after_the_restore_of_a_backup_from_before_a_move_the_task_waits_and_names_the_new_host() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let on = |host: &str, line: &str| lab.shoal(host, line.split(' '));
        let backup = lab.dir("m1")?.join("backup").display().to_string();
        on("m1", "volume create --node w1 data")?.success()?;
        let create =
            "service create --name db --update-monitor 0s --stop-grace-period 0s --mount src=data,dst=/d page idle";
        on("m1", create)?.success()?;
        exec(lab, "db.1", "echo precious >/d/file")?;
        eventually("db.1 claims it", SETTLE_TIMEOUT, || {
            ensure!(on("m1", "volume claims -q")?.success()? == "db.1\n");
            Ok(())
        })?;
        on("m1", &format!("backup -o {backup}"))?.success()?;
        on("m1", "volume move --to m1 data")?.success()?;
        for host in ["w1", "m1"] {
            on(host, "leave --force")?.success()?;
        }
        let invitation = on("m1", &format!("restore {backup}"))?.success()?;
        let join =
            invitation.lines().find_map(|line| line.trim().strip_prefix("shoal ")).context("a command to join")?;
        on("w1", join)?.success()?;
        says(lab, "db", "starts with the volume of this name on m1")?;
        let pruned = on("m1", "volume prune --all --force")?;
        ensure!(pruned.stderr.contains("data is kept"), "{pruned}");
        on("m1", "volume abandon db.1")?.success()?;
        ensure!(
            eventually("db runs", SETTLE_TIMEOUT, || exec(lab, &running(lab, "db")?.1, "cat /d/file"))? == "precious"
        );
        let refused = on("m1", "service update --detach --mount-add src=dta,dst=/d db")?.failure(2)?;
        ensure!(refused.contains("its data in volume data on m1"), "{refused}");
        let mistyped = on("m1", "service update --detach --mount-rm /d --mount-add src=dta,dst=/d db")?;
        ensure!(
            mistyped.stderr.contains("stays in volume data on m1, and 'volume prune --all' would delete it"),
            "{mistyped}"
        );
        Ok(())
    })
}

#[test]
fn volumes_are_created_listed_and_removed_on_each_host() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        let volume = |line: &[&str]| lab.shoal("m1", [&["volume"], line].concat());
        volume(&["create", "--label", "tier=db", "--node", "w1", "data"])?.success()?;
        ensure!(volume(&["ls", "-q"])?.success()?.is_empty(), "m1 has none");
        ensure!(volume(&["ls", "-q", "--node", "w1"])?.success()? == "data\n");
        let listed = volume(&["ls", "--all-nodes", "--format", "{{.Name}} {{.Node}} {{.Labels}}"])?.success()?;
        ensure!(listed == "data w1 tier=db\n", "{listed}");

        // Its task goes where the volume is.
        let create = ["service", "create", "--name", "db", "--mount", "source=data,target=/data", "page", "idle"];
        lab.shoal("m1", create)?.success()?;
        ensure!(running(lab, "db")?.0 == "w1");
        let refused = volume(&["rm", "--node", "w1", "data"])?;
        ensure!(!refused.status.success() && refused.stderr.contains("volume data is in use by db.1"), "{refused}");
        let other = "source=data,target=/data,volume-opt=type=nfs,volume-opt=device=nas:/data";
        let refused = lab.shoal("m1", ["service", "update", "--mount-add", other, "db"])?;
        ensure!(!refused.status.success() && refused.stderr.contains("the volume has on host w1"), "{refused}");
        lab.shoal("m1", ["service", "rm", "db"])?.success()?;
        eventually("the volume is free", SETTLE_TIMEOUT, || volume(&["rm", "--node", "w1", "data"])?.success())?;

        // A container that was never started uses its volumes too.
        lab.shoal("m1", ["create", "--name", "c", "-v", "kept:/a", "-v", "/b", "page", "idle"])?.success()?;
        lab.shoal("m1", ["start", "c"])?.success()?;
        ensure!(volume(&["prune", "--all", "--force"])?.success()?.is_empty(), "both are in use");
        lab.shoal("m1", ["rm", "-f", "c"])?.success()?;
        let pruned = volume(&["prune", "--force"])?.success()?;
        ensure!(pruned.lines().count() == 2 && !pruned.contains("kept"), "only the anonymous one: {pruned}");
        let inspected: Value = volume(&["inspect", "kept"])?.json()?.into_iter().next().context("one volume")?;
        ensure!(inspected["Driver"] == "local" && inspected["Users"].as_array().is_some_and(Vec::is_empty));
        volume(&["rm", "kept"])?.success().map(drop)
    })
}

#[test]
fn a_missing_path_of_a_host_is_one_clear_error_and_may_be_created() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let path = lab.dir("m1")?.join("not/there");
        let mount = format!("type=bind,source={},target=/data", path.display());
        let create = ["service", "create", "--detach", "--name", "web", "--restart-delay", "0", "--mount", &mount];
        lab.shoal("m1", [&create[..], &["page", "idle"]].concat())?.success()?;
        says(lab, "web", &path.display().to_string())?;
        let mount = format!("{mount},bind-create-src");
        lab.shoal("m1", ["service", "update", "--mount-add", &mount, "web"])?.success()?;
        exec(lab, &running(lab, "web")?.1, "echo x > /data/file")?;
        ensure!(path.join("file").exists());
        Ok(())
    })
}
