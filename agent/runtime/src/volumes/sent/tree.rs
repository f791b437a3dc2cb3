//! The files of a volume that containers change meanwhile. No symbolic link is followed, and no device is opened.

use data_encoding::HEXLOWER;
use rustix::{
    fs::{
        AtFlags, FileType, FlockOperation, Gid, Mode, OFlags, ResolveFlags, Stat, Uid, chownat, fchmod, flock, fstat,
        mkdirat, openat, openat2, readlinkat, renameat, symlinkat, syncfs, unlinkat,
    },
    io::Errno,
    process::geteuid,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};
use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read, Write as _},
    mem::discriminant,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::{ffi::OsStrExt as _, fs::PermissionsExt as _},
    },
    path::{Path, PathBuf},
};

const RECORD: &str = "sent.json";
/// Where new files wait until they are complete and durable.
const STAGING: &str = "sent.new";
/// That is room for the 100,000 files of an upload, with long paths.
const RECORD_MAX_BYTES: u64 = 128 << 20;
const EXECUTABLE: u32 = 0o111;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Content {
    Directory,
    File { bytes: u64, sha256: String, is_executable: bool },
    Link { sha256: String },
}

impl Content {
    pub(super) fn is_of_kind(&self, other: &Self) -> bool {
        discriminant(self) == discriminant(other)
    }

    fn is_executable(&self) -> bool {
        matches!(self, Self::File { is_executable: true, .. })
    }
}

fn sha256(mut from: impl Read) -> io::Result<String> {
    let mut sum = Sha256::new();
    io::copy(&mut from, &mut sum)?;
    Ok(HEXLOWER.encode(&sum.finalize()))
}

/// The directories, files and links of an upload, which nothing changes.
pub(super) fn list(upload: &Path) -> io::Result<BTreeMap<PathBuf, Content>> {
    let (mut all, mut waiting) = (BTreeMap::new(), vec![PathBuf::new()]);
    while let Some(directory) = waiting.pop() {
        for entry in fs::read_dir(upload.join(&directory))? {
            let entry = entry?;
            let (about, path) = (entry.metadata()?, directory.join(entry.file_name()));
            let content = if about.is_dir() {
                waiting.push(path.clone());
                Content::Directory
            } else if about.is_symlink() {
                Content::Link { sha256: sha256(fs::read_link(entry.path())?.as_os_str().as_bytes())? }
            } else if about.is_file() {
                let is_executable = about.permissions().mode() & EXECUTABLE != 0;
                Content::File { bytes: about.len(), sha256: sha256(File::open(entry.path())?)?, is_executable }
            } else {
                continue;
            };
            all.insert(path, content);
        }
    }
    Ok(all)
}

/// An entry of the volume, opened with `O_PATH`.
struct Found {
    fd: OwnedFd,
    about: Stat,
}

impl Found {
    /// `None` if nothing is there, or the path leads through a link or a file.
    fn at(directory: impl std::os::fd::AsFd, path: &Path) -> io::Result<Option<Self>> {
        let (flags, resolve) =
            (OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS);
        match openat2(directory, Path::new(".").join(path), flags, Mode::empty(), resolve) {
            Ok(fd) => Ok(Some(Self { about: fstat(&fd)?, fd })),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn is(&self, kind: FileType) -> bool {
        FileType::from_raw_mode(self.about.st_mode) == kind
    }

    fn open(&self) -> io::Result<File> {
        File::open(format!("/proc/self/fd/{}", self.fd.as_raw_fd()))
    }

    fn give_to_owner_of(&self, other: &Self) -> io::Result<()> {
        let (uid, gid) = (Uid::from_raw(other.about.st_uid), Gid::from_raw(other.about.st_gid));
        Ok(chownat(&self.fd, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

#[derive(Debug)]
pub(super) struct Tree {
    path: PathBuf,
    root: File,
}

impl Tree {
    pub(super) fn open(volume: &Path) -> io::Result<Self> {
        Ok(Self { path: volume.to_owned(), root: File::open(volume)? })
    }

    /// Waits for the merges of other containers. The lock ends with this value.
    pub(super) fn lock(&self) -> io::Result<()> {
        Ok(flock(&self.root, FlockOperation::LockExclusive)?)
    }

    /// A damaged record counts as empty. Then each file that differs from the upload is taken for a container's.
    pub(super) fn read_record<T: DeserializeOwned + Default>(&self) -> io::Result<T> {
        let mut bytes = Vec::new();
        if let Some(found) = self.find(Path::new(RECORD))?.filter(|it| it.is(FileType::RegularFile)) {
            found.open()?.take(RECORD_MAX_BYTES).read_to_end(&mut bytes)?;
        }
        Ok(serde_json::from_slice(&bytes).unwrap_or_default())
    }

    /// The record reaches the disk only after the files that it describes.
    pub(super) fn write_record(&self, record: &impl Serialize) -> io::Result<()> {
        let staging = self.new_staging()?;
        create(&staging, RECORD)?.write_all(&serde_json::to_vec(record)?)?;
        syncfs(&self.root)?;
        renameat(&staging, RECORD, &self.root, RECORD)?;
        unlinkat(&self.root, STAGING, AtFlags::REMOVEDIR)?;
        self.root.sync_all()
    }

    /// Copies files and links into the volume, each under its number. After a power cut, half a file would count as a
    /// container's, so none gets its name before all are durable.
    pub(super) fn stage(&self, sources: &[(PathBuf, &Content)]) -> io::Result<OwnedFd> {
        let staging = self.new_staging()?;
        for (number, (source, content)) in sources.iter().enumerate() {
            let name = number.to_string();
            match content {
                Content::Directory => {}
                Content::File { .. } => _ = io::copy(&mut File::open(source)?, &mut create(&staging, &name)?)?,
                Content::Link { .. } => symlinkat(fs::read_link(source)?, &staging, &name)?,
            }
        }
        syncfs(&self.root)?;
        Ok(staging)
    }

    pub(super) fn is_missing(&self, path: &Path) -> io::Result<bool> {
        Ok(self.find(path)?.is_none())
    }

    /// Owners and modes do not count, because entrypoints change them for whole trees.
    pub(super) fn has(&self, path: &Path, content: &Content) -> io::Result<bool> {
        let Some(found) = self.find(path)? else { return Ok(false) };
        Ok(match content {
            Content::Directory => found.is(FileType::Directory),
            Content::File { bytes, sha256: sum, .. } => {
                found.is(FileType::RegularFile)
                    && u64::try_from(found.about.st_size) == Ok(*bytes)
                    && sha256(found.open()?.take(*bytes))? == *sum
            }
            Content::Link { sha256: sum } => {
                found.is(FileType::Symlink) && sha256(readlinkat(&found.fd, "", Vec::new())?.as_bytes())? == *sum
            }
        })
    }

    /// Returns false for a directory that still has files.
    pub(super) fn remove(&self, path: &Path, content: &Content) -> io::Result<bool> {
        let Some((parent, name)) = self.parent(path)? else { return Ok(false) };
        let flags = if *content == Content::Directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        match unlinkat(&parent.fd, name, flags) {
            Err(Errno::NOTEMPTY | Errno::EXIST | Errno::NOENT) => Ok(false),
            removed => Ok(removed.map(|()| true)?),
        }
    }

    /// Creates a directory, or moves what was staged under this number into place. What it replaces passes on its owner and its
    /// mode, and otherwise the directory's owner gets it. Returns false if a container has put something else into the way.
    pub(super) fn put(
        &self,
        path: &Path,
        content: &Content,
        was: Option<&Content>,
        (staging, number): (&OwnedFd, usize),
    ) -> io::Result<bool> {
        if *content == Content::Directory {
            return self.create_directories(path);
        }
        let staged = number.to_string();
        if !self.create_directories(path.parent().unwrap_or(path))? {
            return Ok(false);
        }
        let (Some((parent, name)), Some(new)) = (self.parent(path)?, Found::at(staging, Path::new(&staged))?) else {
            return Ok(false);
        };
        let old = self.find(path)?;
        new.give_to_owner_of(old.as_ref().unwrap_or(&parent))?;
        if new.is(FileType::RegularFile) {
            let mode = old.as_ref().map_or(0o644, |old| old.about.st_mode & 0o777);
            let mode = match (content.is_executable(), was.is_some_and(Content::is_executable)) {
                (true, _) => mode | ((mode & 0o444) >> 2),
                (false, true) => mode & !EXECUTABLE,
                (false, false) => mode,
            };
            fchmod(new.open()?, Mode::from_raw_mode(mode))?;
        }
        renameat(staging, &staged, &parent.fd, name)?;
        Ok(true)
    }

    /// Gives root's files at these paths to the owner of `directory`. Returns false while that is root.
    pub(super) fn hand_over<'p>(&self, directory: &Path, paths: impl Iterator<Item = &'p Path>) -> io::Result<bool> {
        let is_roots = |found: &Found| found.about.st_uid == geteuid().as_raw();
        let Some(owner) = self.find(directory)?.filter(|it| !is_roots(it)) else { return Ok(false) };
        for path in paths {
            self.find(path)?.filter(is_roots).map_or(Ok(()), |found| found.give_to_owner_of(&owner))?;
        }
        Ok(true)
    }

    fn find(&self, path: &Path) -> io::Result<Option<Found>> {
        Found::at(&self.root, path)
    }

    fn directory(&self, path: &Path) -> io::Result<Option<Found>> {
        Ok(self.find(path)?.filter(|found| found.is(FileType::Directory)))
    }

    fn parent<'p>(&self, path: &'p Path) -> io::Result<Option<(Found, &'p OsStr)>> {
        let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(None) };
        Ok(self.directory(parent)?.map(|parent| (parent, name)))
    }

    /// Returns whether there is a directory at the path afterwards.
    fn create_directories(&self, path: &Path) -> io::Result<bool> {
        let mut missing = Vec::new();
        for above in path.ancestors() {
            if !self.is_missing(above)? {
                break;
            }
            missing.push(above);
        }
        for path in missing.into_iter().rev() {
            let Some((parent, name)) = self.parent(path)? else { return Ok(false) };
            match mkdirat(&parent.fd, name, Mode::empty()) {
                Err(Errno::EXIST) => continue,
                created => created?,
            }
            if let Some(new) = self.directory(path)? {
                new.give_to_owner_of(&parent)?;
                fchmod(new.open()?, Mode::from_raw_mode(0o755))?;
            }
        }
        Ok(self.directory(path)?.is_some())
    }

    fn new_staging(&self) -> io::Result<OwnedFd> {
        match fs::remove_dir_all(self.path.join(STAGING)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        mkdirat(&self.root, STAGING, Mode::RWXU)?;
        Ok(self.directory(Path::new(STAGING))?.ok_or(Errno::NOENT)?.fd)
    }
}

fn create(directory: &OwnedFd, name: &str) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}
