//! The daemon's side of mirrors: starts the process that updates one, and tells it which containers to freeze.

use shoal_common::{Timestamp, data::VolumeInstances};
use shoal_image::{Space, usage};
use shoal_rt::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, TryLockError},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout},
    time::{sleep, timeout},
};

use super::{Runtime, blocking, remove_all, remove_file};
use crate::{
    Error, cgroup,
    mirror::{Cgroups, REQUEST, Report, Request, VOLUMES},
};

/// The directory of all mirrors, among the volumes.
const MIRRORS: &str = ".mirror";
/// The file in the run directory that names the cgroups which are frozen for a snapshot.
const MARKER: &str = "frozen.json";
/// How long after the longest pause the daemon thaws by itself, if the process has not answered.
const THAW_MARGIN: Duration = Duration::from_secs(2);
const LOCK_POLL: Duration = Duration::from_millis(100);
/// Mirrors stay between snapshots only while this part of the disk is free, or this many bytes. A task that writes quickly
/// would otherwise fill the disk before they are deleted.
const HEADROOM_PART: u64 = 5;
const HEADROOM_BYTES: u64 = 10 << 30;

/// The volumes of a slot at one instant.
#[derive(Debug)]
pub struct Mirror {
    /// It has one directory for each volume.
    pub path: PathBuf,
    pub time: Timestamp,
    pub pause: Duration,
    /// No mirror changes while any process has this file open.
    pub lock: File,
}

/// Containers that may be frozen for a snapshot. Dropping it thaws them.
struct Hold<'a> {
    runtime: &'a Runtime,
    /// The process that freezes them. It is killed first, so that it cannot freeze after the thaw.
    child: Child,
    cgroups: Cgroups,
    _turn: tokio::sync::MutexGuard<'a, ()>,
}

impl Runtime {
    /// Updates the mirror of a slot. `progress` gets the files and the bytes that have been handled.
    pub async fn mirror(
        &self,
        slot: &str,
        volumes: &VolumeInstances,
        pause_max: Duration,
        progress: impl Fn(u64, u64),
    ) -> Result<Mirror, Error> {
        let lock = loop {
            match self.lock_mirrors()? {
                Some(lock) => break lock,
                None => sleep(LOCK_POLL).await,
            }
        };
        self.check_instances(volumes).await?;
        let (dir, names) = (self.mirrors_dir().join(slot), Vec::from_iter(volumes.keys().map(ToString::to_string)));
        let (request, own) = (Request { from: self.volumes_dir(), volumes: names.clone(), pause_max }, dir.clone());
        let prepared = blocking("prepare a mirror", move || {
            fs::create_dir_all(&own).map_err(Error::file("create the directory", &own))?;
            Ok(json::write(&own.join(REQUEST), &request)?)
        });
        prepared.await?;
        let (child, mut reports) =
            self.start_copying(&dir, &lock).map_err(Error::file("run", self.0.config.supervisor.path()))?;
        while let Report::Progress { files, bytes } = next(&mut reports).await? {
            progress(files, bytes);
        }
        // The starts are counted before the containers are listed, so that none goes unnoticed.
        let starts = || Vec::from_iter(names.iter().map(|name| self.mounts_of(name)));
        let (before, mut hold) = (starts(), self.hold(&names, child).await?);
        let line = serde_json::to_string(&hold.cgroups).map_err(|error| Error::Mirror(error.to_string()))? + "\n";
        // If the process has ended, the next read says so.
        let _ = hold.child.stdin.as_mut().expect("it is a pipe").write_all(line.as_bytes()).await;
        let report = timeout(pause_max + THAW_MARGIN, next(&mut reports)).await;
        let report =
            report.unwrap_or_else(|_| Err(Error::Mirror("the process that copies does not answer".to_owned())));
        drop(hold);
        match report? {
            Report::Done { time_ms, pause } if starts() == before => {
                self.check_instances(volumes).await?;
                let path = dir.join(VOLUMES);
                let bytes = blocking("measure a mirror", move || Ok(usage::disk_bytes(&path))).await?;
                self.0.snapshot_bytes.lock().insert(slot.to_owned(), bytes);
                Ok(Mirror { path: dir.join(VOLUMES), time: Timestamp(time_ms), pause, lock })
            }
            _ => Err(Error::MirrorDisturbed),
        }
    }

    /// For each of these slots that this daemon has mirrored, the space that its files took then. Other slots are forgotten.
    pub fn snapshot_bytes(&self, slots: &BTreeSet<String>) -> BTreeMap<String, u64> {
        let mut all = self.0.snapshot_bytes.lock();
        all.retain(|slot, _| slots.contains(slot));
        all.clone()
    }

    async fn check_instances(&self, volumes: &VolumeInstances) -> Result<(), Error> {
        for (volume, instance) in volumes {
            if self.instance_of(volume.as_str()).await? != Some(*instance) {
                return Err(Error::NoSuchVolume(volume.to_string()));
            }
        }
        Ok(())
    }

    fn start_copying(&self, dir: &Path, lock: &File) -> io::Result<(Child, Lines<BufReader<ChildStdout>>)> {
        let mut command = self.0.config.supervisor.command(dir)?;
        command.kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(lock.try_clone()?).spawn()?;
        let reports = BufReader::new(child.stdout.take().expect("it is a pipe")).lines();
        Ok((child, reports))
    }

    /// Finds the containers that have one of the volumes, and records that they may be frozen from now on.
    async fn hold(&self, volumes: &[String], child: Child) -> Result<Hold<'_>, Error> {
        let (turn, mut cgroups, mut held) = (self.0.freezer.lock().await, Cgroups::default(), BTreeSet::new());
        for id in BTreeSet::from_iter(volumes.iter().flat_map(|volume| self.users_now(volume))) {
            let cgroup = self.running(&id).map_err(|_| Error::MirrorDisturbed)?.cgroup.clone();
            if !cgroup::has_freezer(&cgroup) {
                return Err(Error::Mirror(format!("container {id} cannot be frozen: it has no cgroup with a freezer")));
            }
            if cgroup::is_frozen(&cgroup) {
                cgroups.paused.push(cgroup);
            } else {
                cgroups.running.push(cgroup);
                held.insert(id);
            }
        }
        // A reboot ends the containers, so the file need not be durable.
        let (marker, text) = (self.marker(), serde_json::to_vec(&cgroups).unwrap_or_default());
        fs::write(&marker, text).map_err(Error::file("write", marker))?;
        self.0.held.send_replace(held);
        Ok(Hold { runtime: self, child, cgroups, _turn: turn })
    }

    /// Thaws what was frozen when an earlier daemon died together with the process that copied.
    pub(super) fn thaw_left_over(&self) {
        let left = fs::read(self.marker()).ok().and_then(|text| serde_json::from_slice::<Cgroups>(&text).ok());
        left.unwrap_or_default().thaw();
        self.remove_marker();
    }

    fn remove_marker(&self) {
        if let Err(error) = remove_file(&self.marker()) {
            tracing::warn!(%error, "cannot record that a snapshot has thawed its containers");
        }
    }

    /// Deletes the mirrors of all other slots, and all mirrors if the disk is short of space. Returns whether any is left.
    pub async fn keep_mirrors(&self, slots: BTreeSet<String>) -> Result<bool, Error> {
        let this = self.clone();
        blocking("delete mirrors", move || {
            let entries = fs::read_dir(this.mirrors_dir()).into_iter().flatten().flatten();
            let all = Vec::from_iter(entries.map(|entry| entry.file_name()));
            let is_short = this.space_of_volumes().is_ok_and(lacks_headroom);
            let is_kept =
                |name: &std::ffi::OsString| !is_short && name.to_str().is_some_and(|name| slots.contains(name));
            let (kept, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_kept);
            if others.is_empty() {
                return Ok(!kept.is_empty());
            }
            let Some(_lock) = this.lock_mirrors()? else { return Ok(true) };
            others.iter().try_for_each(|name| remove_all(&this.mirrors_dir().join(name)))?;
            Ok(!kept.is_empty())
        })
        .await
    }

    /// Measures the disk that has the volumes, their mirrors and the fetched snapshots.
    pub fn space_of_volumes(&self) -> Result<Space, Error> {
        let dir = self.volumes_dir();
        Space::of(&dir).map_err(Error::file("measure", dir))
    }

    /// `None` while a mirror is being updated or read, also by a process of an earlier daemon.
    fn lock_mirrors(&self) -> Result<Option<File>, Error> {
        let dir = self.mirrors_dir();
        // A mirror has the programs of its volume, with their owners and their set-user-ID bits.
        let opened = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).and_then(|()| File::open(&dir));
        let file = opened.map_err(Error::file("open", &dir))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(Error::file("lock", dir)(error)),
        }
    }

    fn mirrors_dir(&self) -> PathBuf {
        self.volumes_dir().join(MIRRORS)
    }

    fn marker(&self) -> PathBuf {
        self.0.config.run_dir.join(MARKER)
    }
}

fn lacks_headroom(space: Space) -> bool {
    space.free_bytes < HEADROOM_BYTES.min(space.total_bytes / HEADROOM_PART) || space.lacks_inodes()
}

/// The next report that is no failure.
async fn next(reports: &mut Lines<BufReader<ChildStdout>>) -> Result<Report, Error> {
    match reports.next_line().await.ok().flatten().and_then(|line| serde_json::from_str(&line).ok()) {
        Some(Report::Failed(why)) => Err(Error::Mirror(why)),
        Some(report) => Ok(report),
        None => Err(Error::Mirror("the process that copies has died".to_owned())),
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        // This fails only if it has ended.
        let _ = self.child.start_kill();
        self.cgroups.thaw();
        self.runtime.remove_marker();
        let held = self.runtime.0.held.borrow().clone();
        for (_, entry) in self.runtime.containers().iter_mut().filter(|(id, _)| held.contains(*id)) {
            entry.thawed = Some(Instant::now());
        }
        self.runtime.0.held.send_replace(BTreeSet::new());
    }
}
