//! Managers whose logs are locked.

use std::time::Duration;

use anyhow::ensure;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab};

const UNLOCK_TIMEOUT: Duration = Duration::from_secs(30);

fn unlock(lab: &Lab, host: &str, key: &str) -> anyhow::Result<Output> {
    let shoal = shoal_tests::built()?;
    lab.exec(host, ["sh", "-c", r#"echo "$0" | "$1" unlock"#, key, &shoal.to_string_lossy()])
}

fn restart(lab: &Lab, hosts: &[&str]) -> anyhow::Result<()> {
    hosts.iter().try_for_each(|host| lab.lab(["kill", host])?.success().map(drop))?;
    hosts.iter().try_for_each(|host| lab.lab(["start", host])?.success().map(drop))
}

#[test]
fn a_locked_manager_needs_the_key_after_a_start_and_gives_it_to_the_others() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["service", "create", "--name", "web", "-p", "8080:80", "page", "serve"])?.success()?;
        let said = lab.shoal("m1", ["cluster", "update", "--autolock"])?.success()?;
        let old = lab.shoal("m1", ["unlock-key", "-q"])?.success()?.trim().to_owned();
        ensure!(said.contains(&old), "{said}");
        let is_locked = |host: &str| {
            let file = std::fs::read(lab.data(host)?.join("raft/key"))?;
            ensure!(file.starts_with(b"shoal locked"), "{host} has the key in the clear");
            Ok(file)
        };
        let files = || ["m1", "m2", "m3"].into_iter().map(is_locked).collect::<anyhow::Result<Vec<_>>>();
        let before = eventually("all keys are locked", UNLOCK_TIMEOUT, files)?;
        let key = lab.shoal("m2", ["unlock-key", "-q", "--rotate"])?.success()?.trim().to_owned();
        eventually("all are locked with the new key", UNLOCK_TIMEOUT, || {
            ensure!(files()?.iter().zip(&before).all(|(now, before)| now != before));
            Ok(())
        })?;

        restart(lab, &["m3"])?;
        let refused = lab.shoal("m3", ["node", "ls"])?;
        ensure!(refused.stderr.contains("E-LOCKED") && refused.stderr.contains("shoal unlock"), "{refused}");
        let wrong = unlock(lab, "m3", &old)?;
        ensure!(wrong.stderr.contains("the key does not fit"), "{wrong}");
        unlock(lab, "m3", &key)?.success()?;
        lab.shoal("m3", ["node", "ls"])?.success()?;

        restart(lab, &["m1", "m2", "m3"])?;
        let page = lab.exec("m1", ["curl", "-sS", "-m3", "http://127.0.0.1:8080/"])?;
        ensure!(page.status.success(), "containers run on: {page}");
        unlock(lab, "m1", &key)?.success()?;
        eventually("one key has unlocked all", UNLOCK_TIMEOUT, || {
            ["m1", "m2", "m3"].into_iter().try_for_each(|host| lab.shoal(host, ["node", "ls"])?.success().map(drop))
        })?;
        lab.shoal("m2", ["cluster", "update", "--autolock=false"])?.success()?;
        eventually("the keys are in the clear again", UNLOCK_TIMEOUT, || {
            ensure!(is_locked("m3").is_err());
            Ok(())
        })?;
        restart(lab, &["m3"])?;
        lab.shoal("m3", ["node", "ls"])?.success().map(drop)
    })
}
