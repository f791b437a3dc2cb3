//! Why a supervisor cannot start its process.

use shoal_common::chain;
use std::{fs::OpenOptions, io, path::PathBuf};

use super::{
    program::Unrunnable,
    user::{Absent, UnknownUser},
};
use crate::{Error, config::Fault};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("cannot {0}: {1}")]
    Os(&'static str, #[source] io::Error),
    #[error("cannot mount {what} at {}: {error}", .target.display())]
    Mount { what: String, target: PathBuf, error: io::Error },
    #[error("cannot use the working directory {}: {}", .0.display(), .1)]
    WorkingDirectory(PathBuf, io::Error),
    #[error("{0}")]
    Disk(#[from] Error),
    #[error("{0}")]
    User(#[from] UnknownUser),
    #[error("{0}")]
    AbsentUser(#[from] Absent),
    #[error("{}", chain(.0))]
    Container(#[from] libcontainer::error::LibcontainerError),
    /// What the new process has reported.
    #[error("{}", .0.reason)]
    Program(Unrunnable),
    #[error("cannot set sysctl {name} to {value:?}: {why}")]
    Sysctl { name: String, value: String, why: String },
    #[error("container {0}, whose IPC namespace it shares, does not run: start that one first")]
    NoIpc(String),
    #[error("the container has ended")]
    Ended,
    #[error("there is no container in {0}")]
    NoRecord(String),
}

impl Failure {
    pub(crate) fn fault(&self) -> Fault {
        match self {
            Failure::Program(unrunnable) => unrunnable.fault,
            Failure::Os(..)
            | Failure::Mount { .. }
            | Failure::WorkingDirectory(..)
            | Failure::Disk(_)
            | Failure::User(_)
            | Failure::AbsentUser(_)
            | Failure::Container(_)
            | Failure::Sysctl { .. }
            | Failure::NoIpc(_)
            | Failure::Ended
            | Failure::NoRecord(_) => Fault::Other,
        }
    }
}

pub(crate) fn os(doing: &'static str) -> impl FnOnce(io::Error) -> Failure {
    move |e| Failure::Os(doing, e)
}

/// Replaces the standard streams with `/dev/null`, so that nothing reads or writes them by accident.
pub(crate) fn silence() -> Result<(), Failure> {
    let null = OpenOptions::new().read(true).write(true).open("/dev/null").map_err(os("open /dev/null"))?;
    let replaced = nix::unistd::dup2_stdin(&null)
        .and_then(|()| nix::unistd::dup2_stdout(&null))
        .and_then(|()| nix::unistd::dup2_stderr(&null));
    replaced.map_err(|e| Failure::Os("redirect stdin, stdout and stderr", e.into()))
}
