//! A host that boots while no manager answers.

use std::{fs, time::Duration};

use anyhow::ensure;
use shoal_tests::{Shape, eventually, in_lab};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn safe_tasks_resume_without_a_manager_and_the_others_say_why_they_wait() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let run = |host: &str, line: &str| lab.shoal(host, line.split_whitespace())?.success();
        let key = lab.dir("m1")?.join("key");
        fs::write(&key, "secret")?;
        run("m1", &format!("secret create key {}", key.display()))?;
        run("m1", "network create -d overlay blue")?;
        for service in [
            "--name web --network blue -p 8080:80 --mount source=data,target=/data page serve",
            "--name client --network blue page idle",
            "--name vault --secret key page idle",
            "--name once --restart-condition none page idle",
        ] {
            run("m1", &format!("service create --constraint node.hostname==w1 {service}"))?;
        }
        run("w1", "exec web.1 touch /data/kept")?;
        let tasks = run("m1", "service ps -q web client")?;

        lab.lab(["power-off", "m1", "w1"])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        eventually("web runs again", SETTLE_TIMEOUT, || {
            lab.exec("w1", ["curl", "-sSf", "-m", "2", "127.0.0.1:8080"])?.success()
        })?;
        eventually("its name and its VIP answer", SETTLE_TIMEOUT, || run("w1", "exec client.1 wget -O- http://web/"))?;
        run("w1", "exec web.1 ls /data/kept")?;
        let info = run("w1", "info")?;
        let waiting: Vec<&str> = info.lines().filter_map(|line| line.strip_prefix("Waits for a manager: ")).collect();
        let expected = [
            "vault.1: only managers have its secrets and configs",
            "once.1: only a manager decides whether it runs again",
        ];
        ensure!(waiting == expected, "{info}");

        lab.lab(["start", "m1"])?.success()?;
        eventually("the manager replaces the task that has waited", SETTLE_TIMEOUT, || {
            run("m1", "exec vault.1 cat /run/secrets/key")
        })?;
        ensure!(run("m1", "service ps -q web client")? == tasks, "{}", run("m1", "service ps web client")?);
        ensure!(!run("w1", "info")?.contains("Waits for"));
        Ok(())
    })
}
