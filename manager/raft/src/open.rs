//! Creates a store once, and opens it many times.

use shoal_common::finding::Code;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    codec::NEWER,
    files::{self, Files, os::Os},
    lock,
    refusal::{Refusal, refusal},
    store::{self, Owner},
};

/// Creates an empty store, durably, for a host that becomes a manager. An existing store that was never used is kept,
/// and its owner is returned.
pub async fn create(dir: &Path, owner: Owner) -> Result<Owner, OpenError> {
    let files = files_in(dir).await?;
    create_on(dir, &files, owner).await
}

/// Converts a store of the first release to the current format, for this owner. Any other store is left as it is.
pub async fn migrate(dir: &Path, owner: Owner) -> Result<(), OpenError> {
    let path = dir.to_owned();
    let done = tokio::task::spawn_blocking(move || store::migration::migrate(&path, &owner)).await;
    done.map_err(std::io::Error::other).and_then(|done| done).map_err(|e| OpenError::of(dir, &e))
}

/// Like [`create`], with these files.
pub async fn create_on(dir: &Path, files: &Arc<dyn Files>, owner: Owner) -> Result<Owner, OpenError> {
    on_disk(dir, files, move |files| store::create(files, owner)).await
}

pub(crate) async fn files_in(dir: &Path) -> Result<Arc<dyn Files>, OpenError> {
    let path = dir.to_owned();
    let opened = tokio::task::spawn_blocking(move || Os::open(&path)).await.map_err(std::io::Error::other);
    let files = opened.and_then(|opened| opened).map_err(|e| OpenError::of(dir, &e))?;
    Ok(Arc::new(files))
}

pub(crate) async fn on_disk<T: Send + 'static>(
    dir: &Path,
    files: &Arc<dyn Files>,
    work: impl FnOnce(&Arc<dyn Files>) -> std::io::Result<T> + Send + 'static,
) -> Result<T, OpenError> {
    let on = Arc::clone(files);
    files::blocking(files, move || work(&on)).await.map_err(|e| match files.failure().get() {
        Some(why) => OpenError::Failed(why),
        None => OpenError::of(dir, &e),
    })
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Opening the store could undo what was acknowledged.
    #[error("{}: {refusal}", dir.display())]
    Refused { dir: PathBuf, refusal: Refusal },
    #[error("{}: the disk is full, so the store at {} cannot be opened: free some space", Code::LogDiskFull, dir.display())]
    Full { dir: PathBuf },
    /// Opening may work later: the disk cannot be read at the moment.
    #[error("cannot open the store at {}: {why}", dir.display())]
    Store { dir: PathBuf, why: String },
    #[error("{}: this manager is locked", Code::Locked)]
    Locked,
    /// A sync has failed in this process, so the files may look different from what is on the disk.
    #[error("a sync of the store has failed: {0}")]
    Failed(String),
    #[error("Raft does not start: {0}")]
    Raft(String),
    /// A newer version has written the log, and this one does not know its feature level.
    #[error("{0}")]
    Newer(String),
}

impl OpenError {
    pub(crate) fn of_raft(error: &impl ToString) -> Self {
        let why = error.to_string();
        match why.find(NEWER) {
            Some(at) => Self::Newer(why[at..].to_owned()),
            None => Self::Raft(why),
        }
    }

    pub(crate) fn of(dir: &Path, error: &std::io::Error) -> Self {
        let dir = dir.to_owned();
        match refusal(error) {
            Some(refusal) => Self::Refused { dir, refusal: refusal.clone() },
            None if lock::is_locked(error) => Self::Locked,
            None if error.kind() == std::io::ErrorKind::StorageFull => Self::Full { dir },
            None if error.kind() == std::io::ErrorKind::Unsupported => Self::Newer(error.to_string()),
            None => Self::Store { dir, why: error.to_string() },
        }
    }
}
