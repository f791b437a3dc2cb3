//! What a proxy needs besides the assignment, and only managers have. Like secrets, it is kept in a tmpfs. So a new daemon
//! can start a proxy without a manager, and no key or password reaches the disk.

use shoal_common::assignment::{Assignment, ProxyAssignment};
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::sleep};

use crate::files::{self, ManagerClient};

const RETRY: Duration = Duration::from_millis(250);

/// The certificates or the files of routes.
pub(crate) trait Held {
    /// Fetches what is missing, and drops what is not wanted. Returns whether nothing is missing now. `wanted` is `None` on
    /// a host that runs no proxy.
    fn update(&mut self, wanted: Option<&ProxyAssignment>, manager: ManagerClient)
    -> impl Future<Output = bool> + Send;
}

/// Keeps `held` as the assignment names it. Never returns.
pub(crate) async fn follow(
    mut held: impl Held,
    mut assignments: watch::Receiver<Arc<Assignment>>,
    manager: watch::Receiver<ManagerClient>,
    ask_for_secrets: impl Fn(),
) {
    loop {
        let wanted = assignments.borrow_and_update().node.as_ref().map(|node| node.proxy.clone());
        let client = manager.borrow().clone();
        // Without an assignment, what an earlier daemon has left stays.
        if let Some(wanted) = wanted
            && !held.update(wanted.as_ref(), client).await
        {
            ask_for_secrets();
            sleep(RETRY).await;
        } else if assignments.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// One file in the tmpfs.
#[derive(Debug)]
pub(super) struct MemoryFile {
    dir: PathBuf,
    name: &'static str,
}

impl MemoryFile {
    pub(super) fn new(run_dir: &Path, name: &'static str) -> Self {
        Self { dir: files::directory(run_dir), name }
    }

    /// A missing file reads as empty.
    pub(super) fn read(&self) -> Vec<u8> {
        fs::read(self.dir.join(self.name)).unwrap_or_default()
    }

    pub(super) fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        files::prepare(&self.dir)?;
        let path = self.dir.join(self.name);
        let new = path.with_extension("new");
        fs::write(&new, bytes)?;
        fs::rename(new, path)
    }
}
