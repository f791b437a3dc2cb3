//! Stops a snapshot or a restore at one of its steps, and kills one of those who take part.

use std::thread;

use anyhow::{Context as _, anyhow, bail, ensure};
use shoal_tests::{Lab, Shape, Storage, eventually, in_lab};

use super::{SETTLE_TIMEOUT, ask, counts, instances, sh, start_writer};

/// How often a step is tried, because a short one may end before it is seen.
const TRIES: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Opening,
    Copying,
    Frozen,
    Sending,
    Fetching,
    /// The claims have moved, and the old task is ending.
    Switching,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Victim {
    Daemon,
    /// restic, or the process that copies.
    Child,
    Leader,
    Repository,
}

pub(super) const FEW: [(Step, Victim); 2] = [(Step::Frozen, Victim::Daemon), (Step::Fetching, Victim::Child)];

/// A script that waits for the step, stops its process, and prints the pid. It fails if the step has passed.
fn hold(lab: &Lab, host: &str, step: Step) -> String {
    let find = |pattern: &str| {
        format!("until pid=$(pgrep -of '{pattern}'); do [ ! -e ended ] || exit 1; done; kill -STOP $pid || exit 1")
    };
    let until = |test: &str| format!("kill -CONT $pid; until {test}; do kill -0 $pid || exit 1; done; kill -STOP $pid");
    let written = until("[ \"$(sed -n 's/^wchar: //p' /proc/$pid/io)\" -gt 1000000 ]");
    let (copier, cgroups) = (find("^[^ ]* supervise .*/.mirror/"), format!("shoal/{}/{host}/task-*", lab.name()));
    let script = match step {
        Step::Opening => find("^restic cat"),
        Step::Copying => copier,
        Step::Frozen => format!(
            "set -- $(ls /sys/fs/cgroup/freezer/{cgroups}/freezer.state /sys/fs/cgroup/{cgroups}/cgroup.freeze)
             is_frozen() {{ for file; do read state <$file; case $state in FR* | 1) return;; esac; done; return 1; }}
             {copier}; {} && is_frozen \"$@\" || {{ kill -CONT $pid; exit 1; }}",
            until("is_frozen \"$@\"")
        ),
        Step::Sending => format!("{}; {written}", find("^restic backup")),
        Step::Fetching => format!("{}; {written}", find("^restic restore --no-lock")),
        Step::Switching => find("^sleep 1$"),
    };
    format!("{{ {script}; }} && echo $pid")
}

fn leader(lab: &Lab) -> anyhow::Result<String> {
    let nodes = ask(lab, "shoal node ls --format '{{.Hostname}} {{.ManagerStatus}}'")?;
    nodes.lines().find_map(|line| line.strip_suffix(" Leader")).map(str::to_owned).context(nodes.clone())
}

/// Returns false if the step has passed before it could be stopped.
fn strike(lab: &Lab, storage: &mut Storage<'_>, host: &str, step: Step, victim: Victim) -> anyhow::Result<bool> {
    let leader = leader(lab)?;
    let Ok(pid) = sh(lab, host, &hold(lab, host, step))?.success() else { return Ok(false) };
    let signal = |name: &str| sh(lab, host, &format!("kill -{name} {pid}"));
    match victim {
        Victim::Child => drop(signal("KILL")?.success()?),
        Victim::Repository => storage.stop()?,
        Victim::Daemon | Victim::Leader => {
            drop(lab.lab(["kill", if victim == Victim::Daemon { host } else { &leader }])?.success()?)
        }
    }
    // The process may have died with its daemon.
    signal("CONT")?;
    if step != Step::Switching {
        let count = || Ok::<_, anyhow::Error>(std::fs::read(lab.data(host)?.join("volumes/a/n"))?);
        let before = count()?;
        eventually("the writer goes on before any repair", SETTLE_TIMEOUT, || {
            ensure!(count()? != before);
            Ok(())
        })?;
    }
    match victim {
        Victim::Child => {}
        Victim::Repository => storage.start()?,
        Victim::Daemon | Victim::Leader => {
            drop(lab.lab(["start", if victim == Victim::Daemon { host } else { &leader }])?.success()?)
        }
    }
    Ok(true)
}

/// Afterwards the slot has one writer, which is not frozen; no instance is gone; and the next snapshot succeeds.
pub(super) fn survive(lab: &Lab, storage: &mut Storage<'_>, step: Step, victim: Victim) -> anyhow::Result<()> {
    let is_restore = matches!(step, Step::Fetching | Step::Switching);
    let create = || eventually("a snapshot succeeds", SETTLE_TIMEOUT, || ask(lab, "shoal snapshot create db"));
    for _ in 0..TRIES {
        let host = counts(lab)?;
        let before = instances(lab, &host)?;
        ask(lab, "rm -f ended; shoal exec db.1 dd if=/dev/urandom of=/a/ballast bs=1M count=40")?;
        if is_restore {
            create()?;
        }
        let line = format!(
            "shoal snapshot {} db; status=$?; touch ended; exit $status",
            if is_restore { "restore" } else { "create" }
        );
        let (is_hit, answer) = thread::scope(|scope| {
            let command = scope.spawn(|| sh(lab, "m1", &line));
            let is_hit = strike(lab, storage, &host, step, victim)?;
            anyhow::Ok((is_hit, command.join().map_err(|_| anyhow!("the command has panicked"))??))
        })?;
        eprintln!("{victim:?} at {step:?}, hit: {is_hit}: {answer}");
        ensure!(answer.status.code() != Some(124), "the command has not ended");
        create()?;
        ensure!(counts(lab)? == host);
        let after = instances(lab, &host)?;
        let least = before.len() + usize::from(is_restore && answer.status.success());
        ensure!(after.len() >= least && before.iter().all(|name| after.contains(name)), "{before:?}, then {after:?}");
        if is_hit {
            return Ok(());
        }
    }
    bail!("the step was never seen")
}

/// Stops the process that copies while the task is frozen. The pause then lasts until the daemon ends it, which is long enough
/// for several health checks to fail. No other snapshot may be under way on w1.
pub(super) fn a_long_pause_ends_and_fails_no_health_check(lab: &Lab) -> anyhow::Result<()> {
    let create = "shoal service create -q --update-monitor 0s --no-resolve-image --name checked \
                  --constraint node.hostname==w1 --mount src=checked,dst=/a --health-cmd 'echo >>/a/checks' \
                  --health-interval 500ms --health-timeout 3s --health-retries 2 page sh -c \
                  \"trap 'touch /a/stopped; exit' TERM; while :; do touch /a/ballast; usleep 20000; done\"";
    ask(lab, create)?;
    let volume = lab.data("w1")?.join("volumes/checked");
    let checks = || Ok::<_, anyhow::Error>(std::fs::metadata(volume.join("checks"))?.len());
    eventually("a pause is prolonged", SETTLE_TIMEOUT, || {
        ask(lab, "rm -f ended; shoal exec checked.1 dd if=/dev/urandom of=/a/ballast bs=1M count=40")?;
        thread::scope(|scope| {
            let command = scope.spawn(|| sh(lab, "m1", "shoal snapshot create checked; touch ended"));
            let held = sh(lab, "w1", &hold(lab, "w1", Step::Frozen));
            command.join().map_err(|_| anyhow!("the command has panicked"))??;
            held?.success()
        })
    })?;
    let before = checks()?;
    eventually("health checks run again", SETTLE_TIMEOUT, || {
        ensure!(checks()? >= before + 4);
        Ok(())
    })?;
    ensure!(!volume.join("stopped").exists(), "the task was stopped");
    ask(lab, "shoal service rm checked").map(drop)
}

#[test]
#[ignore = "needs rclone, and takes long: tests/scripts/snapshots.sh faults"]
fn everybody_dies_at_every_step() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        let mut storage = Storage::new(lab, true)?;
        start_writer(lab)?;
        ask(lab, &format!("shoal snapshot setup {} --env-file keys", storage.url()))?;
        for step in [Step::Opening, Step::Copying, Step::Frozen, Step::Sending, Step::Fetching, Step::Switching] {
            for victim in [Victim::Daemon, Victim::Child, Victim::Leader, Victim::Repository] {
                survive(lab, &mut storage, step, victim).with_context(|| format!("{victim:?} at {step:?}"))?;
            }
        }
        ask(lab, "shoal snapshot check").map(drop)
    })
}
