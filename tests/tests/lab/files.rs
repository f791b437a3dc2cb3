//! Secrets and configs of services.

use std::{fs, path::Path, process::Command};

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};

const CANARY: &str = "canary-7c1d0f";
const SHAPE: Shape = Shape { managers: 1, workers: 1 };

/// Runs `shoal secret|config create|update … FILE` with this content.
fn put(lab: &Lab, words: &[&str], content: &str) -> anyhow::Result<()> {
    let file = lab.dir("m1")?.join("content");
    fs::write(&file, content)?;
    let words = words.iter().map(|word| word.as_ref());
    lab.shoal("m1", words.chain([file.as_os_str()]))?.success()?;
    Ok(fs::remove_file(file)?)
}

fn read(lab: &Lab, path: &str) -> anyhow::Result<String> {
    let ids = lab.shoal("m1", ["service", "ps", "-q", "web"])?.success()?;
    let task = ids.lines().next().unwrap_or_default().to_owned();
    lab.shoal("m1", ["exec", &task, "cat", path])?.success()
}

/// No file of any host has the text. The directory of the lab has all of their disks.
fn is_on_no_disk(lab: &Lab, text: &str) -> anyhow::Result<()> {
    let disks = lab.dir("m1")?;
    let disks = disks.parent().unwrap_or(Path::new("/"));
    let found = Command::new("grep").args(["-rlaF", text]).arg(disks).output()?;
    ensure!(found.stdout.is_empty(), "{}", String::from_utf8_lossy(&found.stdout));
    Ok(())
}

#[test]
fn a_service_gets_its_secrets_and_the_new_version_of_one() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        put(lab, &["secret", "create", "db.password"], CANARY)?;
        put(lab, &["config", "create", "motd"], "hello")?;
        let secret = "source=db.password,target=password,uid=7,gid=8,mode=0440";
        let create_web = ["service", "create", "--name", "web", "--constraint", "node.role==worker"];
        let files = ["--secret", secret, "--config", "motd", "page", "serve"];
        lab.shoal("m1", [&create_web[..], &files[..]].concat())?.success()?;
        ensure!(read(lab, "/run/secrets/password")? == CANARY);
        ensure!(read(lab, "/motd")? == "hello");
        is_on_no_disk(lab, CANARY)?;

        put(lab, &["secret", "update", "db.password"], "rotated")?;
        eventually("the task is replaced", std::time::Duration::from_secs(20), || {
            let now = read(lab, "/run/secrets/password")?;
            ensure!(now == "rotated", "{now}");
            Ok(())
        })?;
        lab.shoal("m1", ["service", "rollback", "web"])?.success()?;
        ensure!(read(lab, "/run/secrets/password")? == CANARY, "a rollback brings back the old content");

        lab.lab(["kill", "w1"])?.success()?;
        is_on_no_disk(lab, CANARY)?;
        lab.lab(["power-off", "w1", "m1"])?.success()?;
        is_on_no_disk(lab, CANARY)?;
        lab.lab(["start", "m1", "w1"])?.success()?;
        eventually("the secret is back after a power cut", std::time::Duration::from_secs(40), || {
            ensure!(read(lab, "/run/secrets/password")? == CANARY);
            Ok(())
        })?;
        for inspect in [["secret", "inspect", "db.password"], ["service", "inspect", "web"]] {
            let shown = lab.shoal("m1", inspect)?.success()?;
            ensure!(!shown.contains(CANARY), "{shown}");
        }

        let refused = lab.shoal("m1", ["secret", "rm", "db.password"])?;
        ensure!(refused.stderr.contains("in use by service web"), "{refused}");
        lab.shoal("m1", ["service", "rm", "web"])?.success()?;
        eventually("the host has forgotten the files", std::time::Duration::from_secs(20), || {
            let left = lab.exec("w1", ["ls", "/run/shoal/files"])?;
            ensure!(left.stdout.trim().is_empty(), "{left}");
            Ok(())
        })?;
        lab.shoal("m1", ["secret", "rm", "db.password"])?.success().map(drop)
    })
}

/// Writes the secret to its output at each SIGHUP.
const WATCH: &str = "trap 'cat /run/secrets/key; echo' HUP; echo ready; while :; do sleep 0.1; done";

#[test]
fn a_running_container_gets_a_new_secret_and_then_a_signal() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        put(lab, &["secret", "create", "key"], "one")?;
        let template = "{{.Node.Hostname}} {{env \"SIZE\"}} {{secret \"key\"}}";
        put(lab, &["config", "create", "--template-driver", "golang", "app.ini"], template)?;
        let create_web = ["service", "create", "--name", "web", "--replicas", "2", "--replicas-max-per-node", "1"];
        let files = ["--secret", "source=key,on-change=SIGHUP", "--config", "source=app.ini,on-change=none"];
        lab.shoal("m1", [&create_web[..], &files, &["-e", "SIZE=3", "page", "sh", "-c", WATCH]].concat())?.success()?;
        let tasks = || lab.shoal("m1", ["service", "ps", "-q", "web"])?.success();
        let before = tasks()?;
        let everywhere = |path: &str| lab.shoal("m1", ["exec", "--all", "web", "cat", path])?.success();
        let found = everywhere("/app.ini")?;
        ensure!(found.contains("| m1 3 one\n") && found.contains("| w1 3 one\n"), "{found}");

        put(lab, &["secret", "update", "key"], "two")?;
        eventually("both tasks have written the new secret", std::time::Duration::from_secs(20), || {
            let said = lab.shoal("m1", ["service", "logs", "--raw", "web"])?.success()?;
            ensure!(said.matches("two").count() == 2, "{said}");
            Ok(())
        })?;
        ensure!(tasks()? == before, "no task was replaced");
        let task = lab.shoal("m1", ["exec", "web", "cat", "/run/secrets/key"])?;
        ensure!(task.stdout == "two" && task.stderr.contains("shoal: in web."), "{task}");
        lab.shoal("m1", ["service", "rollback", "web"])?.success()?;
        eventually("the old secret is back", std::time::Duration::from_secs(20), || {
            let found = everywhere("/run/secrets/key")?;
            ensure!(found.matches("one").count() == 2, "{found}");
            Ok(())
        })?;
        ensure!(tasks()? == before, "no task was replaced");
        Ok(())
    })
}
