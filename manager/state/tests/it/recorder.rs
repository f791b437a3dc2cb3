//! Collects the logs that tests write, as the input of `recorded.rs`. The tests of `shoal-control` use this file too.

#![allow(clippy::disallowed_methods, reason = "only the recording of a release reads the environment and writes files")]

use shoal_common::LogIndex;
use shoal_state::{Outcome, Proposal, State};
use std::{fs::File, io::Write as _, path::PathBuf};

/// The directory that gets a file for each test, with a line for each entry: its index, the state's level, and the proposal.
pub(crate) fn directory() -> Option<PathBuf> {
    std::env::var_os("SHOAL_TEST_LOGS").map(PathBuf::from)
}

/// Applies the proposal as the next entry.
pub(crate) fn apply(state: &mut State, proposal: &Proposal) -> Outcome {
    let index = LogIndex(state.applied.0 + 1);
    if let Some(directory) = directory() {
        let test = format!("{}::{}", env!("CARGO_CRATE_NAME"), std::thread::current().name().unwrap_or_default());
        let line =
            serde_json::to_string(&(index, state.level, proposal)).expect("a proposal has a form in JSON") + "\n";
        let file = File::options().create(true).append(true).open(directory.join(test));
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("SHOAL_TEST_LOGS is a writable directory");
    }
    state.apply(index, proposal)
}
