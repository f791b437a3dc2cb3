//! Gets the password files and pages of routes from a manager, and [holds](super::held) them.

use shoal_common::{
    assignment::{ProxyAssignment, RouteFile},
    file::Content,
};
use shoal_proto::pb;
use std::{io, path::Path, sync::Arc};
use tokio::{sync::watch, time::timeout};

use super::held::{Held, MemoryFile};
use crate::files::{ANSWER_TIMEOUT, ManagerClient};

const FILE: &str = "route-files";

pub(crate) type RouteFiles = Arc<Vec<(RouteFile, Content)>>;

pub(crate) struct Files {
    file: MemoryFile,
    all: watch::Sender<RouteFiles>,
}

impl Files {
    /// Reads what an earlier daemon has left.
    pub(crate) fn load(run_dir: &Path) -> Self {
        let file = MemoryFile::new(run_dir, FILE);
        let all: RouteFiles = shoal_rt::msgpack::from_slice(&file.read()).unwrap_or_default();
        Self { file, all: watch::Sender::new(all) }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<RouteFiles> {
        self.all.subscribe()
    }

    fn hold(&self, all: Vec<(RouteFile, Content)>) {
        let bytes = rmp_serde::to_vec_named(&all).map_err(io::Error::other);
        if let Err(error) = bytes.and_then(|bytes| self.file.replace(&bytes)) {
            tracing::warn!(%error, "cannot keep the files of routes; the next daemon needs a manager for them");
        }
        self.all.send_replace(Arc::new(all));
    }
}

impl Held for Files {
    /// An older content stays until its successor has arrived.
    async fn update(&mut self, wanted: Option<&ProxyAssignment>, mut manager: ManagerClient) -> bool {
        let wanted = wanted.map_or(&[][..], |proxy| &proxy.files);
        let is_complete = |all: &[(RouteFile, Content)]| all.iter().map(|(file, _)| file).eq(wanted);
        let before = Arc::clone(&self.all.borrow());
        if is_complete(&before) {
            return true;
        }
        let mut all = Vec::new();
        for file in wanted {
            let old = before.iter().find(|(old, _)| (old.kind, &old.name) == (file.kind, &file.name));
            let is_current = old.is_some_and(|(old, _)| old == file);
            let new = if is_current { None } else { fetch(&mut manager, file).await };
            all.extend(new.map(|content| (file.clone(), content)).or_else(|| old.cloned()));
        }
        let has_all = is_complete(&all);
        if all != *before {
            self.hold(all);
        }
        has_all
    }
}

/// After a failure, the manager is not asked for the other files of this round.
async fn fetch(manager: &mut ManagerClient, file: &RouteFile) -> Option<Content> {
    let (mut client, request) = (manager.take()?, pb::GetRouteFileRequest { file: Some(file.clone().into()) });
    let reply = timeout(ANSWER_TIMEOUT, client.get_route_file(request)).await.ok()?.ok()?;
    *manager = Some(client);
    Some(Content(reply.into_inner().content))
}
