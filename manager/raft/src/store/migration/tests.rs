//! Migrates stores that the release 65deef2 has written, from `tests/testdata/releases`.

use openraft::EntryPayload;
use shoal_common::{Level, LogIndex, finding::Code};
use shoal_state::{Command, Proposal, State, violations};
use std::{
    env,
    path::PathBuf,
    process,
    thread::sleep,
    time::{Duration, Instant},
};
use tempfile::TempDir;

use super::*;
use crate::{
    log_store::Inner,
    recover::newest,
    refusal::refusal,
    store,
    types::{LogId, Vote},
};

const DIR: &str = "SHOAL_TEST_MIGRATES";

fn owner() -> Owner {
    Owner { cluster: "c".to_owned(), node: 1, incarnation: "i".to_owned() }
}

fn unpacked(archive: &str) -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let archive = format!("{}/../../tests/testdata/releases/65deef2/{archive}.tar.xz", env!("CARGO_MANIFEST_DIR"));
    assert!(process::Command::new("tar").args(["-xf", &archive]).current_dir(&dir).status().unwrap().success());
    let raft = dir.path().join("raft");
    (dir, raft)
}

/// The vote, the last entry, and the state after it.
fn migrated(dir: &Path) -> (Option<Vote>, Option<LogId>, State) {
    migrate(dir, &owner()).unwrap();
    assert!(!is_due(dir) && !dir.with_extension("new").exists());
    let files: Arc<dyn Files> = Arc::new(Os::open(dir).unwrap());
    let opened = store::open(&files, &owner()).unwrap();
    let last = Inner::read(&opened.writer).unwrap().last();
    (opened.writer.mark().vote, last, newest(&opened, last).unwrap())
}

#[test]
fn todays_apply_reaches_the_state_that_the_first_release_has_in_its_snapshot() {
    let ((_early, early), (_late, late)) = (unpacked("early-log"), unpacked("m1"));
    let (_, _, replayed) = migrated(&early);
    let Content { snapshot, entries, .. } = Content::read(&late).unwrap();
    assert!(entries.iter().any(|entry| matches!(&entry.payload, EntryPayload::Normal(_))));
    let (_, stored) = snapshot.unwrap();
    assert_eq!((violations(&stored), stored.level), (Vec::new(), Level(0)));
    assert!(stored.services.len() == 3 && stored.containers.len() == 2 && stored.tasks.len() >= 4);
    assert_eq!(replayed.networks, stored.networks);
    assert_eq!(replayed.services, stored.services);
    assert_eq!(replayed.tasks, stored.tasks);
    assert_eq!(replayed.containers, stored.containers);
}

#[test]
fn the_next_level_frees_the_vips_of_macvlan_networks() {
    let (_dir, raft) = unpacked("early-log");
    let (_, _, mut state) = migrated(&raft);
    let vips = |state: &State| ["lan", "web"].map(|name| state.find_service(name).unwrap().vips.len());
    assert_eq!(vips(&state), [1, 1]);
    let mut node = state.managers().next().unwrap().clone();
    node.description.level = Level::KNOWN;
    let describe = Command::DescribeNode { node: node.id, description: node.description };
    for command in [describe, Command::RaiseLevel { level: Level::KNOWN }] {
        state
            .apply(LogIndex(state.applied.0 + 1), &Proposal { by: None, at: node.joined, request: None, command })
            .unwrap();
    }
    assert_eq!((vips(&state), violations(&state)), ([0, 1], Vec::new()));
}

#[test]
#[ignore = "the process that another test kills"]
fn migrates() {
    migrate(Path::new(&env::var_os(DIR).unwrap()), &owner()).unwrap();
}

#[test]
fn a_kill_at_any_moment_loses_nothing_and_the_old_files_are_kept() {
    const KILLS: u32 = 8;
    let begin = |dir: &Path| {
        let mut test = process::Command::new(env::current_exe().unwrap());
        test.args(["--ignored", "--exact", "store::migration::tests::migrates"]).env(DIR, dir);
        test.stdout(process::Stdio::null()).spawn().unwrap()
    };
    let (_dir, raft) = unpacked("m1");
    let (old, begun) = (fs::read(raft.join(DATABASE)).unwrap(), Instant::now());
    assert!(begin(&raft).wait().unwrap().success() && !is_due(&raft));
    let (takes, whole): (Duration, _) = (begun.elapsed(), migrated(&raft));
    assert!(whole.0.is_some() && whole.2.containers.len() == 3, "one container is younger than the snapshot");

    let (_dir, raft) = unpacked("m1");
    for nth in 1..=KILLS {
        let mut migrating = begin(&raft);
        sleep(takes * nth / KILLS);
        migrating.kill().and_then(|()| migrating.wait()).unwrap();
    }
    assert!(migrated(&raft) == whole);
    assert!(fs::read(raft.join(KEPT).join(DATABASE)).unwrap() == old);

    // A kill rarely hits the moment between the two renames, so recreate that state.
    fs::rename(&raft, raft.with_extension("new")).unwrap();
    assert!(is_due(&raft) && migrated(&raft) == whole);
}

#[test]
fn a_log_with_a_gap_is_refused_and_stays_as_it_is() {
    let (_dir, raft) = unpacked("early-log");
    let db = ::sled::open(&raft).unwrap();
    db.open_tree("log").unwrap().remove([&5_u64.to_be_bytes()[..], &[0; 4]].concat()).unwrap().unwrap();
    db.flush().unwrap();
    let error = migrate(&raft, &owner()).unwrap_err();
    assert!(
        refusal(&error).is_some_and(|r| r.code == Code::LogDamaged && r.why.contains("entry 5 is missing")),
        "{error}"
    );
    assert!(has_old_store(&raft));
}
