//! Pauses containers with the freezer of their cgroups. The paused state is kept only in the kernel.

use super::{Runtime, blocking};
use crate::{Error, cgroup};

impl Runtime {
    pub async fn pause(&self, id: &str, paused: bool) -> Result<(), Error> {
        let record = self.running(id)?;
        if self.is_fenced(id) {
            return Err(Error::Fenced(id.to_owned()));
        }
        blocking("pause a container", move || {
            cgroup::freeze(&record.cgroup, paused)
                .map_err(|source| Error::Pause { container: record.id.clone(), source })
        })
        .await
    }

    pub fn is_paused(&self, id: &str) -> bool {
        self.running(id).is_ok_and(|record| cgroup::is_frozen(&record.cgroup))
    }
}
