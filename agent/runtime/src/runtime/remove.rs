//! Removes a container and its files.

use std::{fs, io, time::Duration};

use super::{Busy, KILL_TIMEOUT, Runtime, SIGKILL, blocking, remove_all, remove_file, shutdown};
use crate::{Error, cgroup, container::record::Record};

/// The pause between two attempts to kill a container that is to be removed.
const KILL_AGAIN: Duration = Duration::from_millis(200);

impl Runtime {
    /// Kills the container if it runs, and deletes all its files. Does nothing if there is no such container.
    pub async fn remove(&self, id: &str) -> Result<(), Error> {
        let Ok(record) = self.record(id) else {
            return Ok(());
        };
        if !self.begin_to_remove(id) {
            let killing = async {
                // A container that is just being started has no process to kill yet.
                loop {
                    self.kill(id, SIGKILL).await?;
                    let _ = tokio::time::timeout(KILL_AGAIN, self.wait(id)).await;
                    if self.begin_to_remove(id) {
                        return Ok::<(), Error>(());
                    }
                }
            };
            tokio::time::timeout(KILL_TIMEOUT, killing).await.map_err(|_| Error::WontDie(id.to_owned()))??;
        }
        let this = self.clone();
        blocking("remove a container", move || {
            let removed = this.remove_files(&record);
            match &removed {
                Ok(()) => drop(this.containers().remove(&record.id)),
                Err(_) => {
                    if let Some(entry) = this.containers().get_mut(&record.id) {
                        entry.busy = Busy::No;
                    }
                }
            }
            this.changed();
            removed
        })
        .await
    }

    /// Marks the container as being removed, so that it cannot be started again. False if it has not ended yet.
    fn begin_to_remove(&self, id: &str) -> bool {
        match self.containers().get_mut(id) {
            Some(entry) if entry.busy == Busy::Starting || !*entry.ended.borrow() => false,
            Some(entry) => {
                entry.busy = Busy::Removing;
                true
            }
            None => true,
        }
    }

    fn remove_files(&self, record: &Record) -> Result<(), Error> {
        cgroup::remove(&record.cgroup)?;
        self.remove_own_volumes(&record.id)?;
        self.remove_dir(&record.id)?;
        self.0.images.note_used(&record.image_id);
        let [socket, lend] = crate::socket::paths(record);
        let id = &record.id;
        let attach = self.attach_dir().join(id);
        for path in [shutdown::stop_path(&attach), attach, socket, lend, self.lease_path(id), self.0.locks.path(id)] {
            remove_file(&path).map_err(Error::file("remove", path))?;
        }
        Ok(())
    }

    /// Moves the directory away before deleting it. So every directory of a container is complete, and an incomplete
    /// one is damaged and will be set aside.
    fn remove_dir(&self, id: &str) -> Result<(), Error> {
        let (from, to) = (self.dir(id).0, self.removing_dir().join(id));
        remove_all(&to)?;
        match fs::rename(&from, &to) {
            Ok(()) => remove_all(&to),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(e) => Err(Error::file("remove", from)(e)),
        }
    }
}
