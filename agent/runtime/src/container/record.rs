//! The directory of one container, and the files in it.

use rustix::{fs::FallocateFlags, io::Errno};
use serde::{Deserialize, Serialize};
use shoal_common::{health::Probe, name::Labels, service::Resources};
use shoal_rt::{durable, json};
use std::{
    fs, io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use super::aside;
use crate::{
    Error,
    config::{Exit, Mount, MountSource, Options},
};

/// The record of a container, in its directory.
pub(crate) const RECORD: &str = "container.json";

/// A file in the directory of a running container that reserves disk space for its `exit.json`.
const EXIT_RESERVE: &str = "exit.reserve";
/// The reserve is one block, which is enough for an exit status and a sentence of reason.
const EXIT_MAX_BYTES: u64 = 4096;

/// `container.json`: everything that the supervisor needs to know. Written before each start.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) id: String,
    /// The image's name, as the user wrote it.
    pub(crate) image: String,
    pub(crate) image_id: String,
    /// The directory that the paths in `layers` are relative to. Relative paths keep the mount options short.
    pub(crate) layers_dir: PathBuf,
    /// The image's layers, lowest first.
    pub(crate) layers: Vec<String>,
    pub(crate) args: Vec<String>,
    pub(crate) env: Vec<String>,
    pub(crate) cwd: PathBuf,
    /// `uid[:gid]` or names; empty means root.
    pub(crate) user: String,
    pub(crate) stop_signal: i32,
    /// The time between the stop signal and SIGKILL, if the supervisor stops the container by itself.
    #[serde(default)]
    pub(crate) stop_grace: Option<Duration>,
    /// The AppArmor profile of all the container's processes.
    #[serde(default)]
    pub(crate) apparmor: Option<String>,
    #[serde(default)]
    pub(crate) probe: Option<Probe>,
    pub(crate) resources: Resources,
    pub(crate) cgroup: String,
    pub(crate) netns: PathBuf,
    pub(crate) hostname: String,
    pub(crate) hosts: Vec<String>,
    pub(crate) resolv_conf: String,
    pub(crate) labels: Labels,
    #[serde(default)]
    pub(crate) options: Options,
    /// The directory of the named volumes.
    #[serde(default)]
    pub(crate) volumes_dir: PathBuf,
    /// The paths at which the image declares a volume and the user mounts nothing. The n-th one is backed by
    /// `volumes/N` in the container's directory, unless it is among [`Options::kept_volumes`].
    #[serde(default)]
    pub(crate) image_volumes: Vec<PathBuf>,
    /// The socket for clients that attach.
    #[serde(default)]
    pub(crate) attach: PathBuf,
    /// The time of the first start.
    #[serde(default)]
    pub(crate) created_at_ms: u64,
}

impl Record {
    /// The volumes that are deleted with the container, each with its name in [`Dir::volumes`].
    pub(crate) fn own_volumes(&self) -> impl Iterator<Item = (String, &PathBuf)> {
        let all = self.image_volumes.iter().enumerate().map(|(n, target)| (n.to_string(), target));
        all.filter(|(_, target)| !self.options.kept_volumes.contains_key(*target))
    }

    /// The variables of a process, each `NAME=VALUE`. Of two with one name, the later counts.
    pub(crate) fn variables(&self, has_terminal: bool) -> Vec<String> {
        has_terminal.then(|| "TERM=xterm".to_owned()).into_iter().chain(self.env.iter().cloned()).collect()
    }

    /// Lets a named volume take the place of the container's own one at this path.
    pub(crate) fn keep_volume(&mut self, at: &Path, name: &str) {
        self.options.kept_volumes.insert(at.to_owned(), name.to_owned());
        self.options.mounts.retain(|mount| mount.target != at);
        self.options.mounts.push(Mount::new(MountSource::Volume(name.to_owned()), at));
    }

    /// The IDs of the images whose files the container has.
    pub(crate) fn images(&self) -> impl Iterator<Item = &String> {
        [&self.image_id].into_iter().chain(&self.options.mounted_images)
    }
}

/// `state.json`: the first process, once it runs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Started {
    pub(crate) pid: i32,
    /// Field 22 of `/proc/PID/stat`. It distinguishes the process from a later one with the same pid.
    pub(crate) start_ticks: u64,
    /// Ticks count from the boot, so they are comparable only within one boot.
    pub(crate) boot_id: String,
    pub(crate) started_at_ms: u64,
}

/// The directory of one container.
#[derive(Debug, Clone)]
pub(crate) struct Dir(pub(crate) PathBuf);

impl Dir {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// The directory of the volumes that the image declares. They are deleted with the container.
    pub(crate) fn volumes(&self) -> PathBuf {
        self.at("volumes")
    }

    /// The directory of compiled seccomp filters. All containers share it.
    pub(crate) fn filters(&self) -> PathBuf {
        self.0.parent().unwrap_or(&self.0).with_file_name("filters")
    }

    pub(crate) fn at(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub(crate) fn record(&self) -> Result<Option<Record>, Error> {
        Ok(json::read(&self.at(RECORD), "a container")?)
    }

    pub(crate) fn write_record(&self, record: &Record) -> Result<(), Error> {
        Ok(json::write(&self.at(RECORD), record)?)
    }

    /// Whether the directory is empty because its creation was interrupted.
    pub(crate) fn is_empty(&self) -> io::Result<bool> {
        let unfinished = format!("{RECORD}.new");
        for entry in fs::read_dir(&self.0)? {
            if entry?.file_name() != unfinished.as_str() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads the record of the first process. An unreadable file counts as absent, because the process is out of reach without
    /// its pid.
    pub(crate) fn started(&self) -> Result<Option<Started>, Error> {
        readable(json::read(&self.at("state.json"), "a container's state"))
    }

    pub(crate) fn write_started(&self, started: &Started) -> Result<(), Error> {
        Ok(json::write(&self.at("state.json"), started)?)
    }

    /// Reads the exit status. An unreadable file counts as none; the container has ended all the same.
    pub(crate) fn exit(&self) -> Result<Option<Exit>, Error> {
        readable(json::read(&self.at("exit.json"), "a container's exit status"))
    }

    /// Deletes the exit status, because the container is about to run again.
    pub(crate) fn remove_exit(&self) -> Result<(), Error> {
        let path = self.at("exit.json");
        match fs::remove_file(&path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::file("remove", path)(e)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Reserves disk space for the exit status. Without it, a full disk could make a successful job run again.
    pub(crate) fn reserve_exit(&self) -> io::Result<()> {
        let reserve = fs::File::create(self.at(EXIT_RESERVE))?;
        match rustix::fs::fallocate(&reserve, FallocateFlags::empty(), 0, EXIT_MAX_BYTES) {
            // Some file systems cannot reserve space. Then the exit status needs free space later.
            Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
            Err(e) => Err(e.into()),
        }
    }

    pub(crate) fn write_exit(&self, exit: &Exit) -> Result<(), Error> {
        let path = self.at("exit.json");
        let written = json::write(&path, exit);
        if written.is_err() && self.write_exit_into_reserve(exit, &path).is_ok() {
            return Ok(());
        }
        let _ = fs::remove_file(self.at(EXIT_RESERVE));
        Ok(written?)
    }

    /// Writes in place, so that no new space is needed.
    fn write_exit_into_reserve(&self, exit: &Exit, path: &Path) -> io::Result<()> {
        let from = self.at(EXIT_RESERVE);
        let text = serde_json::to_vec(exit)?;
        let reserve = fs::File::options().write(true).open(&from)?;
        reserve.write_all_at(&text, 0)?;
        reserve.set_len(text.len() as u64)?;
        durable::sync(&reserve, &from).map_err(durable::Error::into_io)?;
        fs::rename(&from, path)?;
        durable::sync(&fs::File::open(&self.0)?, &self.0).map_err(durable::Error::into_io)
    }
}

/// Treats an unreadable file as absent, and renames it within its directory.
fn readable<T>(read: Result<Option<T>, json::Error>) -> Result<Option<T>, Error> {
    match read {
        Err(json::Error::Garbled { path, source, .. }) => aside::in_place(&path, &source.to_string()).map(|()| None),
        read => Ok(read?),
    }
}

pub(crate) fn now_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
