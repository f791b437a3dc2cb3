//! Detects that containers have started, and that their supervisors have ended.

use std::{path::Path, sync::Arc, time::Duration};

use super::{
    Busy, Entry, Inner, Runtime, SIGKILL, START_TIMEOUT, blocking,
    exits::{Exits, Noticed},
    shutdown,
};
use crate::{
    ContainerState, Error, cgroup,
    config::Exit,
    container::record::{Dir, Record, now_ms},
    process,
};

/// The pause between two checks of a container that an earlier daemon was starting.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The pause between two checks of all containers. They find ends that inotify has not reported.
const LOOK_AT_ALL: Duration = Duration::from_secs(5);

/// The pause after an error of inotify.
const AFTER_AN_ERROR: Duration = Duration::from_secs(1);

/// How long a supervisor's lock may stay locked after the kernel has reported its end. Usually it is free at once.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

impl Runtime {
    /// Polls for the end of a start that an earlier daemon began. inotify reports only that supervisors end.
    pub(super) async fn see_it_run(self, id: String) {
        let deadline = tokio::time::Instant::now() + START_TIMEOUT;
        while tokio::time::Instant::now() < deadline {
            if let Err(e) = self.refresh(id.clone()).await {
                tracing::warn!(container = id, error = %e, "cannot check whether a container runs");
            }
            if !self.containers().get(&id).is_some_and(Entry::is_unsettled) {
                return;
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Waits until a supervisor that has ended releases its lock. The kernel reports that a file was closed before it
    /// releases the file's lock (`__fput` in fs/file_table.c of Linux), so the supervisor may still seem to be alive.
    async fn see_it_end(self, id: String) {
        let deadline = tokio::time::Instant::now() + RELEASE_TIMEOUT;
        let mut pause = Duration::from_millis(1);
        while tokio::time::Instant::now() < deadline && !self.has_ended(&id) {
            tokio::time::sleep(pause).await;
            pause *= 2;
            if let Err(e) = self.refresh(id.clone()).await {
                tracing::warn!(container = id, error = %e, "cannot determine the state of a container");
            }
        }
    }

    /// Whether the container has ended, or no longer exists.
    fn has_ended(&self, id: &str) -> bool {
        self.containers().get(id).is_none_or(|entry| *entry.ended.borrow())
    }

    pub(super) async fn refresh(&self, id: String) -> Result<(), Error> {
        let this = self.clone();
        blocking("check the state of a container", move || this.look(&id)).await
    }

    fn look_at_all(&self) -> Result<(), Error> {
        let ids: Vec<String> = self.containers().keys().cloned().collect();
        for id in ids {
            if let Err(e) = self.look(&id) {
                tracing::error!(container = id, error = %e, "cannot determine the state of a container");
            }
        }
        Ok(())
    }

    /// Updates the state of one container from its files.
    pub(super) fn look(&self, id: &str) -> Result<(), Error> {
        self.read_again(id);
        let record = {
            let containers = self.containers();
            match containers.get(id) {
                None => return Ok(()),
                Some(entry) if entry.busy != Busy::No || *entry.ended.borrow() => return Ok(()),
                Some(entry) => Arc::clone(&entry.record),
            }
        };
        let dir = self.dir(id);
        // Check the lock first. If it is free, everything that the supervisor had to write is on disk.
        let alive = self.0.locks.is_held(id).map_err(Error::file("check", self.0.locks.path(id)))?;
        // Read the exit status next. It is deleted only after a new start was recorded.
        let exit = dir.exit()?;
        let started = dir.started()?;
        let started_at_ms = started.as_ref().map(|s| s.started_at_ms);
        let state = match (exit, started) {
            (Some(exit), started) => ContainerState::Exited(shutdown::explain(exit, started.as_ref(), &dir)),
            (None, Some(started)) if alive => {
                ContainerState::Running { pid: started.pid, started_at_ms: started.started_at_ms }
            }
            (None, None) if alive => ContainerState::Created,
            (None, _) => ContainerState::Exited(bury(&record, &dir, &self.0.locks.path(id))?),
        };
        let mut containers = self.containers();
        if let Some(entry) = containers.get_mut(id)
            && entry.busy == Busy::No
            // Never change a final end: a concurrent call may have recorded it after this call read the files.
            && !*entry.ended.borrow()
        {
            let news = entry.state != state;
            entry.started_at_ms = started_at_ms;
            // While its supervisor is alive, an ended container may be about to run again.
            if matches!(state, ContainerState::Exited(_)) && !alive {
                entry.ended.send_replace(true);
            }
            entry.state = state;
            drop(containers);
            if news {
                self.changed();
            }
        }
        Ok(())
    }
}

/// Watches for the ends of supervisors while the runtime exists.
pub(super) async fn notice(runtime: std::sync::Weak<Inner>, mut exits: Exits) {
    let mut periodic = tokio::time::interval(LOOK_AT_ALL);
    periodic.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let noticed = tokio::select! {
            noticed = exits.next() => noticed,
            _ = periodic.tick() => Ok(vec![Noticed::TooMuch]),
        };
        let Some(runtime) = runtime.upgrade().map(Runtime) else {
            return;
        };
        let (mut ended, mut checks_all) = (Vec::new(), false);
        match noticed {
            Ok(noticed) => {
                for one in noticed {
                    match one {
                        Noticed::Ended(id) => ended.push(id),
                        Noticed::TooMuch => checks_all = true,
                    }
                }
            }
            Err(e) => {
                // The periodic check takes over. If an end went unnoticed, the task would count as running for ever.
                tracing::error!(error = %e, "cannot read inotify events; checking all containers");
                checks_all = true;
                tokio::time::sleep(AFTER_AN_ERROR).await;
            }
        }
        for id in ended {
            if let Err(e) = runtime.refresh(id.clone()).await {
                tracing::error!(container = id, error = %e, "cannot determine the state of a container");
            }
            if !runtime.has_ended(&id) {
                tokio::spawn(runtime.clone().see_it_end(id));
            }
        }
        if checks_all && let Err(e) = blocking("check all containers", move || runtime.look_at_all()).await {
            tracing::error!(error = %e, "cannot determine the states of the containers");
        }
    }
}

/// Ends a container whose supervisor has died: nobody reads its output, and nobody would learn its exit code.
fn bury(record: &Record, dir: &Dir, lock: &Path) -> Result<Exit, Error> {
    // A reboot empties the run directory.
    let mut has_rebooted = lock.try_exists().is_ok_and(|exists| !exists);
    if let Some(started) = dir.started()? {
        has_rebooted |= process::boot_id().is_ok_and(|boot| boot != started.boot_id);
        process::signal(&started, SIGKILL).map_err(|source| Error::Signal {
            container: record.id.clone(),
            signal: SIGKILL,
            source,
        })?;
    }
    let oom = cgroup::oom_killed(&record.cgroup);
    let reason = Some(if has_rebooted { Exit::REBOOTED } else { Exit::LOST }.to_owned());
    let exit = Exit { code: 128 + SIGKILL, signal: Some(SIGKILL), oom, finished_at_ms: now_ms(), reason };
    // The container has ended, even if that cannot be recorded or cleaned up.
    if let Err(e) = cgroup::remove(&record.cgroup).and_then(|()| dir.write_exit(&exit)) {
        tracing::warn!(container = record.id, error = %e, "cannot clean up after a container that lost its supervisor");
    }
    Ok(exit)
}
