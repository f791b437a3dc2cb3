//! Adopts what an earlier daemon left: containers that are running, have ended, were being removed, or are unreadable.

use shoal_common::chain;
use std::{fs, io::ErrorKind, path::PathBuf, sync::Arc};

use super::{Entry, Runtime, remove_all, used};
use crate::{
    Error, cgroup,
    container::{
        aside,
        record::{Dir, RECORD, Record},
    },
};

impl Runtime {
    /// Reads all containers from disk. An unreadable one does not prevent the others from being adopted.
    pub(super) fn adopt(&self) -> Result<(), Error> {
        *self.0.set_aside.lock() = aside::containers(&self.set_aside_dir())?;
        let root = self.0.config.data_dir.join("containers");
        for entry in fs::read_dir(&root).map_err(Error::file("read", &root))? {
            let dir = Dir(entry.map_err(Error::file("read", &root))?.path());
            let name = dir.path().file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
            match readable(&dir, &name) {
                Ok(Some(record)) => self.adopt_as(name, Entry::new(Arc::new(record))),
                Ok(None) => remove_all(dir.path())?,
                Err(Unreadable::Damaged(why)) => self.put_aside(&dir, name, &why)?,
                Err(Unreadable::ForNow(why)) => self.adopt_unread(name, why),
            }
        }
        for entry in fs::read_dir(self.removing_dir()).map_err(Error::file("read", self.removing_dir()))?.flatten() {
            remove_all(&entry.path())?;
        }
        // This also deletes what an earlier daemon had no time to delete.
        let swept = self.0.images.sweep(&used(&self.containers()))?;
        drop(swept);
        Ok(())
    }

    fn adopt_as(&self, id: String, entry: Entry) {
        self.containers().insert(id.clone(), entry);
        if let Err(e) = self.look(&id) {
            // The periodic check tries again.
            tracing::error!(container = id, error = %e, "cannot determine the state of a container");
        }
    }

    /// Adopts a container whose record cannot be read because of a disk error. Its files may be intact, so it continues
    /// to run, and can be stopped and removed.
    fn adopt_unread(&self, id: String, why: String) {
        tracing::error!(container = id, why, "cannot read a container's record from disk; will try again");
        let record =
            Record { cgroup: self.cgroup(&id), stop_signal: nix::libc::SIGTERM, id: id.clone(), ..Record::default() };
        self.adopt_as(id, Entry { unread: Some(why), ..Entry::new(Arc::new(record)) });
    }

    /// Tries again to read a record after a disk error.
    pub(super) fn read_again(&self, id: &str) {
        if self.unread(id).is_none() {
            return;
        }
        let read = readable(&self.dir(id), id);
        let mut containers = self.containers();
        // The container may have been removed and created again in the meantime.
        let Some(entry) = containers.get_mut(id).filter(|entry| entry.unread.is_some()) else { return };
        match read {
            Ok(Some(record)) => {
                tracing::info!(container = id, "a container's record can be read again");
                (entry.record, entry.unread) = (Arc::new(record), None);
                drop(containers);
                self.changed();
            }
            // A damaged record stays here for now. The next daemon sets it aside.
            Err(Unreadable::Damaged(why) | Unreadable::ForNow(why)) => entry.unread = Some(why),
            Ok(None) => {}
        }
    }

    /// Why the record of this container cannot be read at the moment. The container keeps its state, but cannot be
    /// started.
    pub fn unread(&self, id: &str) -> Option<String> {
        self.containers().get(id)?.unread.clone()
    }

    fn put_aside(&self, dir: &Dir, id: String, why: &str) -> Result<(), Error> {
        // A running container is killed first. Without its record nothing could stop it later, and its supervisor would
        // write to the old path of its files.
        if self.0.locks.is_held(&id).map_err(Error::file("check", self.0.locks.path(&id)))? {
            tracing::error!(container = id, why, "a running container has a damaged record; killing it");
        }
        cgroup::remove(&self.cgroup(&id))?;
        let set_aside = aside::container(&self.set_aside_dir(), dir.path(), why)?;
        self.0.set_aside.lock().insert(id, set_aside);
        Ok(())
    }

    fn set_aside_dir(&self) -> PathBuf {
        self.0.config.data_dir.join("set-aside").join("containers")
    }
}

impl Entry {
    /// The container's complete record. Fails while it cannot be read from the disk.
    pub(super) fn whole(&self) -> Result<&Arc<Record>, Error> {
        match &self.unread {
            None => Ok(&self.record),
            Some(why) => Err(Error::Unread { container: self.record.id.clone(), why: why.clone() }),
        }
    }
}

/// Why there is no usable record.
enum Unreadable {
    /// The file was read, but its content is wrong.
    Damaged(String),
    /// The disk reported an error, which may be transient.
    ForNow(String),
}

/// `None` if the creation of the container was interrupted before there were any files.
fn readable(dir: &Dir, name: &str) -> Result<Option<Record>, Unreadable> {
    use Unreadable::{Damaged, ForNow};
    match dir.record() {
        Ok(Some(record)) if record.id == name => Ok(Some(record)),
        Ok(Some(record)) => Err(Damaged(format!("its {RECORD} belongs to container {}", record.id))),
        Ok(None) => match dir.is_empty() {
            Ok(true) => Ok(None),
            Ok(false) => Err(Damaged(format!("its {RECORD} is missing"))),
            Err(e) => Err(ForNow(format!("its directory cannot be read: {e}"))),
        },
        Err(Error::Json(shoal_rt::json::Error::Garbled { source, .. })) => {
            Err(Damaged(format!("its {RECORD} is damaged: {source}")))
        }
        Err(Error::Json(shoal_rt::json::Error::Durable(e)))
            if matches!(e.kind(), ErrorKind::NotADirectory | ErrorKind::IsADirectory) =>
        {
            Err(Damaged(chain(&e)))
        }
        Err(e) => Err(ForNow(chain(&e))),
    }
}
