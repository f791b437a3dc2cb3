use super::*;
use crate::fixture;

fn store(memory: &AssignmentStore, before: &Assignment, now: Assignment) -> Assignment {
    memory.store(&now, &AssignmentDelta::between(before, &now)).unwrap();
    now
}

fn restarted(dir: &Path) -> Assignment {
    AssignmentStore::new(dir).load(fixture::HERE)
}

#[test]
fn what_was_stored_last_is_remembered() {
    let dir = tempfile::tempdir().unwrap();
    let memory = AssignmentStore::new(dir.path());
    let mut held = memory.load(fixture::HERE);
    assert_eq!(held, Assignment::default());
    for (generation, tasks) in [(3, &[1, 2][..]), (5, &[2]), (6, &[2, 3, 4]), (7, &[])] {
        held = store(&memory, &held, fixture::assignment(generation, tasks));
    }
    store(&memory, &held, fixture::assignment(4, &[1]));
    drop(memory);
    let memory = AssignmentStore::new(dir.path());
    assert_eq!(memory.load(fixture::HERE), held);
    // Another agent of the same process loads it too.
    assert_eq!(memory.load(fixture::HERE), held);
    // The next change starts from the loaded assignment.
    held = store(&memory, &held, fixture::assignment(8, &[5]));
    assert_eq!(memory.problem(), None);
    drop(memory);
    let memory = AssignmentStore::new(dir.path());
    assert_eq!(memory.load(fixture::HERE), held);
    memory.forget().unwrap();
    memory.forget().unwrap();
    assert_eq!(memory.load(fixture::HERE), Assignment::default());
}

#[test]
fn the_assignment_of_another_node_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    store(&AssignmentStore::new(dir.path()), &Assignment::default(), fixture::assignment(3, &[1]));
    assert_eq!(AssignmentStore::new(dir.path()).load(fixture::ELSEWHERE), Assignment::default());
}

#[test]
fn damaged_rows_are_moved_aside_and_the_host_still_accepts_nothing_older() {
    for spoil in [
        |dir: &Path| fs::write(dir.join("memory/db"), b"nonsense").unwrap(),
        |dir: &Path| fs::File::options().write(true).open(dir.join("memory/db")).unwrap().set_len(512).unwrap(),
        |dir: &Path| fs::remove_dir_all(dir.join("memory")).unwrap(),
    ] {
        let dir = tempfile::tempdir().unwrap();
        store(&AssignmentStore::new(dir.path()), &Assignment::default(), fixture::assignment(7, &[1, 2]));
        spoil(dir.path());
        let memory = AssignmentStore::new(dir.path());
        let found = memory.load(fixture::HERE);
        assert_eq!(found, Assignment { generation: Generation(7), ..Assignment::default() });
        let mut older = found.clone();
        assert!(older.replace(fixture::assignment(6, &[1])).is_err());
        let problem = memory.problem().unwrap();
        assert!(problem.contains("without its last assignment (7)"), "{problem}");
        store(&memory, &found, fixture::assignment(8, &[2]));
        drop(memory);
        assert_eq!(restarted(dir.path()), fixture::assignment(8, &[2]));
    }
}

/// A full disk has this effect, and may have free space again at the next start.
#[test]
fn rows_that_cannot_be_opened_for_a_while_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let stored = store(&AssignmentStore::new(dir.path()), &Assignment::default(), fixture::assignment(7, &[1, 2]));
    let (rows, kept) = (dir.path().join("memory/db"), dir.path().join("kept"));
    fs::rename(&rows, &kept).unwrap();
    fs::create_dir(&rows).unwrap();
    let memory = AssignmentStore::new(dir.path());
    assert_eq!(memory.load(fixture::HERE), Assignment { generation: Generation(7), ..Assignment::default() });
    let problem = memory.problem().unwrap();
    assert!(problem.contains("without its last assignment (7)") && !problem.contains("moved"), "{problem}");
    drop(memory);
    fs::remove_dir(&rows).unwrap();
    fs::rename(&kept, &rows).unwrap();
    assert_eq!(restarted(dir.path()), stored);
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let found = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    found.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The host has its whole assignment, or reports that it has none. It never has another one.
#[test]
fn a_flipped_bit_or_a_truncated_file_leaves_the_assignment_or_none() {
    let whole = fixture::assignment(7, &[1, 2]);
    let written = tempfile::tempdir().unwrap();
    store(&AssignmentStore::new(written.path()), &Assignment::default(), whole.clone());
    let mut lost = 0;
    for file in files(&written.path().join("memory")) {
        let bytes = fs::read(&file).unwrap();
        let said: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        for at in said.iter().step_by(said.len() / 24 + 1) {
            let mut flipped = bytes.clone();
            flipped[*at] ^= 0x10;
            for spoiled in [&flipped, &bytes[..*at]] {
                let dir = tempfile::tempdir().unwrap();
                for other in files(written.path()) {
                    let to = dir.path().join(other.strip_prefix(written.path()).unwrap());
                    fs::create_dir_all(to.parent().unwrap()).unwrap();
                    fs::write(to, if other == file { spoiled.to_vec() } else { fs::read(other).unwrap() }).unwrap();
                }
                let memory = AssignmentStore::new(dir.path());
                let found = memory.load(fixture::HERE);
                if found != whole {
                    lost += 1;
                    assert_eq!(found, Assignment { generation: Generation(7), ..Assignment::default() });
                    assert!(memory.problem().is_some(), "{} at {at}", file.display());
                }
                store(&memory, &found, fixture::assignment(8, &[2]));
                drop(memory);
                assert_eq!(restarted(dir.path()), fixture::assignment(8, &[2]), "{} at {at}", file.display());
            }
        }
    }
    assert!(lost > 10, "{lost}");
}

#[test]
fn a_row_that_does_not_parse_is_moved_aside_with_the_others() {
    for row in [&[1, 0xc1][..], &[9], &[]] {
        let dir = tempfile::tempdir().unwrap();
        store(&AssignmentStore::new(dir.path()), &Assignment::default(), fixture::assignment(7, &[1]));
        // A thread of sled may still hold the lock of the dropped store.
        fs::File::open(dir.path().join("memory/db")).unwrap().lock().unwrap();
        let rows = sled::open(dir.path().join("memory")).unwrap();
        rows.insert([b't', 0, 0, 0, 0, 0, 0, 0, 1], row).unwrap();
        rows.flush().unwrap();
        drop(rows);
        let memory = AssignmentStore::new(dir.path());
        assert_eq!(memory.load(fixture::HERE), Assignment { generation: Generation(7), ..Assignment::default() });
        let problem = memory.problem().unwrap();
        assert!(problem.contains("row") && problem.contains("memory.unreadable-"), "{problem}");
        let names = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
        assert!(names.into_iter().any(|name| name.to_string_lossy().starts_with("memory.unreadable-")));
    }
}

#[test]
fn rows_older_than_the_mark_are_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let memory = AssignmentStore::new(dir.path());
    let held = store(&memory, &Assignment::default(), fixture::assignment(7, &[1, 2]));
    // As on a full disk: the mark is written, new rows are not.
    memory.disk().mark.store(fixture::HERE, Generation(9)).unwrap();
    drop(memory);
    assert_eq!(restarted(dir.path()), Assignment { generation: Generation(9), ..Assignment::default() });
    drop(held);
}

#[test]
fn a_damaged_mark_is_moved_aside_and_the_rows_are_used() {
    let dir = tempfile::tempdir().unwrap();
    store(&AssignmentStore::new(dir.path()), &Assignment::default(), fixture::assignment(7, &[1]));
    fs::write(dir.path().join("generation"), b"nonsense").unwrap();
    fs::write(dir.path().join("assignment"), b"as an older version wrote it").unwrap();
    let memory = AssignmentStore::new(dir.path());
    assert_eq!(memory.load(fixture::HERE), fixture::assignment(7, &[1]));
    let problem = memory.problem().unwrap();
    assert!(problem.contains("generation.unreadable-") && problem.contains("assignment.unreadable-"), "{problem}");
}
