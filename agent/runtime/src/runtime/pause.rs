//! Pauses containers with the freezer of their cgroups. The paused state is kept only in the kernel.

use super::{Runtime, blocking};
use crate::{Error, cgroup};

impl Runtime {
    pub async fn pause(&self, id: &str, paused: bool) -> Result<(), Error> {
        let (_turn, record) = (self.0.freezer.lock().await, self.running(id)?);
        if self.is_fenced(id) {
            return Err(Error::Fenced(id.to_owned()));
        }
        blocking("pause a container", move || {
            cgroup::freeze(&record.cgroup, paused)
                .map_err(|source| Error::Pause { container: record.id.clone(), source })
        })
        .await
    }

    /// The pause of a snapshot does not count.
    pub fn is_paused(&self, id: &str) -> bool {
        let record = self.running(id);
        // While the set is borrowed, no snapshot can begin or end its pause.
        let held = self.0.held.borrow();
        !held.contains(id) && record.is_ok_and(|record| cgroup::is_frozen(&record.cgroup))
    }

    /// Waits until no snapshot holds the container.
    pub(super) async fn released(&self, id: &str) {
        // The sender lives as long as `self`.
        let _ = self.0.held.subscribe().wait_for(|held| !held.contains(id)).await;
    }
}
