//! One pass over the volumes, which makes the mirror equal to them.
//!
//! A running task may replace any directory by a link, so the volumes are walked by descriptors, and no link is followed.
//! Only a volume's own directory may be a link: no task can change that, and an admin may have moved it to another disk.
//! Nobody else writes to the mirror, so paths lead through it.

use rustix::fs::{CWD, FileType, Mode, OFlags, lremovexattr, mknodat, openat};
use shoal_image::{
    Space,
    attributes::{Attributes, Xattrs},
    usage::{allocated, disk_bytes},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs::{self, File, Metadata},
    io,
    os::{
        fd::AsRawFd as _,
        unix::{
            ffi::OsStringExt as _,
            fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, symlink},
        },
    },
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::{
    content::{Buffers, reflink},
    notes::Notes,
};

/// The directory of a mirror that restic reads.
pub(crate) const VOLUMES: &str = "volumes";
/// Each level takes two descriptors, and some of the stack.
const MAX_DEPTH: usize = 400;
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Copier<'a, P> {
    /// The directory of each volume.
    roots: Vec<File>,
    to: PathBuf,
    volumes: &'a [String],
    notes: Notes,
    buffers: Buffers,
    has_reflinks: bool,
    pass: Pass,
    /// Gets the files and the bytes that the present pass has handled.
    progress: P,
    reported: Instant,
}

#[derive(Debug, Default)]
struct Pass {
    /// Whether files may change and vanish meanwhile.
    is_live: bool,
    files: u64,
    bytes: u64,
    /// The first copy of each file with several names, by the file's device and inode.
    linked: BTreeMap<(u64, u64), (PathBuf, u64)>,
    /// The inodes of the copies with several names that stand for a file already.
    taken: BTreeSet<u64>,
}

/// A path that leads to an open file or directory, wherever that is by now.
fn through(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn if_present<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

fn remove(path: &Path, is_dir: bool) -> io::Result<()> {
    if is_dir { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

impl<'a, P: FnMut(u64, u64)> Copier<'a, P> {
    /// Fails before anything is copied if the disk has no room for a first copy.
    pub(super) fn open(dir: &Path, from: &Path, volumes: &'a [String], progress: P) -> io::Result<Self> {
        let to = dir.join(VOLUMES);
        fs::create_dir_all(&to)?;
        for entry in fs::read_dir(&to)? {
            let entry = entry?;
            if !volumes.iter().any(|name| entry.file_name() == **name) {
                remove(&entry.path(), entry.file_type()?.is_dir())?;
            }
        }
        let has_reflinks = reflink(&tempfile::tempfile_in(dir)?, &tempfile::tempfile_in(dir)?);
        let new = volumes.iter().filter(|name| !has_reflinks && !to.join(name).exists());
        need_room(&to, new.map(|name| disk_bytes(&from.join(name))).sum())?;
        let open = |name: &String| {
            let root = File::options().read(true).custom_flags(nix::libc::O_DIRECTORY).open(from.join(name));
            root.map_err(|error| io::Error::other(format!("{name}: {error}")))
        };
        let roots: Vec<File> = volumes.iter().map(open).collect::<io::Result<_>>()?;
        let (notes, buffers, pass) = (Notes::read(dir, &roots)?, Buffers::default(), Pass::default());
        Ok(Self { roots, to, volumes, notes, buffers, has_reflinks, pass, progress, reported: Instant::now() })
    }

    /// Copies while the containers run. Returns how long that took, without the flush before it.
    pub(super) fn live_pass(&mut self) -> io::Result<Duration> {
        self.notes.begin()?;
        let begun = Instant::now();
        self.run(true)?;
        self.notes.end();
        Ok(begun.elapsed())
    }

    pub(super) fn keep_notes(&self) -> io::Result<()> {
        self.notes.write()
    }

    pub(super) fn frozen_pass(&mut self) -> io::Result<()> {
        self.run(false)
    }

    fn run(&mut self, is_live: bool) -> io::Result<()> {
        self.pass = Pass { is_live, ..Pass::default() };
        for (nth, name) in self.volumes.iter().enumerate() {
            let root = self.roots[nth].try_clone()?;
            self.entry(&root, Path::new("."), &root.metadata()?, &self.to.join(name), 0)?;
        }
        Ok(())
    }

    /// Updates the copy of one entry of a directory. An error names the entry.
    fn entry(&mut self, dir: &File, name: &Path, about: &Metadata, to: &Path, depth: usize) -> io::Result<()> {
        self.pass.files += 1;
        self.report();
        let opened = match self.update(dir, name, about, to) {
            Err(error) if self.pass.is_live && error.kind() == io::ErrorKind::NotFound => return Ok(()),
            updated => updated.map_err(|error| self.naming(to, &error))?,
        };
        let Some((inner, about)) = opened else { return Ok(()) };
        if depth >= MAX_DEPTH {
            return Err(self.naming(to, &io::Error::other(format!("it is more than {MAX_DEPTH} directories deep"))));
        }
        let entries = self.remove_strays(&inner, &about, to).and_then(|()| fs::read_dir(through(&inner)));
        for entry in entries.map_err(|error| self.naming(to, &error))? {
            let found = if_present(entry.and_then(|entry| Ok((entry.file_name(), entry.metadata()?))));
            if let Some((name, about)) = found.map_err(|error| self.naming(to, &error))? {
                self.entry(&inner, Path::new(&name), &about, &to.join(&name), depth + 1)?;
            }
        }
        // This comes last, because each new entry changes the time of its directory.
        self.finish(&through(&inner).join("."), &about, to).map_err(|error| self.naming(to, &error))
    }

    fn naming(&self, to: &Path, error: &io::Error) -> io::Error {
        io::Error::other(format!("{}: {error}", to.strip_prefix(&self.to).unwrap_or(to).display()))
    }

    /// Does all for an entry that is no directory. A directory is only created, and returned.
    fn update(&mut self, dir: &File, name: &Path, about: &Metadata, to: &Path) -> io::Result<Option<(File, Metadata)>> {
        let mut copy = if_present(fs::symlink_metadata(to))?;
        let is_linked = !about.is_dir() && about.nlink() > 1;
        if let Some((first, inode)) = self.pass.linked.get(&(about.dev(), about.ino())).filter(|_| is_linked) {
            if copy.as_ref().is_none_or(|copy| copy.ino() != *inode) {
                copy.map_or(Ok(()), |copy| remove(to, copy.is_dir()))?;
                fs::hard_link(first, to)?;
            }
            return Ok(None);
        }
        // If two names no longer share a file, only the first keeps their copy.
        let is_taken = |copy: &mut Metadata| !copy.is_dir() && copy.nlink() > 1 && !self.pass.taken.insert(copy.ino());
        if copy.take_if(is_taken).is_some() {
            fs::remove_file(to)?;
        }
        let inode = match copy.as_ref().filter(|copy| !about.is_dir() && self.notes.has(about, copy)) {
            Some(copy) => {
                self.notes.add(about, copy);
                copy.ino()
            }
            None => {
                // This opens no device and follows no link. From here on, the entry cannot be exchanged.
                let file =
                    File::from(openat(dir, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?);
                let now = file.metadata()?;
                if !self.write(&file, &now, copy, to)? {
                    return Ok(None);
                }
                if now.is_dir() {
                    return Ok(Some((file, now)));
                }
                self.finish(&through(dir).join(name), &now, to)?;
                fs::symlink_metadata(to)?.ino()
            }
        };
        if is_linked {
            self.pass.linked.insert((about.dev(), about.ino()), (to.to_owned(), inode));
        }
        Ok(None)
    }

    /// Gives the copy the type and the content of the file. Returns false for a socket, which gets no copy.
    fn write(&mut self, file: &File, about: &Metadata, mut copy: Option<Metadata>, to: &Path) -> io::Result<bool> {
        let kind = FileType::from_raw_mode(about.mode());
        let target = about.is_symlink().then(|| rustix::fs::readlinkat(file, c"", Vec::new())).transpose()?;
        let target = target.map(|target| PathBuf::from(OsString::from_vec(target.into_bytes())));
        let is_other = |copy: &mut Metadata| {
            (copy.file_type(), copy.rdev()) != (about.file_type(), about.rdev())
                || target.as_ref().is_some_and(|target| {
                    fs::read_link(to).ok().is_none_or(|own| own.as_os_str() != target.as_os_str())
                })
        };
        if let Some(other) = copy.take_if(is_other) {
            remove(to, other.is_dir())?;
        }
        match (kind, target) {
            (FileType::Socket, _) => return Ok(false),
            (FileType::RegularFile, _) => self.write_content(file, about, copy.as_ref(), to)?,
            _ if copy.is_some() => {}
            (_, Some(target)) => symlink(target, to)?,
            (FileType::Directory, _) => fs::DirBuilder::new().mode(0o700).create(to)?,
            _ => mknodat(CWD, to, kind, Mode::empty(), about.rdev())?,
        }
        Ok(true)
    }

    fn write_content(&mut self, file: &File, about: &Metadata, before: Option<&Metadata>, to: &Path) -> io::Result<()> {
        // A lease of a frozen process would block the call.
        let flags = nix::libc::O_NOATIME | nix::libc::O_NONBLOCK;
        let file = File::options().read(true).custom_flags(flags).open(through(file))?;
        let copy = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(to)?;
        if self.has_reflinks && need_room(&self.to, 0).is_ok() && reflink(&file, &copy) {
            self.pass.bytes += about.size();
            return Ok(());
        }
        // A file on another disk cannot share its blocks, even where the mirror's file system has reflinks.
        need_room(&self.to, allocated(about).saturating_sub(before.map_or(0, allocated)))?;
        let Self { buffers, pass, progress, reported, .. } = self;
        buffers.update(&file, &copy, |bytes| {
            pass.bytes += bytes;
            report(pass, progress, reported);
        })
    }

    /// Removes the entries of a copy that its directory no longer has.
    fn remove_strays(&self, dir: &File, about: &Metadata, to: &Path) -> io::Result<()> {
        if self.notes.has(about, &fs::symlink_metadata(to)?) {
            return Ok(());
        }
        for entry in fs::read_dir(to)? {
            let entry = entry?;
            if if_present(fs::symlink_metadata(through(dir).join(entry.file_name())))?.is_none() {
                remove(&entry.path(), entry.file_type()?.is_dir())?;
            }
        }
        Ok(())
    }

    /// Gives the copy the attributes of its file, and notes it. A copy that has them is not touched, or restic would read
    /// it again.
    fn finish(&mut self, from: &Path, about: &Metadata, to: &Path) -> io::Result<()> {
        let mut copy = fs::symlink_metadata(to)?;
        if !self.notes.has(about, &copy) {
            let wanted = match Attributes::read(from, about, Xattrs::OfVolumes) {
                // The task has just changed it, so the next pass comes here again.
                Err(_) if self.pass.is_live => return Ok(()),
                wanted => wanted?,
            };
            let present = Attributes::read(to, &copy, Xattrs::OfVolumes)?;
            if present != wanted {
                for name in present.extended.keys().filter(|name| !wanted.extended.contains_key(*name)) {
                    lremovexattr(to, name.as_slice())?;
                }
                wanted.apply(to, Xattrs::OfVolumes)?;
                copy = fs::symlink_metadata(to)?;
            }
        }
        self.notes.add(about, &copy);
        Ok(())
    }

    fn report(&mut self) {
        report(&self.pass, &mut self.progress, &mut self.reported);
    }
}

/// Reports only in a live pass, because a daemon that does not read would prolong the pause.
fn report(pass: &Pass, progress: &mut impl FnMut(u64, u64), reported: &mut Instant) {
    if pass.is_live && reported.elapsed() >= PROGRESS_EVERY {
        progress(pass.files, pass.bytes);
        *reported = Instant::now();
    }
}

/// Fails if this many bytes would take the disk below its reserve.
fn need_room(dir: &Path, bytes: u64) -> io::Result<()> {
    Space::of(dir)?.need(bytes, "a copy of the volumes").map_err(io::Error::other)
}
