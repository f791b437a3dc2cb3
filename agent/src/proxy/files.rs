//! Gets the password files and pages of routes from a manager. Like certificates, they are kept in a tmpfs, so that a new
//! daemon can start a proxy without a manager.

use shoal_common::{
    assignment::{Assignment, RouteFile},
    file::Content,
};
use shoal_proto::pb;
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::files::{self, ANSWER_TIMEOUT, ManagerClient};

const FILE: &str = "route-files";
const RETRY: Duration = Duration::from_millis(250);

pub(crate) type RouteFiles = Arc<Vec<(RouteFile, Content)>>;

/// Reads what an earlier daemon has left.
pub(crate) fn load(run_dir: &Path) -> RouteFiles {
    let bytes = fs::read(files::directory(run_dir).join(FILE)).unwrap_or_default();
    shoal_rt::msgpack::from_slice(&bytes).unwrap_or_default()
}

/// Keeps `held` equal to the files that the assignment names. An older content stays until its successor has arrived.
pub(crate) async fn follow(
    run_dir: PathBuf,
    held: watch::Sender<RouteFiles>,
    mut assignments: watch::Receiver<Arc<Assignment>>,
    manager: watch::Receiver<ManagerClient>,
    ask_for_secrets: impl Fn(),
) {
    loop {
        let node = assignments.borrow_and_update().node.as_ref().map(|it| it.proxy.as_ref().map(|it| it.files.clone()));
        let before = Arc::clone(&held.borrow());
        let is_held = |wanted: &[RouteFile]| before.iter().map(|(file, _)| file).eq(wanted);
        if let Some(wanted) = node.map(Option::unwrap_or_default).filter(|wanted| !is_held(wanted)) {
            let (mut all, mut client) = (Vec::new(), manager.borrow().clone());
            for file in &wanted {
                let old = before.iter().find(|(old, _)| (old.kind, &old.name) == (file.kind, &file.name));
                let is_current = old.is_some_and(|(old, _)| old == file);
                let new = if is_current { None } else { fetch(&mut client, file).await };
                all.extend(new.map(|content| (file.clone(), content)).or_else(|| old.cloned()));
            }
            let is_complete = all.iter().map(|(file, _)| file).eq(&wanted);
            if all != *before {
                if let Err(error) = store(&run_dir, &all) {
                    tracing::warn!(%error, "cannot keep the files of routes; the next daemon needs a manager for them");
                }
                held.send_replace(Arc::new(all));
            }
            if !is_complete {
                ask_for_secrets();
                sleep(RETRY).await;
                continue;
            }
        }
        if assignments.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// After a failure, the manager is not asked for the other files of this round.
async fn fetch(manager: &mut ManagerClient, file: &RouteFile) -> Option<Content> {
    let (mut client, request) = (manager.take()?, pb::GetRouteFileRequest { file: Some(file.clone().into()) });
    let reply = timeout(ANSWER_TIMEOUT, client.get_route_file(request)).await.ok()?.ok()?;
    *manager = Some(client);
    Some(Content(reply.into_inner().content))
}

fn store(run_dir: &Path, all: &[(RouteFile, Content)]) -> io::Result<()> {
    let dir = files::directory(run_dir);
    files::prepare(&dir)?;
    let new = dir.join(FILE).with_extension("new");
    fs::write(&new, rmp_serde::to_vec_named(all).map_err(io::Error::other)?)?;
    fs::rename(new, dir.join(FILE))
}
