//! The mount table of this host: which file system a path is on, and whether a look at it may hang.

use rustix::{
    fs::{Mode, OFlags, open},
    io::Errno,
};
use shoal_common::directory::{DataKind, HostPath};
use shoal_runtime::MountEntry;
use std::{
    collections::BTreeMap,
    fs, io,
    os::fd::{AsRawFd as _, OwnedFd},
    path::{Component, Path, PathBuf},
};
use tokio::task::spawn_blocking;

/// File systems that several hosts reach, without the prefix `fuse.`. All others count as local: a slot that is tied to
/// a host for no reason waits, but one that leaves its host for no reason loses its data.
const SHARED: [&str; 31] = [
    "9p",
    "afs",
    "beegfs",
    "blobfuse",
    "blobfuse2",
    "ceph",
    "ceph-fuse",
    "cifs",
    "gcsfuse",
    "geesefs",
    "gfs2",
    "glusterfs",
    "goofys",
    "gpfs",
    "juicefs",
    "lizardfs",
    "lustre",
    "mfs",
    "moosefs",
    "mountpoint-s3",
    "nfs",
    "nfs4",
    "ocfs2",
    "rclone",
    "s3fs",
    "seaweedfs",
    "smb3",
    "smbfs",
    "sshfs",
    "vboxsf",
    "virtiofs",
];
/// File systems of the kernel, which hold no data.
const VIRTUAL: [&str; 7] = ["bpf", "cgroup", "cgroup2", "debugfs", "devtmpfs", "proc", "sysfs"];
/// The most symbolic links in one path, as in the kernel.
const MAX_LINKS: usize = 40;

#[derive(Debug, Default)]
pub(crate) struct Mounts {
    /// The type of each mount, by its ID.
    types: BTreeMap<u64, String>,
    /// The mount points whose file systems depend on a server or on another process.
    remote: Vec<PathBuf>,
    /// What the topmost file system at each mount point holds.
    points: BTreeMap<PathBuf, DataKind>,
}

impl Mounts {
    /// Reads the table and calls `examine` with it, on a thread that may block.
    pub(crate) async fn with<T: Send + 'static>(
        examine: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, String> {
        let examined = spawn_blocking(move || Self::read().map(|table| examine(&table))).await;
        examined
            .map_err(io::Error::other)
            .flatten()
            .map_err(|error| format!("cannot read the mounts of this host: {error}"))
    }

    pub(super) fn read() -> io::Result<Self> {
        Ok(Self::parse(fs::read("/proc/self/mountinfo")?))
    }

    fn parse(table: impl AsRef<[u8]>) -> Self {
        let mut mounts = Self::default();
        for MountEntry { id, point, file_system: name } in MountEntry::parse_all(table.as_ref()) {
            mounts.points.insert(point.clone(), kind_of(&name));
            if kind_of(&name) == DataKind::Shared || name == "autofs" || name.starts_with("fuse") {
                mounts.remote.push(point);
            }
            mounts.types.insert(id, name);
        }
        mounts
    }

    /// The first mount on the way to this path that may not answer. Follows links, but never enters such a mount.
    pub(super) fn first_remote(&self, path: &Path) -> Option<PathBuf> {
        let mut path = path.to_owned();
        'links: for _ in 0..MAX_LINKS {
            let (mut at, mut rest) = (PathBuf::new(), path.components());
            while let Some(part) = rest.next() {
                match part {
                    Component::ParentDir => drop(at.pop()),
                    part => at.push(part),
                }
                if self.remote.contains(&at) {
                    return Some(at);
                }
                if let Ok(target) = fs::read_link(&at) {
                    at.pop();
                    path = at.join(target).join(rest.as_path());
                    continue 'links;
                }
            }
            break;
        }
        None
    }

    /// What a path holds, and the mount point of its file system unless that is the root. `None` for a socket or a
    /// device. No remote file system is entered.
    pub(crate) fn holder(&self, path: &Path) -> Option<(DataKind, Option<String>)> {
        let (resolved, is_directory) = match self.first_remote(path) {
            Some(point) => (point, true),
            None => {
                let found = fs::metadata(path).ok().filter(|found| found.is_dir() || found.is_file())?;
                (path.canonicalize().ok()?, found.is_dir())
            }
        };
        let holder = resolved.ancestors().find_map(|above| self.points.get_key_value(above));
        let point = holder.and_then(|(point, _)| point.to_str()).filter(|point| *point != "/");
        match holder.map_or(DataKind::Local, |(_, kind)| *kind) {
            DataKind::Local if is_directory => Some((DataKind::Local, point.map(str::to_owned))),
            DataKind::Local | DataKind::None => Some((DataKind::None, None)),
            DataKind::Shared => Some((DataKind::Shared, None)),
        }
    }

    pub(crate) fn has_point(&self, point: &Path) -> bool {
        self.points.contains_key(point)
    }

    /// Whether the path leads into a file system that other hosts reach, or into one that an automounter provides.
    pub(crate) fn is_on_network(&self, path: &Path) -> bool {
        self.first_remote(path).is_some()
    }

    /// What is at the path. This blocks for as long as the server of its file system does not answer.
    pub(super) fn examine(&self, path: &Path) -> io::Result<HostPath> {
        for (above, at) in path.ancestors().enumerate() {
            // Unlike a stat, O_DIRECTORY also triggers an automount.
            let kind = match open(at, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()) {
                Ok(directory) => self.kind_at(&directory)?,
                Err(Errno::NOTDIR) if at.exists() => self.kind_of_file(at)?,
                Err(Errno::NOENT | Errno::NOTDIR) => continue,
                Err(error) => return Err(error.into()),
            };
            return Ok(HostPath { exists: above == 0, kind });
        }
        Ok(HostPath { exists: false, kind: DataKind::None })
    }

    /// A single file ties no slot to its host, but on shared storage it must not get two writers either.
    fn kind_of_file(&self, path: &Path) -> io::Result<DataKind> {
        let file = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        let is_shared = path.is_file() && self.kind_at(&file)? == DataKind::Shared;
        Ok(if is_shared { DataKind::Shared } else { DataKind::None })
    }

    fn kind_at(&self, opened: &OwnedFd) -> io::Result<DataKind> {
        let about = fs::read_to_string(format!("/proc/self/fdinfo/{}", opened.as_raw_fd()))?;
        let id = about.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse::<u64>().ok());
        let in_table = |mounts: &Self| mounts.types.get(&id?).map(|name| kind_of(name));
        match in_table(self) {
            Some(kind) => Ok(kind),
            // The mount is newer than this table. In a chroot, the root's own mount is in no table.
            None => Ok(in_table(&Self::read()?).unwrap_or(DataKind::Local)),
        }
    }
}

fn kind_of(file_system: &str) -> DataKind {
    match file_system.strip_prefix("fuse.").unwrap_or(file_system) {
        name if SHARED.contains(&name) => DataKind::Shared,
        name if VIRTUAL.contains(&name) => DataKind::None,
        _ => DataKind::Local,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn only_known_network_file_systems_are_shared() {
        for (kind, names) in [
            (DataKind::Shared, ["nfs4", "virtiofs", "fuse.glusterfs", "fuse.sshfs"]),
            (DataKind::Local, ["ext4", "tmpfs", "overlay", "fuse.mergerfs"]),
        ] {
            assert_eq!(names.map(kind_of), [kind; 4]);
        }
    }

    #[test]
    fn a_missing_path_has_the_kind_of_what_is_above_it() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "").unwrap();
        let mounts = Mounts::read().unwrap();
        for (path, exists, kind) in [
            (".", true, DataKind::Local),
            ("a/b", false, DataKind::Local),
            ("file", true, DataKind::None),
            ("file/a", false, DataKind::None),
            ("/proc/sys", true, DataKind::None),
        ] {
            assert_eq!(mounts.examine(&dir.path().join(path)).unwrap(), HostPath { exists, kind }, "{path}");
        }
    }

    #[test]
    fn a_file_on_a_network_file_system_is_shared() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let about = open(file.path(), OFlags::PATH, Mode::empty())
            .map(|it| fs::read_to_string(format!("/proc/self/fdinfo/{}", it.as_raw_fd())).unwrap())
            .unwrap();
        let id = about.lines().find_map(|line| line.strip_prefix("mnt_id:")).unwrap().trim();
        let mounts = Mounts::parse(format!("{id} 0 0:9 / /nas rw - nfs4 nas:/ rw\n"));
        assert_eq!(mounts.examine(file.path()).unwrap(), HostPath { exists: true, kind: DataKind::Shared });
    }

    #[test]
    fn a_remote_mount_is_found_behind_links() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        symlink("my nas/db", root.join("link")).unwrap();
        symlink("loop", root.join("loop")).unwrap();
        let mounts = Mounts::parse(format!(
            "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:9 / {}/my\\040nas rw shared:3 - nfs4 nas:/ rw\n",
            root.display()
        ));
        for (path, is_remote) in
            [("my nas/db", true), ("link/a", true), ("a/../my nas", true), ("my nas2", false), ("loop", false)]
        {
            assert_eq!(mounts.first_remote(&root.join(path)), is_remote.then(|| root.join("my nas")), "{path}");
        }
    }
}
