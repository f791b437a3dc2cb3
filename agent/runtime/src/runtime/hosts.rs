//! Updates `/etc/hosts` of running containers.

use super::{Runtime, blocking};
use crate::{Error, container::hosts};

impl Runtime {
    /// Replaces our lines in the container's `/etc/hosts` with `lines`. What the container wrote there stays. Writes
    /// nothing if the lines are there already.
    pub async fn set_hosts(&self, id: &str, lines: Vec<String>) -> Result<(), Error> {
        let record = self.running(id)?;
        let dir = self.dir(&record.id);
        blocking("write a container's /etc/hosts", move || {
            hosts::set(&record.hosts, &dir, &lines)
                .map_err(Error::file("update the host names in", dir.at(hosts::FILE)))
        })
        .await
    }
}
