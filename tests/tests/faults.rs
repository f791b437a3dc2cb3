//! Tries each fault once. `tests/scripts/faults.sh` repeats them.

use shoal_tests::faults::{PLANTED, ROWS, Stage, Tally, attempt};

/// The size of a manager's disk.
const DISK_MEGABYTES: u32 = 96;

fn harmless(names: &[&str]) {
    let mut stage = Stage::new().unwrap().with_disks(DISK_MEGABYTES).unwrap();
    stage.watch_traffic().unwrap();
    for (run, row) in ROWS.iter().filter(|r| names.contains(&r.name)).enumerate() {
        let mut tally = Tally::default();
        tally.add(attempt(&stage, row, run));
        eprintln!("{}", tally.line(row));
        assert!(tally.is_harmless(), "{}: {:#?}", row.name, tally.complaints());
    }
}

#[test]
fn writes_that_were_not_synced_are_found_lost() {
    let stage = Stage::new().unwrap().with_disks(DISK_MEGABYTES).unwrap();
    let harm = attempt(&stage, &PLANTED, 0).unwrap().harm;
    assert!(!harm.lost.is_empty(), "{harm:?}");
}

#[test]
fn managers_that_lose_their_power_lose_nothing_that_was_acknowledged() {
    harmless(&["power-one", "power-two", "power-all"]);
}

#[test]
fn slow_managers_that_are_killed_paused_or_cut_off_lose_nothing() {
    harmless(&["leader-killed", "leader-paused", "partition"]);
}

#[test]
fn slow_full_and_failing_disks_lose_nothing_and_heal() {
    harmless(&["full-follower", "sync-fails"]);
}
