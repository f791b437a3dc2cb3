//! The bytes that this release writes to disk: `testdata/level-N.json` (one proposal a line, for people) and
//! `level-N.txt` (name and bytes in hex of each log entry, a vote, a snapshot of the state after all entries, and its
//! digest).
//!
//! A later version has to read all of it, reach the same state with it, and write the same bytes as long as it uses
//! nothing new: managers of that level read them. If a test fails here, the log's format or meaning has changed:
//!
//! - A new field needs `#[serde(default, skip_serializing_if = …)]`, and a level in `Command::level` when it is set.
//! - New behaviour of `apply` depends on `State::level`.
//! - The files of a released level never change; a new level gets its own files. To create them, write `level-N.json`,
//!   then run this test with `SHOAL_WRITE_GOLDEN=N`. It refuses to overwrite.

use openraft::{EntryPayload, entry::RaftEntry as _, impls::leader_id_std::LeaderId, vote::RaftLeaderId as _};
use serde_json::Value;
use shoal_common::{Level, LogIndex};
use shoal_state::{Command, Proposal, Reply, State, digest, violations};
use std::{collections::BTreeSet, fmt::Write as _, fs, ops::RangeInclusive, path::PathBuf, sync::Arc};

use crate::{
    codec,
    types::{Entry, LogId, Logged, Vote},
};

/// All levels that are released or about to be.
const LEVELS: RangeInclusive<u32> = 1..=Level::KNOWN.0;

fn path(level: u32, extension: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/level-{level}.{extension}"))
}

fn values(level: u32) -> Vec<Value> {
    serde_json::from_slice(&fs::read(path(level, "json")).unwrap()).unwrap()
}

fn proposals(level: u32) -> Vec<Proposal> {
    let read = |v: Value| serde_json::from_value(v.clone()).unwrap_or_else(|e| panic!("{e}: {v}"));
    values(level).into_iter().map(read).collect()
}

pub(crate) fn entry(index: u64, proposal: &Proposal) -> Entry {
    let term = LeaderId { term: 3, voted_for: 2 }.to_committed();
    Entry::new(LogId::new(term, index), EntryPayload::Normal(Logged(Arc::new(proposal.clone()))))
}

fn vote() -> Vote {
    Vote::new_committed(3, 2)
}

fn replayed(proposals: &[Proposal]) -> State {
    let mut state = State::default();
    for (index, proposal) in (1..).zip(proposals) {
        let _ = state.apply(LogIndex(index), proposal);
        assert_eq!(violations(&state), Vec::<String>::new(), "after entry {index}");
    }
    state
}

fn rendered(level: u32) -> String {
    let proposals = proposals(level);
    let state = replayed(&proposals);
    let mut text = String::new();
    let mut line = |name: String, bytes: &[u8]| {
        let hex: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
        writeln!(text, "{name} {hex}").unwrap();
    };
    for (index, proposal) in (1..).zip(&proposals) {
        let bytes = codec::encode(&entry(index, proposal)).unwrap();
        line(format!("entry-{index}-{}", proposal.command.name()), &bytes);
    }
    line("vote".to_owned(), &codec::encode(&vote()).unwrap());
    line("snapshot".to_owned(), &codec::encode(&state).unwrap());
    text + &format!("digest {}\n", digest(&state))
}

pub(crate) fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn released_files_are_opened_and_give_the_same_state() {
    if let Ok(level) = std::env::var("SHOAL_WRITE_GOLDEN") {
        let level = level.parse().expect("SHOAL_WRITE_GOLDEN is a level");
        let mut file = fs::File::create_new(path(level, "txt")).expect("a file that was released is not written again");
        std::io::Write::write_all(&mut file, rendered(level).as_bytes()).unwrap();
    }
    for level in LEVELS {
        let golden = fs::read_to_string(path(level, "txt")).unwrap();
        let golden: Vec<(&str, &str)> = golden.lines().map(|l| l.split_once(' ').unwrap()).collect();
        let proposals = proposals(level);
        let state = replayed(&proposals);
        let mut entries = (1..).zip(&proposals);
        for (name, hex) in &golden {
            match *name {
                "vote" => assert_eq!(codec::decode::<Vote>(&bytes(hex)).unwrap(), vote()),
                // Messages for people may be reworded between releases, so the states are compared as managers compare
                // them. The format is still checked byte for byte, with the wording that the snapshot has.
                "snapshot" => {
                    let stored = codec::decode::<State>(&bytes(hex)).unwrap();
                    assert_eq!(digest(&stored), digest(&state), "the state of level {level} differs");
                    assert!(
                        codec::encode(&stored).unwrap() == bytes(hex),
                        "managers of level {level} could not read this"
                    );
                }
                "digest" => assert_eq!(digest(&state), *hex, "the same entries give another state"),
                _ => {
                    let (index, proposal) = entries.next().unwrap();
                    assert_eq!(codec::decode::<Entry>(&bytes(hex)).unwrap(), entry(index, proposal), "{name}");
                }
            }
        }
        assert!(entries.next().is_none(), "each proposal has its bytes");
        for ((name, was), now) in
            golden.iter().zip(rendered(level).lines()).filter(|((name, _), _)| *name != "snapshot")
        {
            assert_eq!(format!("{name} {was}"), now, "managers of level {level} could not read this");
        }
    }
}

#[test]
fn a_log_of_a_level_that_this_version_does_not_know_is_refused_from_its_first_entry_on() {
    let level = Level(Level::KNOWN.0 + 1);
    let mut first = proposals(1).swap_remove(0);
    let Command::InitCluster { node, .. } = &mut first.command else { panic!("the first entry founds the cluster") };
    node.level = level;
    let refused = crate::machine::apply(&mut State::default(), 1, &first).unwrap_err().to_string();
    assert!(refused.starts_with(&format!("E-LEVEL: the managers' log is at feature level {level}")), "{refused}");
}

/// serde's error for an unknown variant lists all variants, which gives the complete list of commands.
#[test]
fn every_command_is_in_the_golden_files() {
    let refused = serde_json::from_str::<Command>("\"?\"").unwrap_err().to_string();
    let all: BTreeSet<&str> = refused.split('`').skip(3).step_by(2).collect();
    assert!(all.contains("InitCluster") && all.len() > 20, "{all:?}");
    let proposals: Vec<Proposal> = LEVELS.flat_map(proposals).collect();
    let present: BTreeSet<&str> = proposals.iter().map(|p| p.command.name()).collect();
    assert_eq!(present, all);
}

/// A sample that is refused or skipped leaves its effect out of the snapshot. Released levels have some of those.
#[test]
fn every_sample_of_the_newest_level_takes_effect() {
    let mut state = State::default();
    for (index, proposal) in (1..).zip(proposals(Level::KNOWN.0)) {
        let before = state.clone();
        let reply = state.apply(LogIndex(index), &proposal).unwrap_or_else(|e| panic!("entry {index}: {e}"));
        let parts = match &proposal.command {
            Command::Orchestrate { changes } => changes.len(),
            Command::ReportStatus { reports } => reports.len(),
            Command::SetEncrypted { .. } | Command::SwitchToTunnels => {
                assert_ne!(state.transport(), before.transport(), "entry {index}");
                continue;
            }
            Command::ChangePools { .. } => {
                assert_ne!(state.cluster, before.cluster, "entry {index}");
                continue;
            }
            Command::UpdateNetwork { network, .. } => {
                assert_ne!(state.networks[network], before.networks[network], "entry {index}");
                continue;
            }
            _ => continue,
        };
        assert_eq!(reply, Reply::Made(parts), "entry {index}: {:?}", proposal.command);
    }
}

/// An older manager that ignored an unknown field would reach another state than the others.
#[test]
fn an_unknown_field_anywhere_in_an_entry_is_refused() {
    let mut tried = 0;
    for value in LEVELS.flat_map(values) {
        let mut objects = Vec::new();
        find_objects(&value, String::new(), &mut objects);
        for at in objects {
            let mut changed = value.clone();
            let object = changed.pointer_mut(&at).and_then(Value::as_object_mut).unwrap();
            // No map in the state accepts such a value, so only a struct that ignores unknown fields would pass.
            object.insert("9".to_owned(), Value::Array(vec![Value::Bool(true)]));
            let read = serde_json::from_value::<Proposal>(changed);
            assert!(read.is_err(), "{at} of {value} takes an unknown field: it lacks #[serde(deny_unknown_fields)]");
            tried += 1;
        }
    }
    assert!(tried > 100, "{tried}");
}

/// The JSON pointers of all objects in the value.
fn find_objects(value: &Value, at: String, found: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            for (key, inner) in fields {
                // Some keys are paths (RFC 6901 §3).
                find_objects(inner, format!("{at}/{}", key.replace('/', "~1")), found);
            }
            found.push(at);
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(nth, inner)| find_objects(inner, format!("{at}/{nth}"), found));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
