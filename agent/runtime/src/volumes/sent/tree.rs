//! The files of a volume that containers change meanwhile. No symbolic link is followed, and no device is opened.

use data_encoding::HEXLOWER;
use digest_io::IoWrapper;
use rustix::{
    fs::{
        AtFlags, FileType, FlockOperation, Gid, Mode, OFlags, ResolveFlags, Stat, Uid, chownat, fchmod, flock, fstat,
        linkat, mkdirat, openat, openat2, readlinkat, renameat, symlinkat, syncfs, unlinkat,
    },
    io::Errno,
    process::geteuid,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};
use shoal_common::database::{self, Kind};
use shoal_image::Space;
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Read, Write as _},
    ops::ControlFlow,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::{ffi::OsStrExt as _, fs::PermissionsExt as _},
    },
    path::{Path, PathBuf},
};

/// The directory with the versions that merges have displaced.
pub(super) const ASIDE: &str = "aside";
const RECORD: &str = "sent.json";
const NEW_RECORD: &str = "sent.json.new";
/// Where new files wait until they are complete and durable.
const STAGING: &str = "sent.new";
/// That is room for the 100,000 files of an upload with long paths, also while they are announced.
const RECORD_MAX_BYTES: u64 = 512 << 20;
const EXECUTABLE: u32 = 0o111;

/// A uid and a gid.
pub(super) type Owner = (u32, u32);

/// Who may read a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readers {
    All,
    /// `None`: its present owner.
    Only(Option<Owner>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Content {
    Directory,
    File { bytes: u64, sha256: String, is_executable: bool },
    Link { sha256: String },
}

impl Content {
    fn is_executable(&self) -> bool {
        matches!(self, Self::File { is_executable: true, .. })
    }
}

/// Whether the client has sent this as a file that others may not read.
pub(crate) fn is_private(about: &fs::Metadata) -> bool {
    about.is_file() && about.permissions().mode() & 0o004 == 0
}

fn sha256(mut from: impl Read) -> io::Result<String> {
    let mut sum = IoWrapper(Sha256::new());
    io::copy(&mut from, &mut sum)?;
    Ok(HEXLOWER.encode(&sum.0.finalize()))
}

/// The directories, files and links of an upload, which nothing changes.
#[derive(Debug)]
pub(super) struct Upload {
    pub(super) path: PathBuf,
    pub(super) files: BTreeMap<PathBuf, Content>,
    /// The files that others may not read.
    pub(super) private: BTreeSet<PathBuf>,
}

impl Upload {
    pub(super) fn list(upload: &Path) -> io::Result<Self> {
        let (mut files, mut private, mut waiting) = (BTreeMap::new(), BTreeSet::new(), vec![PathBuf::new()]);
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
                    private.extend(is_private(&about).then(|| path.clone()));
                    let is_executable = about.permissions().mode() & EXECUTABLE != 0;
                    Content::File { bytes: about.len(), sha256: sha256(File::open(entry.path())?)?, is_executable }
                } else {
                    continue;
                };
                files.insert(path, content);
            }
        }
        Ok(Self { path: upload.to_owned(), files, private })
    }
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
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV | Errno::NAMETOOLONG) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn is(&self, kind: FileType) -> bool {
        FileType::from_raw_mode(self.about.st_mode) == kind
    }

    fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.fd.as_raw_fd())
    }

    fn open(&self) -> io::Result<File> {
        File::open(self.path())
    }

    fn give_to_owner_of(&self, other: &Self) -> io::Result<()> {
        self.give_to((other.about.st_uid, other.about.st_gid))
    }

    fn give_to(&self, (uid, gid): Owner) -> io::Result<()> {
        let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
        Ok(chownat(&self.fd, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// For a regular file that has, or should have, this mode otherwise.
    fn set_mode(&self, mode: u32, readers: Option<Readers>) -> io::Result<()> {
        let own = mode & 0o500;
        let mode = match readers {
            None => mode,
            Some(Readers::All) => mode | own >> 3 | own >> 6,
            Some(Readers::Only(_)) => mode & 0o700,
        };
        fchmod(self.open()?, Mode::from_raw_mode(mode))?;
        if let Some(Readers::Only(Some(owner))) = readers { self.give_to(owner) } else { Ok(()) }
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

    /// The record reaches the disk only after the files that it describes, and after those that are staged.
    pub(super) fn write_record(&self, record: &impl Serialize) -> io::Result<()> {
        self.remove_file(Path::new(NEW_RECORD))?;
        create(&self.root, NEW_RECORD)?.write_all(&serde_json::to_vec(record)?)?;
        self.sync()?;
        renameat(&self.root, NEW_RECORD, &self.root, RECORD)?;
        self.root.sync_all()
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(syncfs(&self.root)?)
    }

    /// Copies files and links into the volume, each under its number. Fails first if that would use the disk's reserve. After a
    /// power cut, half a file would count as a container's, so none may get its name before the record has been written.
    pub(super) fn stage(&self, sources: &[(PathBuf, &Content)]) -> io::Result<OwnedFd> {
        self.remove_staging()?;
        let size = |content: &Content| if let Content::File { bytes, .. } = content { *bytes } else { 0 };
        if let bytes @ 1.. = sources.iter().map(|(_, content)| size(content)).sum() {
            Space::of(&self.path)?.need(bytes, "the merge").map_err(io::Error::other)?;
        }
        mkdirat(&self.root, STAGING, Mode::RWXU)?;
        let staging = self.directory(Path::new(STAGING))?.ok_or(Errno::NOENT)?.fd;
        for (number, (source, content)) in sources.iter().enumerate() {
            let name = number.to_string();
            match content {
                Content::Directory => {}
                Content::File { .. } => _ = io::copy(&mut File::open(source)?, &mut create(&staging, &name)?)?,
                Content::Link { .. } => symlinkat(fs::read_link(source)?, &staging, &name)?,
            }
        }
        Ok(staging)
    }

    pub(super) fn remove_staging(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.path.join(STAGING)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(super) fn is_file_or_link(&self, path: &Path) -> io::Result<bool> {
        Ok(self.find(path)?.is_some_and(|it| it.is(FileType::RegularFile) || it.is(FileType::Symlink)))
    }

    pub(super) fn is_directory(&self, path: &Path) -> io::Result<bool> {
        Ok(self.directory(path)?.is_some())
    }

    /// Also true if nothing is there.
    pub(super) fn is_roots(&self, path: &Path) -> io::Result<bool> {
        Ok(self.find(path)?.is_none_or(|it| it.about.st_uid == 0))
    }

    pub(super) fn database_at(&self, path: &Path) -> io::Result<Option<Kind>> {
        let Some(found) = self.find(path)? else { return Ok(None) };
        let bytes = if found.is(FileType::RegularFile) { found.about.st_size.unsigned_abs() } else { 0 };
        database::of(path, bytes, || found.open())
    }

    /// Does nothing unless a regular file is there.
    pub(super) fn set_readers(&self, path: &Path, readers: Readers) -> io::Result<()> {
        let file = self.find(path)?.filter(|it| it.is(FileType::RegularFile));
        file.map_or(Ok(()), |it| it.set_mode(it.about.st_mode & 0o777, Some(readers)))
    }

    /// All below a directory that is no directory itself.
    pub(super) fn files_in(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        let _ = self.walk(directory, &mut |path, _| {
            files.push(path.to_owned());
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(files)
    }

    /// Removes a directory that has nothing but further directories, as far as it does.
    pub(super) fn remove_directories(&self, top: &Path) -> io::Result<()> {
        let (mut all, mut next) = (vec![top.to_owned()], 0);
        while let Some(directory) = all.get(next).cloned() {
            all.extend(self.names_in(&directory)?.into_iter().map(|name| directory.join(name)));
            next += 1;
        }
        all.iter().rev().try_for_each(|it| self.remove_directory(it).map(drop))
    }

    /// Nothing, if there is no such directory.
    pub(super) fn names_in(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let Some(found) = self.directory(directory)? else { return Ok(Vec::new()) };
        fs::read_dir(found.path())?.map(|entry| Ok(entry?.file_name())).collect()
    }

    /// Visits all below a directory that is no directory itself, with its size.
    pub(super) fn walk(
        &self,
        top: &Path,
        visit: &mut dyn FnMut(&Path, u64) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<ControlFlow<()>> {
        let mut waiting = vec![top.to_owned()];
        while let Some(directory) = waiting.pop() {
            let Some(found) = self.directory(&directory)? else { continue };
            for entry in fs::read_dir(found.path())? {
                let entry = entry?;
                let path = directory.join(entry.file_name());
                match entry.metadata() {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Ok(about) if about.is_dir() => waiting.push(path),
                    about => {
                        if visit(&path, about?.len())?.is_break() {
                            return Ok(ControlFlow::Break(()));
                        }
                    }
                }
            }
        }
        Ok(ControlFlow::Continue(()))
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

    pub(super) fn remove_file(&self, path: &Path) -> io::Result<()> {
        let Some((parent, name)) = self.parent(path)? else { return Ok(()) };
        match unlinkat(&parent.fd, name, AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(()),
            removed => Ok(removed?),
        }
    }

    /// Returns false if something else is there, or the directory still has files.
    pub(super) fn remove_directory(&self, path: &Path) -> io::Result<bool> {
        let Some((parent, name)) = self.parent(path)? else { return Ok(false) };
        match unlinkat(&parent.fd, name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY | Errno::EXIST | Errno::NOENT | Errno::NOTDIR) => Ok(false),
            removed => Ok(removed.map(|()| true)?),
        }
    }

    /// Gives a file or a link a second name, so that its first never lacks a file. Without hard links, it is moved there.
    pub(super) fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.create_directories(to.parent().unwrap_or(to))?;
        let ((old, old_name), (new, new_name)) = self.parent(from)?.zip(self.parent(to)?).ok_or(Errno::NOTDIR)?;
        let linked = linkat(&old.fd, old_name, &new.fd, new_name, AtFlags::empty());
        Ok(linked.or_else(|_| renameat(&old.fd, old_name, &new.fd, new_name))?)
    }

    /// Returns false if something else is in the way of a directory above `to`.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<bool> {
        self.create_directories(to.parent().unwrap_or(to))?;
        let Some(((old, old_name), (new, new_name))) = self.parent(from)?.zip(self.parent(to)?) else {
            return Ok(false);
        };
        Ok(renameat(&old.fd, old_name, &new.fd, new_name).map(|()| true)?)
    }

    /// Creates a directory, or moves what was staged under this number into place. What it replaces passes on its owner and its
    /// mode, and otherwise the directory's owner gets it. `readers` overrides both. Returns false if a container has put something else
    /// into the way.
    pub(super) fn put(
        &self,
        path: &Path,
        content: &Content,
        was: Option<&Content>,
        readers: Option<Readers>,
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
        if old.as_ref().is_some_and(|it| it.is(FileType::Directory)) {
            return Ok(false);
        }
        new.give_to_owner_of(old.as_ref().unwrap_or(&parent))?;
        if new.is(FileType::RegularFile) {
            let mode =
                old.as_ref().filter(|old| old.is(FileType::RegularFile)).map_or(0o644, |old| old.about.st_mode & 0o777);
            let mode = match (content.is_executable(), was.is_some_and(Content::is_executable)) {
                (true, _) => mode | ((mode & 0o444) >> 2),
                (false, true) => mode & !EXECUTABLE,
                (false, false) => mode,
            };
            new.set_mode(mode, readers)?;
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
        #[cfg(test)]
        interruption::count_step()?;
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
}

fn create(directory: impl std::os::fd::AsFd, name: &str) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Lets a test end a merge before any of its changes, as a crash would. Each change first looks up its directory.
#[cfg(test)]
pub(super) mod interruption {
    use std::{cell::Cell, io};

    thread_local! {
        pub(in super::super) static STEPS_LEFT: Cell<Option<u32>> = const { Cell::new(None) };
    }

    pub(super) fn count_step() -> io::Result<()> {
        let left = STEPS_LEFT.get().map(|left| left.checked_sub(1).ok_or(io::ErrorKind::Interrupted)).transpose()?;
        STEPS_LEFT.set(left);
        Ok(())
    }
}
