//! Secrets and configs of the containers on this host.
//!
//! A manager sends them when a container starts. They never reach the disk: they are bind-mounted into the container
//! from a tmpfs below the host's run directory, and are deleted when the container has ended.

mod content;

use parking_lot::{Mutex, MutexGuard};
use rustix::{
    fs::statfs,
    mount::{MountFlags, UnmountFlags, mount, unmount},
};
use shoal_common::{
    WorkloadId,
    file::{FileMount, OnChange},
    service::ContainerSpec,
};
use shoal_proto::pb::{self, dispatcher_client::DispatcherClient};
use shoal_runtime::{Mount, MountSource};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::{Code, transport::Channel};

use crate::containers;
pub(crate) use content::Facts;

/// The file that lists the version of each secret and config of a container.
const VERSIONS: &str = "versions";
/// Linux' `TMPFS_MAGIC` (statfs(2)).
const TMPFS: i64 = 0x0102_1994;
/// How long a manager may take to answer.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(500);

/// The manager that this host has a session with.
pub(crate) type ManagerClient = Option<DispatcherClient<Channel>>;

/// The secrets and configs of all containers. Clones share the directory.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    dir: PathBuf,
    manager: watch::Receiver<ManagerClient>,
    /// The containers that have files here, each with the versions of its files.
    held: Arc<Mutex<BTreeMap<WorkloadId, Versions>>>,
}

/// The version of each file, in the order of the container's spec.
type Versions = Vec<u64>;

impl Files {
    pub(crate) fn new(run_dir: &Path, manager: watch::Receiver<ManagerClient>) -> Self {
        let dir = directory(run_dir);
        // An earlier daemon may have left files here.
        let left = fs::read_dir(&dir).into_iter().flatten().flatten();
        let held = left.filter_map(|entry| {
            let versions = fs::read(entry.path().join(VERSIONS)).ok();
            let versions = versions.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
            Some((entry.file_name().to_str()?.parse().ok()?, versions))
        });
        Self { dir, manager, held: Arc::new(Mutex::new(held.collect())) }
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<WorkloadId, Versions>> {
        self.held.lock()
    }

    /// Fetches the files of a container that is about to start, and returns their mounts. Waits for a manager while the
    /// container is wanted, unless the files are still here from an earlier run.
    pub(crate) async fn provide(
        &self,
        id: WorkloadId,
        of: &ContainerSpec,
        facts: &Facts,
        wanted: impl Fn() -> bool,
    ) -> Result<Vec<Mount>, String> {
        if of.files.is_empty() {
            return Ok(Vec::new());
        }
        let dir = self.dir.join(containers::id(id));
        if !dir.exists() {
            let (versions, contents) = loop {
                match self.fetch(id, of, facts).await? {
                    Some(fetched) => break fetched,
                    None if wanted() => sleep(RETRY).await,
                    None => return Err("it was stopped while it waited for its secrets and configs".to_owned()),
                }
            };
            store(&self.dir, &dir, &of.files, &versions, &contents)
                .map_err(|error| format!("cannot store its secrets and configs in {}: {error}", self.dir.display()))?;
            self.held().insert(id, versions);
        }
        let mounts = of.files.iter().enumerate().map(|(n, file)| Mount {
            read_only: true,
            ..Mount::new(MountSource::Bind(dir.join(n.to_string())), &file.target)
        });
        Ok(mounts.collect())
    }

    /// Fails if the files of a preparation's task cannot be had, or their templates cannot be filled in. Waits for a
    /// manager, and stores nothing.
    pub(crate) async fn check(&self, id: WorkloadId, of: &ContainerSpec, facts: &Facts) -> Result<(), String> {
        while !of.files.is_empty() && self.fetch(id, of, facts).await?.is_none() {
            sleep(RETRY).await;
        }
        Ok(())
    }

    pub(crate) fn has_manager(&self) -> bool {
        self.manager.borrow().is_some()
    }

    /// Whether the files of an earlier run are still here.
    pub(crate) fn are_held(&self, id: WorkloadId) -> bool {
        self.held().contains_key(&id)
    }

    /// Whether a running container has an outdated version of a file that is updated in place.
    pub(crate) fn is_stale(&self, id: WorkloadId, files: &[FileMount]) -> bool {
        let lacks =
            |held: &Versions| files.iter().zip(held).any(|(file, held)| file.is_live() && file.version != *held);
        files.iter().any(FileMount::is_live) && self.held().get(&id).is_some_and(lacks)
    }

    /// Writes the new versions for a running container, and returns the signals to send it. The versions are recorded
    /// only by [`Self::has_renewed`], so after a crash the signals are sent again.
    pub(crate) async fn renew(&self, id: WorkloadId, of: &ContainerSpec, facts: &Facts) -> Result<Renewed, String> {
        let (versions, contents) = self.fetch(id, of, facts).await?.ok_or("no manager has answered")?;
        let held = self.held().get(&id).cloned().unwrap_or_default();
        if held == versions {
            return Err("the manager does not have the new versions of its secrets and configs yet".to_owned());
        }
        let mut signals = BTreeSet::new();
        for (n, (file, content)) in of.files.iter().zip(&contents).enumerate() {
            if file.is_live() && held.get(n) != versions.get(n) {
                // Write in place: the container has this inode mounted, so it would not see a replaced file.
                fs::write(self.dir.join(containers::id(id)).join(n.to_string()), content)
                    .map_err(|error| format!("cannot write {} {}: {error}", file.kind, file.name))?;
                signals.extend(match &file.on_change {
                    OnChange::Signal(signal) => Some(signal.clone()),
                    OnChange::Restart | OnChange::Nothing => None,
                });
            }
        }
        Ok(Renewed { signals, versions })
    }

    pub(crate) fn has_renewed(&self, id: WorkloadId, renewed: Renewed) -> Result<(), String> {
        let dir = self.dir.join(containers::id(id));
        note(&dir, &renewed.versions).map_err(|error| format!("cannot write in {}: {error}", dir.display()))?;
        self.held().insert(id, renewed.versions);
        Ok(())
    }

    /// Asks a manager for the files. Returns `None` if none has answered.
    async fn fetch(
        &self,
        id: WorkloadId,
        of: &ContainerSpec,
        facts: &Facts,
    ) -> Result<Option<(Versions, Vec<Vec<u8>>)>, String> {
        let Some(mut client) = self.manager.borrow().clone() else { return Ok(None) };
        match timeout(ANSWER_TIMEOUT, client.get_files(pb::GetFilesRequest { task: id.0 })).await {
            Ok(Ok(reply)) => {
                let sent = reply.into_inner().files;
                if sent.len() != of.files.len() {
                    return Err("a manager has not sent all of its secrets and configs".to_owned());
                }
                let versions = sent.iter().map(|file| file.version).collect();
                Ok(Some((versions, content::filled(&of.files, sent, facts, &of.env)?)))
            }
            Ok(Err(status)) if status.code() == Code::NotFound => Err(status.message().to_owned()),
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    }

    /// Deletes the files of all containers that are not `needed`.
    pub(crate) fn retain(&self, needed: impl Fn(WorkloadId) -> bool) {
        self.held().retain(|id, _| {
            needed(*id) || {
                let removed = fs::remove_dir_all(self.dir.join(containers::id(*id)));
                // Keep the entry after a failure, so that the next pass tries again.
                removed.is_err_and(|error| error.kind() != io::ErrorKind::NotFound)
            }
        });
    }
}

/// The versions that were written for a running container, and the signals to send it.
#[derive(Debug)]
pub(crate) struct Renewed {
    pub(crate) signals: BTreeSet<String>,
    versions: Versions,
}

pub(crate) fn directory(run_dir: &Path) -> PathBuf {
    run_dir.join("files")
}

fn is_in_memory(dir: &Path) -> io::Result<bool> {
    Ok(statfs(dir)?.f_type == TMPFS)
}

/// Makes the directory of all files, in memory.
pub(crate) fn prepare(all: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(all)?;
    if !is_in_memory(all)? {
        mount("tmpfs", all, "tmpfs", MountFlags::NODEV | MountFlags::NOSUID, Some(c"mode=0700"))?;
    }
    Ok(())
}

/// Writes a container's files atomically: a crash leaves all of them or none.
fn store(all: &Path, dir: &Path, files: &[FileMount], versions: &Versions, contents: &[Vec<u8>]) -> io::Result<()> {
    prepare(all)?;
    let new = dir.with_extension("new");
    match fs::remove_dir_all(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    fs::create_dir(&new)?;
    for (n, (file, content)) in files.iter().zip(contents).enumerate() {
        let path = new.join(n.to_string());
        fs::write(&path, content)?;
        chown(&path, Some(file.uid), Some(file.gid))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(file.mode))?;
    }
    note(&new, versions)?;
    fs::rename(new, dir)
}

fn note(dir: &Path, versions: &Versions) -> io::Result<()> {
    let new = dir.join("new");
    fs::write(&new, serde_json::to_vec(versions)?)?;
    fs::rename(new, dir.join(VERSIONS))
}

/// Deletes all files of a host that leaves its cluster.
pub(crate) fn clear(run_dir: &Path) -> io::Result<()> {
    let dir = directory(run_dir);
    // If the run directory is a tmpfs itself, nothing was mounted here, and this fails harmlessly.
    let _ = unmount(&dir, UnmountFlags::DETACH);
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::file::FileKind;

    #[tokio::test]
    async fn a_container_that_ran_before_needs_no_manager_and_others_lose_their_files() {
        let run = tempfile::tempdir().unwrap();
        let (_manager, none) = watch::channel(None);
        let files = Files::new(run.path(), none.clone());
        let file = FileMount {
            kind: FileKind::Secret,
            name: "key".parse().unwrap(),
            version: 1,
            target: "/run/secrets/key".to_owned(),
            uid: 0,
            gid: 0,
            mode: 0o400,
            on_change: OnChange::Nothing,
        };
        for id in [WorkloadId(1), WorkloadId(2)] {
            let dir = files.dir.join(containers::id(id));
            store(&files.dir, &dir, std::slice::from_ref(&file), &vec![1], &[b"content".to_vec()]).unwrap();
        }
        assert!(is_in_memory(&files.dir).unwrap());
        let files = Files::new(run.path(), none);
        assert!(!files.is_stale(WorkloadId(1), std::slice::from_ref(&file)));
        assert!(files.is_stale(WorkloadId(1), &[FileMount { version: 2, ..file.clone() }]));
        let spec = ContainerSpec { files: vec![file], ..Default::default() };
        let mounts = files.provide(WorkloadId(1), &spec, &None, || true).await.unwrap();
        let MountSource::Bind(path) = &mounts[0].source else { panic!("{mounts:?}") };
        assert_eq!(fs::read(path).unwrap(), b"content");
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o7777, 0o400);
        files.retain(|id| id == WorkloadId(1));
        assert_eq!(fs::read_dir(&files.dir).unwrap().count(), 1);
        clear(run.path()).unwrap();
        assert!(!files.dir.exists());
    }
}
