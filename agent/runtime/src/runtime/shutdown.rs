//! Marks containers that end because their host shuts down. The exit code cannot show that: a job that exits with 0 on
//! its stop signal has not done its work.

use shoal_common::chain;
use shoal_rt::json;
use std::time::Duration;

use super::{Runtime, blocking};
use crate::{
    Error,
    config::Exit,
    container::record::{Dir, Started},
};

/// The file in a container's directory with the start time of the run that a shutdown has ended. It is separate from
/// the exit status, because that is written by the supervisor, which may be of an earlier release.
const MARK: &str = "shutdown.json";

impl Exit {
    /// The exit reason of a container that was stopped because its host shut down. It is stored, so it must not change.
    pub const SHUTDOWN: &str = "its host was shut down";
    /// The exit reason of a container whose end no supervisor has recorded. It is stored, so it must not change.
    pub const LOST: &str = "its supervisor died, or the host was restarted";
    /// The exit reason of a container that ran when its host lost power or crashed. It is stored, so it must not change.
    pub const REBOOTED: &str = "its host was restarted";
    /// The exit reason of a container that could not be frozen. It is stored, so it must not change.
    pub const FENCED: &str = "its lease ran out, and this host cannot freeze containers";

    pub fn is_by_shutdown(&self) -> bool {
        self.reason.as_deref() == Some(Self::SHUTDOWN)
    }

    pub fn is_by_reboot(&self) -> bool {
        self.reason.as_deref() == Some(Self::REBOOTED)
    }

    /// Whether the container was ended by its host (a shutdown or a power cut), and not by its own program.
    pub fn is_by_host(&self) -> bool {
        self.is_by_shutdown() || self.is_by_reboot() || self.reason.as_deref() == Some(Self::LOST)
    }
}

impl Runtime {
    /// Like [`Self::stop`], but the reason of the exit is [`Exit::SHUTDOWN`], also for later daemons.
    pub async fn stop_for_shutdown(&self, id: &str, grace: Duration) -> Result<Exit, Error> {
        let dir = self.dir(&self.record(id)?.id);
        let mark =
            move || dir.started()?.map_or(Ok(()), |started| Ok(json::write(&dir.at(MARK), &started.started_at_ms)?));
        if let Err(error) = blocking("record a shutdown", mark).await {
            tracing::warn!(container = id, error = chain(&error), "cannot record why a container is stopped");
        }
        self.stop(id, grace).await
    }
}

/// Adds the reason to the exit status, if a shutdown has ended this start.
pub(super) fn explain(exit: Exit, started: Option<&Started>, dir: &Dir) -> Exit {
    let marked: Option<u64> = json::read(&dir.at(MARK), "the mark of a shutdown").ok().flatten();
    match started {
        Some(started) if marked == Some(started.started_at_ms) => {
            Exit { reason: Some(Exit::SHUTDOWN.to_owned()), ..exit }
        }
        Some(_) | None => exit,
    }
}
