//! Kills a process together with all that it has started.

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{collections::BTreeSet, fs};

use super::stat::ProcessStat;

/// Kills our child `leader`, the members of its session, and their descendants. All are stopped before the first is killed.
/// Otherwise the second program of a pipeline could take the death of the first for the end of its input.
pub(crate) fn kill_all(leader: i32) {
    let signal = |pids: &BTreeSet<i32>, signal| pids.iter().for_each(|pid| _ = kill(Pid::from_raw(*pid), signal));
    let (mut stopped, mut found) = (BTreeSet::new(), BTreeSet::from([leader]));
    while !found.is_empty() {
        signal(&found, Signal::SIGSTOP);
        stopped.append(&mut found);
        let belongs = |pid: &i32| {
            parent_and_session(*pid).is_some_and(|(parent, session)| session == leader || stopped.contains(&parent))
        };
        found = pids().filter(|pid| !stopped.contains(pid)).filter(belongs).collect();
    }
    signal(&stopped, Signal::SIGKILL);
}

fn pids() -> impl Iterator<Item = i32> {
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn parent_and_session(pid: i32) -> Option<(i32, i32)> {
    let stat = ProcessStat::read(pid).ok()??;
    stat.parent().zip(stat.session())
}
