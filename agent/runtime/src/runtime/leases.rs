//! The daemon's side of leases. A container whose lease has run out is frozen by its supervisor. Only a renewal lets it
//! run again: another task may have its data by now.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::{Entry, Runtime};
use crate::{
    ContainerState, Error, cgroup,
    container::record::Record,
    lease::{BootTime, Lease},
};

/// How long a supervisor may take to notice a renewal.
const THAW_TIME: Duration = Duration::from_secs(1);

impl Runtime {
    /// The containers that have a lease and have not ended, with their deadlines.
    pub fn leases(&self) -> Vec<(String, BootTime)> {
        let may_have_one = |entry: &&Entry| {
            (entry.record.options.lease.is_some() || entry.unread.is_some())
                && (entry.busy == super::Busy::Starting || !matches!(entry.state, ContainerState::Exited(_)))
        };
        let ids: Vec<String> = self.containers().values().filter(may_have_one).map(|e| e.record.id.clone()).collect();
        ids.into_iter().filter_map(|id| self.deadline(&id).map(|deadline| (id, deadline))).collect()
    }

    /// Gives a container that was started with a lease a new deadline. [`BootTime::NEVER`] ends the need for one.
    pub fn renew_lease(&self, id: &str, deadline: BootTime) -> Result<(), Error> {
        let (before, path) = (self.deadline(id), self.lease_path(id));
        Lease::open(&path).and_then(|lease| lease.write(deadline)).map_err(Error::file("write the lease in", path))?;
        if before.is_some_and(BootTime::has_passed) {
            if let Some(entry) = self.containers().get_mut(id) {
                entry.thawed = Some(Instant::now());
            }
            self.changed();
        }
        Ok(())
    }

    /// Whether the container's lease has run out.
    pub fn is_fenced(&self, id: &str) -> bool {
        self.deadline(id).is_some_and(BootTime::has_passed)
    }

    /// Whether the container may have been frozen at some moment since then, for want of a lease or for a snapshot.
    pub fn was_frozen_since(&self, id: &str, since: Instant) -> bool {
        let is_held = self.0.held.borrow().contains(id);
        is_held
            || self.is_fenced(id)
            || self.containers().get(id).and_then(|e| e.thawed).is_some_and(|at| at + THAW_TIME > since)
    }

    /// Writes the first deadline of a container that is about to start.
    pub(super) fn create_lease(&self, record: &Record) -> Result<(), Error> {
        let path = self.lease_path(&record.id);
        let written = match record.options.lease {
            Some(deadline) => Lease::create(&path, deadline),
            None => super::remove_file(&path),
        };
        written.map_err(Error::file("write the lease in", path))
    }

    pub(super) fn lease_path(&self, id: &str) -> PathBuf {
        Lease::path(&self.attach_dir().join(id))
    }

    fn deadline(&self, id: &str) -> Option<BootTime> {
        deadline(&self.lease_path(id))
    }
}

pub(super) fn deadline(lease: &Path) -> Option<BootTime> {
    Lease::open(lease).and_then(|lease| lease.read()).ok().filter(|deadline| *deadline != BootTime::NEVER)
}

/// Ends a fenced container, none of whose processes may run for another moment.
pub(super) fn kill_fenced(record: &Record, lease: &Path) -> Result<(), Error> {
    cgroup::kill(&record.cgroup);
    // On cgroup v1 the processes die only after a thaw, and their supervisor must not freeze them again.
    Lease::open(lease).and_then(|it| it.write(BootTime::NEVER)).map_err(Error::file("write the lease in", lease))?;
    cgroup::thaw(&record.cgroup);
    Ok(())
}
