//! Mirrors: copies of the volumes of one slot at one instant, which restic reads while the task runs on.
//!
//! A process of its own updates a mirror. It first copies while the containers run. Then it freezes them, copies what has
//! changed since, and thaws them. The daemon's memory thus does not depend on the volumes, and the pause does not depend
//! on the daemon: the process thaws when its standard input closes, or when the time is up.
//!
//! The directory of a mirror has [`REQUEST`], the copies below [`VOLUMES`], and the notes of `copy`.

mod content;
mod copy;
mod freeze;
mod notes;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use shoal_rt::json;
use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use crate::container::record::now_ms;
use copy::Copier;
use freeze::Freezer;

pub(crate) use copy::VOLUMES;
pub(crate) use freeze::Cgroups;

pub(crate) const REQUEST: &str = "mirror.json";
/// The most passes while the containers run. Each leaves less for the pause.
const LIVE_PASSES: u32 = 4;
/// After a live pass that was this short, another would gain nothing.
const SHORT_PASS: Duration = Duration::from_millis(50);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The directory of all volumes.
    pub(crate) from: PathBuf,
    pub(crate) volumes: Vec<String>,
    pub(crate) pause_max: Duration,
}

/// One line of the process's standard output.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    Progress {
        files: u64,
        bytes: u64,
    },
    /// The daemon now writes one line of [`Cgroups`].
    Ready,
    Done {
        time_ms: u64,
        pause: Duration,
    },
    /// A container was thawed or has ended during the pause.
    Disturbed,
    Failed(String),
}

fn say(report: &Report) {
    // If the daemon is gone, the standard input is closed too, and that ends this process.
    let _ = serde_json::to_string(report).map(|line| writeln!(io::stdout(), "{line}"));
}

/// The process. Its standard error is the lock of all mirrors.
pub(crate) fn update(dir: &Path) -> ExitCode {
    // A signal from the daemon's terminal must not end this process while containers are frozen.
    let _ = nix::unistd::setsid();
    let request: Result<Option<Request>, _> = json::read(&dir.join(REQUEST), "a request");
    let done = request.map_err(io::Error::other).and_then(|it| run(dir, &it.ok_or(io::ErrorKind::NotFound)?));
    say(&done.unwrap_or_else(|error| Report::Failed(error.to_string())));
    ExitCode::SUCCESS
}

fn run(dir: &Path, request: &Request) -> io::Result<Report> {
    let limit = request.pause_max;
    let too_long = move |what: &str| {
        let limit = shoal_common::text::duration(limit);
        format!("{what} longer than the longest pause, which is {limit}; raise snapshot-pause-max in daemon.toml")
    };
    let freezer =
        Freezer::start(limit, move || say(&Report::Failed(too_long("the copy of the changed files has taken"))))?;
    let mut copier =
        Copier::open(dir, &request.from, &request.volumes, |files, bytes| say(&Report::Progress { files, bytes }))?;
    let mut last = copier.live_pass()?;
    for pass in 1..LIVE_PASSES {
        if last < SHORT_PASS || (pass > 1 && last < limit / 4) {
            break;
        }
        last = copier.live_pass()?;
    }
    copier.keep_notes()?;
    if last > limit {
        return Ok(Report::Failed(too_long(
            "the volumes have so many files, or change so fast, that their copy would take",
        )));
    }
    say(&Report::Ready);
    let cgroups = freezer.cgroups()?;
    let begun = Instant::now();
    let copied = freezer.freeze(&cgroups).and_then(|()| {
        let time_ms = now_ms();
        copier.frozen_pass().map(|()| time_ms)
    });
    let is_disturbed = !cgroups.have_stopped();
    freezer.thaw();
    match copied {
        _ if is_disturbed => Ok(Report::Disturbed),
        Ok(time_ms) => Ok(Report::Done { time_ms, pause: begun.elapsed() }),
        Err(error) => Err(error),
    }
}
