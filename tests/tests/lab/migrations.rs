//! A job without a restart policy starts once, whatever happens to its host. The judge is a ledger outside of the cluster.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{fs, time::Duration};

use super::drain::{IMAGE, notes, shoal};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Both jobs work until the file `go` exists. The second start of `batch` shows that the managers have acted on the fault.
const JOBS: &str = r#"
x-usual: &usual
  image: "127.0.0.1:1/box:1"
  command: [sh, -c, 'echo begin >>/l/$$JOB; until test -e /l/go; do sleep 0.1; done; echo end >>/l/$$JOB']
  init: true
  volumes: [{type: bind, source: LEDGERS, target: /l, bind: {x-shoal-data: none}}]
services:
  migrate: {<<: *usual, environment: [JOB=migrate], deploy: {mode: replicated-job}}
  batch: {<<: *usual, environment: [JOB=batch], deploy: {mode: replicated-job, restart_policy: {condition: on-failure}}}
"#;

fn through(lab: &Lab, stack: &str, fault: &[&str], repair: &[&str]) -> anyhow::Result<()> {
    let ledgers = lab.dir("m1")?.join(stack);
    fs::create_dir(&ledgers)?;
    fs::write(ledgers.join("stack.yml"), JOBS.replace("LEDGERS", &ledgers.display().to_string()))?;
    let reads = |job: &str, expected: &str| {
        eventually(&format!("the ledger of {stack}_{job} reads {expected:?}"), SETTLE_TIMEOUT, || {
            let found = fs::read_to_string(ledgers.join(job))?;
            ensure!(found.starts_with(expected), "{found:?}");
            Ok(found)
        })
    };
    let run = |line: &[&str]| match line {
        ["lab", rest @ ..] => lab.lab(rest)?.success(),
        _ => lab.shoal("m1", line)?.success(),
    };
    let set_others = |availability: &str| {
        ["m1", "w2"]
            .iter()
            .try_for_each(|host| run(&["node", "update", "--availability", availability, host]).map(drop))
    };
    set_others("pause")?;
    notes(lab, &format!("stack deploy --detach -c {}/stack.yml {stack}", ledgers.display()))?;
    reads("migrate", "begin\n")?;
    reads("batch", "begin\n")?;
    set_others("active")?;
    run(fault)?;
    reads("batch", "begin\nbegin\n")?;
    if stack == "drained" {
        let wait = ["node", "update", "--availability", "drain", "--wait", "--timeout", "2s", "w1"];
        for said in [lab.shoal("m1", wait)?, lab.shoal("w1", ["leave"])?] {
            let names_it = said.stderr.contains("drained_migrate.1") && said.stderr.contains("--force");
            ensure!(!said.status.success() && names_it, "{said}");
        }
    }
    run(repair)?;
    fs::write(ledgers.join("go"), "")?;
    eventually("the migration is complete", SETTLE_TIMEOUT, || {
        let listed = shoal(lab, &format!("service ls --filter name={stack}_migrate"))?.success()?;
        ensure!(listed.contains("(1/1 completed)"), "{listed}");
        Ok(())
    })?;
    ensure!(reads("migrate", "begin\n")? == "begin\nend\n");
    Ok(())
}

#[test]
fn a_migration_starts_once_through_a_drain_a_partition_and_a_killed_daemon() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import(IMAGE)?;
        let set = |availability| ["node", "update", "--availability", availability, "w1"];
        through(lab, "drained", &set("drain"), &set("active"))?;
        through(lab, "cut", &["lab", "partition", "w1"], &["lab", "heal"])?;
        through(lab, "killed", &["lab", "kill", "w1"], &["lab", "start", "w1"])
    })
}
