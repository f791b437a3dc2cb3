//! What a command shows while it waits for a service.

use shoal_common::task::TaskState;
use std::collections::{BTreeMap, BTreeSet};

/// The progress of a service, as a command shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    pub name: String,
    pub spec_version: u64,
    pub done: u32,
    pub wanted: u32,
    /// Old tasks that have not ended yet.
    pub leaving: u32,
    pub tasks: Vec<TaskLine>,
    /// The ids of the tasks that run.
    pub running: BTreeSet<u64>,
    /// What the update waits for, if the tasks do not show it.
    pub update: String,
    /// The tasks that stay because their slots cannot go on, by reason.
    pub blocked: BTreeMap<String, Vec<String>>,
    /// Describes each replica that the wait does without.
    pub stranded: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskLine {
    pub name: String,
    pub node: String,
    pub state: TaskState,
    /// Why the task waits, or why its predecessor failed.
    pub message: String,
}
