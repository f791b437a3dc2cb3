//! Checks the paths that services mount. The managers place a task only on a host that has its paths, and they learn
//! here which of them hold data.

mod mounts;

use shoal_common::{
    assignment::Assignment,
    directory::{DataKind, HostPath, HostPaths},
    docker_socket::DockerSocket,
};
use shoal_proto::convert::{PATHS_MAX_BYTES, path_bytes};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep, timeout_at},
};

pub(crate) use mounts::Mounts;

/// How often the paths are checked again. Users create and mount directories at any time.
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// How long the report on the other paths waits for a remote file system.
const REMOTE_TIMEOUT: Duration = Duration::from_millis(500);
/// The report on a path that could never be examined. A task could not use it either.
const UNREACHABLE: HostPath = HostPath { exists: false, kind: DataKind::Shared };

/// Keeps `found` up to date, and also marks it as changed whenever the assignment has other paths. `containers` changes
/// when a container has started, which may have created a path.
pub(crate) async fn run(
    mut assignment: watch::Receiver<Arc<Assignment>>,
    mut containers: watch::Receiver<u64>,
    found: watch::Sender<HostPaths>,
) {
    let (mut checks, mut table, mut wanted) = (Checks::default(), Default::default(), BTreeSet::new());
    loop {
        let present = assignment.borrow_and_update().paths.clone();
        let is_new = present != table;
        if is_new {
            table = present;
            wanted = within_limit(table.values().flat_map(|paths| &paths.0).collect());
        }
        containers.mark_unchanged();
        if let Err(error) = checks.round(&wanted).await {
            tracing::warn!(%error, "cannot check the paths that services mount");
        }
        found.send_if_modified(|found| std::mem::replace(found, checks.known.clone()) != checks.known || is_new);
        let other_paths = async { assignment.wait_for(|assignment| assignment.paths != table).await.is_ok() };
        tokio::select! {
            goes_on = other_paths => if !goes_on { std::future::pending().await },
            Ok(()) = containers.changed(), if checks.known.values().any(|path| !path.exists) => {}
            () = sleep(CHECK_EVERY), if !wanted.is_empty() => {}
        }
    }
}

/// The paths that fit into a report.
fn within_limit(all: BTreeSet<&String>) -> BTreeSet<String> {
    let mut bytes = 0;
    let fits = |path: &&&String| {
        bytes += path_bytes(path);
        bytes <= PATHS_MAX_BYTES
    };
    let fitting: BTreeSet<String> = all.iter().take_while(fits).map(|path| (*path).clone()).collect();
    if fitting.len() < all.len() {
        tracing::warn!(paths = all.len(), checked = fitting.len(), "services mount more paths than a host can report");
    }
    fitting
}

#[derive(Debug, Default)]
struct Checks {
    /// The last result for each path.
    known: HostPaths,
    /// The checks that have not returned, by remote mount point. A dead server holds only this one thread.
    running: BTreeMap<PathBuf, JoinHandle<HostPaths>>,
}

impl Checks {
    async fn round(&mut self, wanted: &BTreeSet<String>) -> io::Result<()> {
        if wanted.is_empty() {
            self.known.clear();
            return Ok(());
        }
        let paths = wanted.clone();
        let (mounts, local, remote) = spawn_blocking(move || examine_local(paths)).await??;
        self.known.extend(local);
        let mounts = Arc::new(mounts);
        let checks = remote.into_iter().map(|(point, paths)| {
            let mounts = Arc::clone(&mounts);
            (point, move || examine(&mounts, paths))
        });
        self.examine_remote(checks.collect()).await;
        let last = |path: &String| (path.clone(), self.known.get(path).copied().unwrap_or(UNREACHABLE));
        self.known = wanted.iter().map(last).collect();
        Ok(())
    }

    /// Runs the check of each mount point, unless an earlier one still runs there.
    async fn examine_remote(&mut self, checks: Vec<(PathBuf, impl FnOnce() -> HostPaths + Send + 'static)>) {
        let late: Vec<_> = self.running.extract_if(.., |_, check| check.is_finished()).collect();
        for (_, check) in late {
            self.known.extend(check.await.unwrap_or_default());
        }
        let free = checks.into_iter().filter(|(point, _)| !self.running.contains_key(point));
        let begun: Vec<_> = free.map(|(point, check)| (point, spawn_blocking(check))).collect();
        let deadline = Instant::now() + REMOTE_TIMEOUT;
        for (point, mut check) in begun {
            match timeout_at(deadline, &mut check).await {
                Ok(found) => self.known.extend(found.unwrap_or_default()),
                Err(_) => drop(self.running.insert(point, check)),
            }
        }
    }
}

/// Paths by the remote mount point that they are behind.
type RemotePaths = BTreeMap<PathBuf, Vec<String>>;

/// Examines the paths on this host's own file systems, and returns the others.
fn examine_local(paths: BTreeSet<String>) -> io::Result<(Mounts, HostPaths, RemotePaths)> {
    let (mounts, mut local, mut remote) = (Mounts::read()?, Vec::new(), RemotePaths::new());
    for path in paths {
        match mounts.first_remote(Path::new(&path)) {
            Some(point) => remote.entry(point).or_default().push(path),
            None => local.push(path),
        }
    }
    let found = examine(&mounts, local);
    Ok((mounts, found, remote))
}

/// Leaves out the paths whose file system reports an error.
fn examine(mounts: &Mounts, paths: Vec<String>) -> HostPaths {
    let one = |path: &str| match DockerSocket::is_at(path) {
        // Shoal supplies this socket if the host has none.
        true => Some(HostPath { exists: true, kind: DataKind::None }),
        false => mounts.examine(Path::new(path)).ok(),
    };
    paths.into_iter().filter_map(|path| one(&path).map(|found| (path, found))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::{ServiceId, assignment::MountedPaths};
    use std::sync::mpsc::sync_channel;

    const THERE: HostPath = HostPath { exists: true, kind: DataKind::Shared };

    #[tokio::test]
    async fn a_dead_server_holds_one_thread_and_no_other_path() {
        type Check = Box<dyn FnOnce() -> HostPaths + Send>;
        let found = |path: &str| HostPaths::from([(path.to_owned(), THERE)]);
        let (answer, answered) = sync_channel::<()>(0);
        let hangs: Check = Box::new(move || answered.recv().map(|()| found("/dead/a")).unwrap_or_default());
        let mut checks = Checks::default();
        checks
            .examine_remote(vec![("/dead".into(), hangs), ("/well".into(), Box::new(move || found("/well/a")))])
            .await;
        checks.examine_remote(vec![("/dead".into(), move || found("/dead/again"))]).await;
        assert_eq!(checks.known, found("/well/a"));

        answer.send(()).unwrap();
        while !checks.running.is_empty() {
            tokio::task::yield_now().await;
            checks.examine_remote(Vec::<(_, Check)>::new()).await;
        }
        assert_eq!(checks.known.keys().collect::<Vec<_>>(), ["/dead/a", "/well/a"]);
    }

    #[tokio::test]
    async fn a_path_is_reported_when_it_is_assigned_and_when_it_appears() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data").to_str().unwrap().to_owned();
        let (assignment, containers) = (watch::Sender::<Arc<Assignment>>::default(), watch::Sender::new(0));
        let (found, mut reports) = watch::channel(HostPaths::new());
        tokio::spawn(run(assignment.subscribe(), containers.subscribe(), found));
        let mounted = Arc::new(MountedPaths([path.clone(), "/var/run/docker.sock".to_owned()].into()));
        assignment.send_modify(|assignment| drop(Arc::make_mut(assignment).paths.insert(ServiceId(1), mounted)));
        reports.changed().await.unwrap();
        assert_eq!(reports.borrow()[&path], HostPath { exists: false, kind: DataKind::Local });
        assert_eq!(reports.borrow()["/var/run/docker.sock"], HostPath { exists: true, kind: DataKind::None });

        std::fs::create_dir(&path).unwrap();
        containers.send_replace(1);
        reports.changed().await.unwrap();
        assert!(reports.borrow()[&path].exists);
    }
}
