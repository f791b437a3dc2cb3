//! The logs of a release mean today what they meant to that release.
//!
//! `tests/testdata/releases/COMMIT/histories.zst` has logs that the tests of a release have written, and the digest that the
//! release's own code has computed after each entry. `tests/scripts/release.sh` records the file, and it never changes. If the
//! replay fails, `apply` or a function that it calls has a new behaviour that does not depend on `State::level`.

#![allow(clippy::disallowed_methods, reason = "the histories are files")]

mod variants;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use shoal_common::{Level, LogIndex};
use shoal_state::{Command, Proposal, State, assignment, digest};
use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
};

use crate::recorder;
use variants::Variants;

/// How many entries of one test are recorded, which limits the time of the replay. Seeded tests write far more.
const ENTRIES_PER_TEST_MAX: usize = 2_000;
/// A log ends here, because each digest reads the whole state.
const ENTRIES_PER_LOG_MAX: usize = 300;
const NODES_MAX: usize = 8;
const COMPRESSION_LEVEL: i32 = 19;
/// A log with the variants that no test writes. It also spells out the defaults, which are never encoded.
const RARE: &str = "variants.json";

/// One log, from its first entry on. It is stored as MessagePack with named fields, as the managers store entries.
#[derive(Debug, Serialize, Deserialize)]
struct History {
    test: String,
    entries: Vec<Entry>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    proposal: Proposal,
    is_accepted: bool,
    /// The first bytes of a digest of the state after this entry, and of the assignment of each node.
    digest: [u8; 4],
}

impl Entry {
    fn applied(state: &mut State, proposal: Proposal) -> Self {
        let is_accepted = state.apply(LogIndex(state.applied.0 + 1), &proposal).is_ok();
        let mut hash = Sha256::new_with_prefix(digest(state));
        for node in state.nodes.keys() {
            hash.update(rmp_serde::to_vec_named(&assignment(state, *node)).unwrap());
        }
        Self { proposal, is_accepted, digest: *hash.finalize().first_chunk().unwrap() }
    }
}

impl History {
    /// Leaves out the commands that no manager would have proposed at the log's level.
    fn of(test: &str, log: Vec<Proposal>) -> Self {
        let mut state = State::default();
        let logged = |it: Proposal| {
            (it.command.level() <= state.level && state.nodes.len() <= NODES_MAX)
                .then(|| Entry::applied(&mut state, it))
        };
        Self { test: test.to_owned(), entries: log.into_iter().filter_map(logged).take(ENTRIES_PER_LOG_MAX).collect() }
    }

    fn replay(&self) -> Result<(), String> {
        let mut state = State::default();
        for then in &self.entries {
            let now = Entry::applied(&mut state, then.proposal.clone());
            if (now.is_accepted, now.digest) != (then.is_accepted, then.digest) {
                return Err(format!(
                    "entry {} of {} has another effect: {:?}",
                    state.applied, self.test, then.proposal
                ));
            }
        }
        Ok(())
    }
}

/// The logs in a file of the recorder. A test that copies a state, or returns to an earlier one, writes an index again.
fn logs_in(file: &Path) -> Vec<Vec<Proposal>> {
    let mut logs: Vec<Vec<Proposal>> = Vec::new();
    for line in BufReader::new(fs::File::open(file).unwrap()).lines() {
        let (index, level, proposal): (LogIndex, Level, Proposal) = serde_json::from_str(&line.unwrap()).unwrap();
        if logs.iter().map(Vec::len).sum::<usize>() >= ENTRIES_PER_TEST_MAX {
            break;
        }
        if index == LogIndex(1) || logs.is_empty() {
            logs.push(Vec::new());
        }
        let log = logs.last_mut().unwrap();
        log.truncate(index.0 as usize - 1);
        // Some tests set the level of their state directly. Their logs begin at that level.
        if !log.iter().any(|it| matches!(it.command, Command::RaiseLevel { .. }))
            && let Some(Proposal { command: Command::InitCluster { node, .. }, .. }) = log.first_mut()
        {
            node.level = level;
        }
        log.push(proposal);
    }
    logs
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::from_iter(fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()));
    files.sort();
    files
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The files of this name in the records of the releases.
fn of_releases(name: &str) -> Vec<PathBuf> {
    let releases = files_in(&repository().join("tests/testdata/releases"));
    releases.iter().map(|it| it.join(name)).filter(|file| file.exists()).collect()
}

fn read_json<T: DeserializeOwned>(file: &Path) -> T {
    serde_json::from_slice(&fs::read(file).unwrap()).unwrap_or_else(|e| panic!("{}: {e}", file.display()))
}

/// The bytes and the histories of each release that has some.
fn released() -> Vec<(Vec<u8>, Vec<History>)> {
    let files = of_releases("histories.zst");
    assert!(!files.is_empty(), "no release has histories");
    let read = |file: &PathBuf| {
        let bytes = zstd::decode_all(fs::File::open(file).unwrap()).unwrap();
        let histories = rmp_serde::from_slice(&bytes).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        (bytes, histories)
    };
    files.iter().map(read).collect()
}

#[test]
#[ignore = "tests/scripts/digests.sh runs it, after the tests that write logs"]
fn record() {
    let directory = recorder::directory().expect("SHOAL_TEST_LOGS is set");
    let mut histories = Vec::from_iter(of_releases(RARE).iter().map(|file| History::of(RARE, read_json(file))));
    for file in files_in(&directory) {
        let test = file.file_name().unwrap().to_string_lossy();
        histories.extend(logs_in(&file).into_iter().map(|log| History::of(&test, log)));
    }
    let bytes = rmp_serde::to_vec_named(&histories).unwrap();
    fs::write(directory.join("histories.zst"), zstd::encode_all(&*bytes, COMPRESSION_LEVEL).unwrap()).unwrap();
}

#[test]
fn each_entry_of_a_release_has_the_effect_that_it_had() {
    for (bytes, histories) in released() {
        let differences = Vec::from_iter(histories.iter().filter_map(|history| history.replay().err()));
        assert!(differences.is_empty(), "{} histories differ; {}", differences.len(), differences[0]);
        assert!(rmp_serde::to_vec_named(&histories).unwrap() == bytes, "the release could not read today's entries");
    }
}

/// A variant of the newest level gets its sample in the golden file of that level.
#[test]
fn each_variant_in_a_command_has_a_sample_and_a_new_one_needs_the_newest_level() {
    let golden =
        |level| read_json::<Vec<Value>>(&repository().join(format!("manager/raft/testdata/level-{level}.json")));
    let histories = released().into_iter().flat_map(|(_, histories)| histories);
    let accepted = Vec::from_iter(histories.flat_map(|history| history.entries).filter(|entry| entry.is_accepted));
    let mut variants = Variants::of::<Proposal>();
    variants.note(accepted.iter().map(|entry| serde_json::to_value(&entry.proposal).unwrap()));
    variants.note(
        (1..Level::KNOWN.0).flat_map(golden).chain(of_releases(RARE).iter().flat_map(|it| read_json::<Vec<_>>(it))),
    );

    let needs_newest = |it: &Value| Proposal::deserialize(it).unwrap().command.level() == Level::KNOWN;
    let (newest, older): (Vec<_>, Vec<_>) = golden(Level::KNOWN.0).into_iter().partition(needs_newest);
    let unreleased = variants.without_sample();
    variants.note(older);
    assert_eq!(variants.without_sample(), unreleased, "`Command::level` lets a new variant pass at an older level");
    variants.note(newest);
    assert_eq!(variants.without_sample(), [""; 0]);
}
