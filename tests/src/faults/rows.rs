//! The faults, one function each. None of them may lose an acknowledged write, or assign one thing to two owners.

use std::{
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use rand::{RngExt as _, seq::IndexedRandom as _};

use super::{
    LASTS, RECOVERY_TIMEOUT,
    hosts::{agent_killed, exhaustion, kernel_refuses, kernel_slow, no_managers, notifications_lost, reboot, sabotage},
    stage::{MANAGERS, Stage},
    tampering::{Tampering, signal},
};
use crate::eventually;

/// A new snapshot is written every 5,000 entries.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

/// One kind of fault.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// The name in the table of faults, such as `power-all`.
    pub name: &'static str,
    pub what: &'static str,
    /// Causes the fault, and repairs what does not recover by itself.
    pub fault: fn(&Stage) -> anyhow::Result<()>,
    /// How many clients write during the fault.
    pub clients: usize,
    pub needs_disks: bool,
}

pub const ROWS: &[Row] = &[
    Row { name: "leader-killed", what: "the leader is killed", fault: leader_killed, clients: 64, needs_disks: false },
    Row { name: "power-one", what: "power cut of the leader", fault: power_cut_of_one, clients: 16, needs_disks: true },
    Row {
        name: "power-two",
        what: "power cut of two managers",
        fault: power_cut_of_two,
        clients: 16,
        needs_disks: true,
    },
    Row {
        name: "power-all",
        what: "power cut of all managers",
        fault: power_cut_of_all,
        clients: 16,
        needs_disks: true,
    },
    Row {
        name: "power-again",
        what: "three power cuts of all managers in a row",
        fault: power_cuts_in_a_row,
        clients: 16,
        needs_disks: true,
    },
    Row {
        name: "power-snapshot",
        what: "power cut of all managers right after a snapshot",
        fault: power_cut_after_a_snapshot,
        clients: 64,
        needs_disks: true,
    },
    Row {
        name: "log-damaged",
        what: "a file of a manager's log is damaged",
        fault: damage,
        clients: 4,
        needs_disks: false,
    },
    Row {
        name: "full-follower",
        what: "a follower's disk is full",
        fault: follower_full,
        clients: 8,
        needs_disks: true,
    },
    Row { name: "full-leader", what: "the leader's disk is full", fault: leader_full, clients: 8, needs_disks: true },
    Row {
        name: "sync-fails",
        what: "the leader's disk fails one sync",
        fault: sync_fails,
        clients: 8,
        needs_disks: false,
    },
    Row {
        name: "sync-stalls",
        what: "each sync of the leader takes 1 s",
        fault: sync_stalls,
        clients: 8,
        needs_disks: false,
    },
    Row {
        name: "leader-paused",
        what: "the leader stands still, then goes on",
        fault: leader_paused,
        clients: 16,
        needs_disks: false,
    },
    Row {
        name: "partition",
        what: "the leader is cut off, then back",
        fault: partition,
        clients: 16,
        needs_disks: false,
    },
    Row {
        name: "membership",
        what: "a manager is demoted and promoted, the leader killed",
        fault: membership,
        clients: 8,
        needs_disks: false,
    },
    Row {
        name: "agent-killed",
        what: "a worker's daemon is killed",
        fault: agent_killed,
        clients: 4,
        needs_disks: false,
    },
    Row {
        name: "no-managers",
        what: "all daemons are killed, the workers' start alone",
        fault: no_managers,
        clients: 4,
        needs_disks: false,
    },
    Row {
        name: "sabotage",
        what: "a worker's links and rules are deleted",
        fault: sabotage,
        clients: 4,
        needs_disks: false,
    },
    Row {
        name: "kernel-silent",
        what: "a worker's daemon hears of no change in its kernel",
        fault: notifications_lost,
        clients: 4,
        needs_disks: false,
    },
    Row {
        name: "kernel-refuses",
        what: "a worker's kernel refuses every other send",
        fault: kernel_refuses,
        clients: 4,
        needs_disks: false,
    },
    Row {
        name: "kernel-slow",
        what: "a worker's kernel answers slowly",
        fault: kernel_slow,
        clients: 4,
        needs_disks: false,
    },
    Row {
        name: "reboot",
        what: "a manager's host reboots during a deploy",
        fault: reboot,
        clients: 4,
        needs_disks: false,
    },
    Row {
        name: "exhaustion",
        what: "a /28 is filled and emptied again",
        fault: exhaustion,
        clients: 4,
        needs_disks: false,
    },
];

/// A fault that does lose writes, to show that an attempt notices that.
pub const PLANTED: Row = Row {
    name: "syncs-skipped",
    what: "power cut of all managers, whose syncs have done nothing",
    fault: power_cut_without_syncs,
    clients: 16,
    needs_disks: true,
};

fn power_cut_without_syncs(stage: &Stage) -> anyhow::Result<()> {
    // Nothing is checked of them, and a worker that has seen the lost entries would refuse the shorter log.
    stage.lab.lab(["stop", "w1", "w2"])?.success()?;
    let skipping = MANAGERS.map(|host| Tampering::begin(stage, host, "fsync,fdatasync", "retval=0"));
    let _skipping = skipping.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    stage.shoal("m1", &["network", "create", "-d", "overlay", "unsynced"])?;
    power_cut(stage, &MANAGERS)?;
    stage.start(&["w1", "w2"])
}

fn leader_killed(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    stage.lab.lab(["kill", &leader])?.success()?;
    // Wait for a new leader first. The time without writes shows how long the election took.
    eventually("another one leads", RECOVERY_TIMEOUT, || {
        let now = stage.leader()?;
        ensure!(now != leader, "it is still {now}");
        Ok(())
    })?;
    stage.start(&[&leader])
}

fn power_cut_of_one(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    power_cut(stage, &[&leader])
}

fn power_cut_of_two(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    let other = MANAGERS.into_iter().find(|m| *m != leader).context("there are three")?;
    power_cut(stage, &[&leader, other])
}

fn power_cut_of_all(stage: &Stage) -> anyhow::Result<()> {
    power_cut(stage, &MANAGERS)
}

fn power_cuts_in_a_row(stage: &Stage) -> anyhow::Result<()> {
    for _ in 0..3 {
        power_cut(stage, &MANAGERS)?;
    }
    Ok(())
}

fn power_cut_after_a_snapshot(stage: &Stage) -> anyhow::Result<()> {
    let dir = stage.lab.data("m1")?.join("raft");
    let before = snapshots(&dir)?;
    eventually("a snapshot is made", SNAPSHOT_TIMEOUT, || {
        ensure!(snapshots(&dir)? != before, "there is none yet");
        Ok(())
    })?;
    power_cut(stage, &MANAGERS)
}

/// All files whose name contains `snap`.
fn snapshots(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found: Vec<PathBuf> = files(dir)?.into_iter().filter(|f| f.to_string_lossy().contains("snap")).collect();
    found.sort();
    Ok(found)
}

/// Cuts the power of these hosts within milliseconds, and boots them again.
fn power_cut(stage: &Stage, hosts: &[&str]) -> anyhow::Result<()> {
    for host in hosts {
        stage.disk(host)?.cut()?;
    }
    stage.lab.lab([&["power-off"], hosts].concat())?.success()?;
    for host in hosts {
        stage.disk(host)?.recover()?;
    }
    stage.start(hosts)
}

/// Damages a random file of a follower's log: flips a bit, truncates it, zeroes a block or removes it. Afterwards the
/// follower must either work as before or refuse to vote. In the second case it gets its files back.
fn damage(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    let victim = MANAGERS.into_iter().find(|m| *m != leader).context("there are three")?;
    stage.lab.lab(["power-off", victim])?.success()?;
    let raft = stage.lab.data(victim)?.join("raft");
    let safe = tempfile::tempdir()?;
    let copy = |from: &Path, to: &Path| {
        let ended = Command::new("cp").arg("-a").arg(from).arg(to).output()?;
        ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
        Ok(())
    };
    copy(&raft, &safe.path().join("raft"))?;
    let all = files(&raft)?;
    let file = all.choose(&mut rand::rng()).context("a manager has files")?;
    spoil(file)?;
    stage.start(&[victim])?;
    // Both results are correct: it votes again, or it says why it does not.
    let is_whole = eventually("it votes", RECOVERY_TIMEOUT, || stage.is_whole()).is_ok();
    if !is_whole {
        let info = stage.shoal(victim, &["info"])?;
        ensure!(info.contains("E-"), "after damage to {} it neither votes nor says why:\n{info}", file.display());
        stage.lab.lab(["power-off", victim])?.success()?;
        fs::remove_dir_all(&raft)?;
        copy(&safe.path().join("raft"), &raft)?;
        stage.start(&[victim])?;
    }
    Ok(())
}

fn spoil(path: &Path) -> anyhow::Result<()> {
    let mut rng = rand::rng();
    let file = fs::File::options().read(true).write(true).open(path)?;
    let length = file.metadata()?.len();
    match rng.random_range(0..4) {
        0 if length > 0 => {
            let at = rng.random_range(0..length);
            let mut byte = [0];
            file.read_exact_at(&mut byte, at)?;
            byte[0] ^= 1 << rng.random_range(0..8);
            file.write_all_at(&byte, at)?;
        }
        1 if length > 0 => file.set_len(rng.random_range(0..length))?,
        2 if length > 0 => {
            let at = rng.random_range(0..length);
            let zeroes = usize::try_from((length - at).min(512))?;
            file.write_all_at(&vec![0; zeroes], at)?;
        }
        _ => fs::remove_file(path)?,
    }
    Ok(())
}

fn files(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("list {}", dir.display()))? {
        let path = entry?.path();
        if path.is_dir() { found.extend(files(&path)?) } else { found.push(path) }
    }
    Ok(found)
}

fn follower_full(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    full(stage, MANAGERS.into_iter().find(|m| *m != leader).context("there are three")?)
}

fn leader_full(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    full(stage, &leader)
}

fn full(stage: &Stage, host: &str) -> anyhow::Result<()> {
    let filler = stage.disk(host)?.fill()?;
    let begin = Instant::now();
    while begin.elapsed() < LASTS {
        // Restart the daemon, as systemd would.
        stage.start(&[host])?;
        thread::sleep(Duration::from_millis(500));
    }
    fs::remove_file(filler)?;
    let freed = Instant::now();
    eventually("the cluster is complete again", RECOVERY_TIMEOUT, || {
        stage.start(&[host])?;
        stage.is_whole()
    })
    .with_context(|| format!("{:?} after there was room again", freed.elapsed()))?;
    Ok(())
}

fn sync_fails(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    inject(stage, &leader, "error=EIO:when=1", LASTS)?;
    // After a failed sync, the daemon must have ended.
    let state = stage.lab.state_of(&leader)?;
    ensure!(state != "up", "after a failed sync the daemon of {leader} is {state}");
    stage.start(&[&leader])
}

fn sync_stalls(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    inject(stage, &leader, "delay_enter=1000000", LASTS)
}

/// Changes every sync of a daemon.
fn inject(stage: &Stage, host: &str, how: &str, lasts: Duration) -> anyhow::Result<()> {
    Tampering::begin(stage, host, "fsync,fdatasync", how)?.last(lasts)
}

fn leader_paused(stage: &Stage) -> anyhow::Result<()> {
    let pid = stage.lab.daemon(&stage.leader()?)?.to_string();
    signal("-STOP", &pid)?;
    thread::sleep(Duration::from_millis(rand::rng().random_range(100..8000)));
    signal("-CONT", &pid)
}

fn partition(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    stage.lab.lab(["partition", &leader])?.success()?;
    thread::sleep(LASTS);
    stage.lab.lab(["heal"])?.success().map(drop)
}

fn membership(stage: &Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    let other = MANAGERS.into_iter().find(|m| *m != leader).context("there are three")?;
    stage.shoal(&leader, &["node", "demote", other])?;
    stage.lab.lab(["kill", &leader])?.success()?;
    stage.start(&[&leader])?;
    eventually("it is promoted", RECOVERY_TIMEOUT, || {
        let asked = stage.leader()?;
        stage.shoal(&asked, &["node", "promote", other])
    })
    .map(drop)
}
