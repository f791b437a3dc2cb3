//! Stores the last assignment on disk. So a restarted daemon works while no manager answers, and never acts on a lower
//! generation than before.
//!
//! There are two parts:
//!
//! - The *rows* are the assignment itself. They may be lost; then the host waits for a manager.
//! - The *mark* is the generation that the host has acted on. It is stored before the host acts, and without it the
//!   host does not act. Rows with a lower generation than the mark are not used.
//!
//! Files that cannot be read are moved aside, and reported in the log and by `shoal info`.

mod first;
mod mark;
mod rows;
mod specs;
#[cfg(test)]
mod tests;

use parking_lot::{Mutex, MutexGuard};
use shoal_common::{
    Generation, NodeId,
    assignment::{Assignment, AssignmentDelta},
    chain,
};
use shoal_rt::durable;
use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use mark::Mark;
use rows::Rows;

/// A disk counts as hung while one write takes longer than this.
const HUNG_AFTER: Duration = Duration::from_secs(10);
/// A single failure of a write says little.
const REFUSED_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    File(durable::Error),
    #[error("cannot write {}", path.display())]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot encode the assignment for storing it: {0}")]
    Encode(String),
    #[error("{} is damaged: {why}", path.display())]
    Damaged { path: PathBuf, why: String },
}

/// Handle on the stored assignment. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct AssignmentStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    /// A lock is needed, because the last write of an ended session may still run when the next session starts.
    disk: Mutex<Disk>,
    problems: Mutex<Problems>,
}

#[derive(Debug)]
struct Disk {
    mark: Mark,
    rows: Option<Rows>,
    /// The generation of the rows. `None` if all of them must be written again.
    held: Option<Generation>,
    /// The generation that was last loaded or stored.
    stored: Generation,
    /// Whether a damaged database was already moved aside. If so, only this process has written to the current one.
    replaced: bool,
}

/// Problems to report to the operator.
#[derive(Debug, Default)]
struct Problems {
    /// Describes damaged files. It is reported until the daemon ends.
    damage: Option<String>,
    /// Describes a problem that ends with the next successful write.
    failure: Option<String>,
    /// When the write began that is under way.
    writing_since: Option<Instant>,
    /// Since when each write has failed, and why.
    refused: Option<(Instant, String)>,
}

impl AssignmentStore {
    pub(crate) fn new(data_dir: &Path) -> Self {
        let disk =
            Disk { mark: Mark::new(data_dir), rows: None, held: None, stored: Generation::default(), replaced: false };
        Self(Arc::new(Inner { dir: data_dir.to_owned(), disk: Mutex::new(disk), problems: Mutex::default() }))
    }

    /// The assignment to start from: the stored one, if it is complete and belongs to this node. Otherwise an empty one
    /// with the generation that the host has acted on, so that the host accepts nothing older. Blocks.
    pub(crate) fn load(&self, node: NodeId) -> Assignment {
        let mut disk = self.disk();
        // An earlier agent of this process may have left the rows open, and sled locks its files.
        disk.rows = None;
        let marked = match disk.mark.load(node) {
            Ok(marked) => marked,
            Err(error) => {
                self.set_aside(disk.mark.path(), &error);
                None
            }
        };
        match self.migrate() {
            Ok(()) => {}
            Err(error @ Error::Damaged { .. }) => self.set_aside(&self.first_file(), &error),
            Err(error) => self.report_transient(chain(&error)),
        }
        let (rows, found) = match self.read() {
            // A host that has joined another cluster starts with nothing.
            Ok((rows, found)) => (Some(rows), found.filter(|a| a.node.as_ref().is_some_and(|n| n.id == node))),
            Err(error @ (Error::Damaged { .. } | Error::Encode(_))) => {
                self.set_aside(&self.rows_dir(), &error);
                disk.replaced = true;
                (None, None)
            }
            // The files may be intact: the disk may be full, or an earlier daemon may still hold their lock.
            Err(error @ (Error::File(_) | Error::Write { .. })) => {
                self.report_transient(chain(&error));
                (None, None)
            }
        };
        disk.rows = rows;
        disk.stored = marked.unwrap_or_default();
        match found {
            Some(found) if found.generation >= disk.stored => {
                disk.held = Some(found.generation);
                disk.stored = found.generation;
                return found;
            }
            Some(behind) => self.report_transient(format!(
                "the stored assignment has generation {}, but this host has acted on {}; it waits for a manager",
                behind.generation, disk.stored
            )),
            // There is a mark but no rows: they were moved aside above, or the disk was full when they should have been
            // written.
            None if disk.stored > Generation::default() => {
                self.report_transient(format!(
                    "this host starts without its last assignment ({}); it waits for a manager",
                    disk.stored
                ));
            }
            None => {}
        }
        Assignment { generation: disk.stored, ..Assignment::default() }
    }

    /// Stores an assignment durably, unless it is older than the stored one. After an error, the host must not act on
    /// `now`. A full disk is no error: the mark is overwritten in place, and a host without rows waits for a manager
    /// after a restart. Blocks.
    pub(crate) fn store(&self, now: &Assignment, delta: &AssignmentDelta) -> Result<(), Error> {
        let mut disk = self.disk();
        if now.generation < disk.stored {
            return Ok(());
        }
        self.problems().writing_since = Some(Instant::now());
        let stored = self.store_rows_and_mark(&mut disk, now, delta);
        let mut problems = self.problems();
        problems.writing_since = None;
        // The first reason stays, because each change of a condition costs an entry of the Raft log.
        let first = problems.refused.take();
        problems.refused = stored.as_ref().err().map(|error| first.unwrap_or_else(|| (Instant::now(), chain(error))));
        stored
    }

    /// Writes without a change, unless a write is under way. Otherwise a host that gets no assignment would not notice that its
    /// disk hangs, although its containers may hang with it. Only the time counts: a full disk stops no container. Blocks.
    pub(crate) fn touch(&self) {
        let Some(disk) = self.0.disk.try_lock() else { return };
        self.problems().writing_since = Some(Instant::now());
        if let Err(error) = disk.mark.rewrite() {
            tracing::debug!(%error, "cannot write to the data directory");
        }
        self.problems().writing_since = None;
    }

    /// Fails if the data directory cannot take a file of this size. Blocks.
    pub(crate) fn try_write(&self, bytes: usize) -> io::Result<()> {
        tempfile::tempfile_in(&self.0.dir)?.write_all(&vec![1; bytes])
    }

    /// Why no assignment is stored, if that has lasted for a while.
    pub(crate) fn stall(&self) -> Option<String> {
        let problems = self.problems();
        let is_hung = problems.writing_since.is_some_and(|since| since.elapsed() > HUNG_AFTER);
        let refused = problems.refused.as_ref().filter(|(since, _)| since.elapsed() > REFUSED_AFTER);
        let refused = refused.map(|(_, why)| format!("it cannot store its assignment: {why}"));
        refused.or_else(|| is_hung.then(|| "the disk of its data directory does not answer".to_owned()))
    }

    fn store_rows_and_mark(&self, disk: &mut Disk, now: &Assignment, delta: &AssignmentDelta) -> Result<(), Error> {
        let written = self.write(disk, now, delta);
        if let Err(error) = &written {
            disk.held = None;
            tracing::error!(error = chain(error), "cannot store the assignment; it would not survive a restart");
        }
        self.problems().failure = written.err().map(|e| format!("cannot store the assignment: {}", chain(&e)));
        if let Some(node) = &now.node {
            disk.mark.store(node.id, now.generation)?;
        }
        disk.stored = now.generation;
        Ok(())
    }

    fn write(&self, disk: &mut Disk, now: &Assignment, delta: &AssignmentDelta) -> Result<(), Error> {
        let mut rows = match disk.rows.take() {
            Some(rows) => rows,
            None => match Rows::open(&self.rows_dir()) {
                // Delete the damaged database: only this process has written to it, so nothing of value is lost.
                Err(Error::Damaged { .. }) if std::mem::replace(&mut disk.replaced, true) => {
                    let dir = self.rows_dir();
                    fs::remove_dir_all(&dir).map_err(|source| Error::Write { path: dir.clone(), source })?;
                    Rows::open(&dir)?
                }
                Err(error @ Error::Damaged { .. }) => {
                    self.set_aside(&self.rows_dir(), &error);
                    Rows::open(&self.rows_dir())?
                }
                opened => opened?,
            },
        };
        let written = if disk.held == Some(delta.from) { rows.change(delta, now) } else { rows.replace(now) };
        match &written {
            Ok(()) => disk.held = Some(now.generation),
            // The database stays closed. The next change opens it again, and finds any damage.
            Err(_) => return written,
        }
        disk.rows = Some(rows);
        Ok(())
    }

    /// Everything that is wrong with the stored assignment, for users.
    pub(crate) fn problem(&self) -> Option<String> {
        let problems = self.problems();
        let all: Vec<&str> = problems.damage.iter().chain(&problems.failure).map(String::as_str).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }

    pub(crate) fn forget(&self) -> Result<(), Error> {
        let mut disk = self.disk();
        // sled holds the files of its directory until it is dropped.
        (disk.rows, disk.held, disk.stored) = (None, None, Generation::default());
        *self.problems() = Problems::default();
        let dir = self.rows_dir();
        match fs::remove_dir_all(&dir) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => return Err(Error::Write { path: dir, source }),
            Ok(()) | Err(_) => {}
        }
        durable::remove(&self.first_file().with_extension("migrated")).map_err(Error::File)?;
        // Delete the mark (the highest generation acted on) last, because rows without a mark would be loaded.
        disk.mark.forget()
    }

    fn read(&self) -> Result<(Rows, Option<Assignment>), Error> {
        let mut rows = Rows::open(&self.rows_dir())?;
        let found = rows.read()?;
        Ok((rows, found))
    }

    fn rows_dir(&self) -> PathBuf {
        self.0.dir.join("memory")
    }

    fn first_file(&self) -> PathBuf {
        self.0.dir.join("assignment")
    }

    /// Converts the first release's assignment file into database rows, unless there are rows. The file is kept under another
    /// name.
    fn migrate(&self) -> Result<(), Error> {
        let path = self.first_file();
        let Some(bytes) = durable::read(&path).map_err(Error::File)? else { return Ok(()) };
        let found = first::read(&bytes).map_err(|why| Error::Damaged { path: path.clone(), why })?;
        if let (mut rows, None) = self.read()? {
            rows.replace(&found)?;
        }
        fs::rename(&path, path.with_extension("migrated")).map_err(|source| Error::Write { path, source })
    }

    fn set_aside(&self, path: &Path, error: &Error) {
        let what = chain(error);
        self.damage(match durable::set_aside(path) {
            Ok(to) => format!("{what}; it was moved to {}", to.display()),
            Err(e) => format!("{what}; and it cannot be moved aside: {}", chain(&e)),
        });
    }

    /// Reports a problem until the next assignment is stored.
    fn report_transient(&self, what: String) {
        tracing::error!("{what}");
        let failure = &mut self.problems().failure;
        *failure = Some(failure.take().map_or(what.clone(), |before| format!("{before}; {what}")));
    }

    fn damage(&self, what: String) {
        tracing::error!("{what}");
        let damage = &mut self.problems().damage;
        *damage = Some(damage.take().map_or(what.clone(), |before| format!("{before}; {what}")));
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.0.disk.lock()
    }

    fn problems(&self) -> MutexGuard<'_, Problems> {
        self.0.problems.lock()
    }
}
