//! Creates the file system of a standalone container before its first start.

use shoal_common::{
    WorkloadId,
    assignment::Assignment,
    container::{Kind, Wanted},
};
use shoal_plan::Ns;
use shoal_runtime::Error;
use std::{io, sync::Arc, time::Duration};

use super::config::{self, HostFiles, Identity};
use crate::{Host, containers};

/// How long to wait for a container's assignment. A client may learn of a new container before its host does.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(5);

impl Host {
    /// Runs `work` inside the file system of a task or a standalone container.
    pub async fn among_files(
        &self,
        id: WorkloadId,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> Result<(), Error> {
        self.create_files(id).await?;
        self.runtime().among_files(&containers::id(id), work).await
    }

    /// Creates the file system of a standalone container, unless it exists. Does nothing for other workloads.
    pub async fn create_files(&self, id: WorkloadId) -> Result<(), Error> {
        if self.runtime().status(&containers::id(id)).is_ok() {
            return Ok(());
        }
        let knows = |all: &Arc<Assignment>| all.containers.contains_key(&id) || all.tasks.contains_key(&id);
        let _ = tokio::time::timeout(ASSIGNMENT_TIMEOUT, self.assignments().wait_for(knows)).await;
        let assignment = self.assignment();
        let container = assignment.containers.get(&id);
        let Some(container) = container.filter(|c| c.spec.kind == Kind::Container && c.wanted != Wanted::Removed)
        else {
            return Ok(());
        };
        // The settings that depend on the network are placeholders. The container's start replaces them.
        let (host, netns) = (HostFiles::default(), self.kernel().netns_path(Ns::Task(id)));
        let identity = Identity::of_container(container, &host);
        let mut config = config::standalone(id, container, netns, &host, identity);
        super::socket::choose(&mut config).await;
        self.runtime().create(config).await
    }
}
