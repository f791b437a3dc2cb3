//! No single command cuts a host off or exhausts a manager.

use std::{fs, time::Duration};

use anyhow::ensure;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

fn run(lab: &Lab, line: &str) -> anyhow::Result<Output> {
    lab.shoal("m1", line.split_whitespace())
}

/// The flag for this many variables of this size.
fn environment(lab: &Lab, count: usize, bytes: usize) -> anyhow::Result<String> {
    let path = lab.dir("m1")?.join(format!("{count}x{bytes}.env"));
    fs::write(&path, (0..count).map(|n| format!("V{n}={}\n", "x".repeat(bytes))).collect::<String>())?;
    Ok(format!("--env-file {}", path.display()))
}

fn has_status(lab: &Lab, host: &str, status: &str) -> anyhow::Result<()> {
    eventually(&format!("{host} is {status}"), SETTLE_TIMEOUT, || {
        let nodes = run(lab, "node ls --format {{.Hostname}}={{.Status}}")?.success()?;
        ensure!(nodes.contains(&format!("{host}={status}")), "{nodes}");
        Ok(())
    })
}

#[test]
fn what_is_too_large_is_refused_and_a_large_service_cuts_no_host_off() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let stack = lab.dir("m1")?.join("many.yml");
        let services = (0..5).map(|n| format!("  s{n}: {{image: page, deploy: {{replicas: 50000}}}}\n"));
        fs::write(&stack, format!("services:\n{}", services.collect::<String>()))?;
        for (line, limit) in [
            (format!("service create --replicas 50000 {} page idle", environment(lab, 1, 100_000)?), "256 MiB"),
            (format!("service create {} page idle", environment(lab, 1, 200_000)?), "131071 bytes"),
            (format!("stack deploy -c {} many", stack.display()), "200000 tasks"),
        ] {
            let refused = run(lab, &line)?.failure(2)?;
            ensure!(refused.contains(limit) && refused.len() < 1000, "{refused}");
        }

        // 72 MB if each task had its own spec. Its host refuses the tasks, so that no 80 containers have to start.
        let on_w1 = "--constraint node.hostname==w1";
        let large = format!("{on_w1} {} --mount type=bind,source=/none,target=/a", environment(lab, 9, 100_000)?);
        run(lab, &format!("service create -d --name large --replicas 80 --restart-condition none {large} page idle"))?
            .success()?;
        run(lab, &format!("service create --name small {on_w1} page idle"))?.success()?;
        run(lab, "service rm large")?.success()?;
        has_status(lab, "w1", "Ready")
    })
}

#[test]
fn a_host_that_cannot_use_its_assignments_is_not_ready_and_its_tasks_say_why() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        // Without this file, a host must not act on any assignment.
        let mark = &*format!("{}/generation", lab.data("w1")?.display());
        lab.lab(["stop", "w1"])?.success()?;
        lab.exec("w1", ["mount", "--bind", "-o", "ro", mark, mark])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        run(lab, "service create -d --name web --constraint node.hostname==w1 page idle")?.success()?;
        has_status(lab, "w1", "Stalled")?;
        eventually("the task says why it does not start", SETTLE_TIMEOUT, || {
            let tasks = run(lab, "service ps --no-trunc web")?.success()?;
            ensure!(tasks.contains("cannot store its assignment"), "{tasks}");
            Ok(())
        })?;
        lab.exec("w1", ["umount", "--lazy", mark])?.success()?;
        has_status(lab, "w1", "Ready")?;
        run(lab, "service update web")?.success().map(drop)
    })
}
