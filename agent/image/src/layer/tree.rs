//! The directory of a layer or of a volume while it is written. Nothing else changes it meanwhile.
//!
//! Archives mark a removed file with a file called `.wh.NAME`. overlayfs uses character devices 0/0, and an attribute on
//! directories. Symbolic links are followed as the container would follow them, so none leads out of the directory.

use rustix::{
    fs::{CWD, FileType, Mode, Timespec, XattrFlags, lsetxattr, mknodat},
    io::Errno,
};
use shoal_archive::{Entry, Kind, Reader};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs::{self, File, Metadata},
    io::{self, BufRead},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _, symlink},
    },
    path::{Component, Path, PathBuf},
};

use super::{implied, invalid};
use crate::files::{
    attributes::{Attributes, Xattrs, set_time},
    ids::Ids,
    paths,
};

pub(super) const WHITEOUT: &[u8] = b".wh.";
/// The prefix of other metadata files of aufs, where this format comes from. They are ignored.
const AUFS: &[u8] = b".wh..wh.";
pub(super) const OPAQUE: &[u8] = b".wh..wh..opq";

/// A directory that is being filled. All paths here are relative to `root`, and only their last part may be a symbolic link.
#[derive(Debug)]
pub(super) struct Tree<'a> {
    root: &'a Path,
    ids: &'a Ids,
    /// The times of the directories that have an entry. They are set at the end, because each new file changes the time
    /// of its directory.
    times: BTreeMap<PathBuf, Timespec>,
    /// Directories for which the archive has no entry.
    implied: BTreeSet<PathBuf>,
    /// The parent of the last entry, as named in the archive and as resolved. The next entry usually has the same
    /// parent.
    last_parent: Option<(PathBuf, PathBuf)>,
    /// The attributes of a volume's directories, or `None` for a layer. They are set last, because new files would
    /// inherit a default access control list.
    of_volume: Option<BTreeMap<PathBuf, Attributes>>,
}

impl<'a> Tree<'a> {
    pub(super) fn new(root: &'a Path, ids: &'a Ids) -> Self {
        Self { root, ids, times: BTreeMap::new(), implied: BTreeSet::new(), last_parent: None, of_volume: None }
    }

    pub(super) fn of_volume(root: &'a Path, ids: &'a Ids) -> Self {
        Self { of_volume: Some(BTreeMap::new()), ..Self::new(root, ids) }
    }

    /// Adds the entry that `archive` has just returned. `count` is called for each file that this creates.
    pub(super) fn add(
        &mut self,
        mut entry: Entry,
        archive: &mut Reader<impl BufRead>,
        count: &mut impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        count()?;
        let xattrs = if self.of_volume.is_some() { Xattrs::OfVolumes } else { Xattrs::OfImages };
        if xattrs == Xattrs::OfVolumes {
            entry.unescape_attribute_names();
        }
        let Entry { path, kind, owner, mode, modified, extended } = entry;
        let owner = (!self.ids.are_roots_alone()).then_some(owner);
        let mode = (!matches!(kind, Kind::Symlink(_))).then_some(mode);
        let (path, mut attributes) = (clean(&path)?, Attributes { owner, mode, modified, extended });
        if let Some(directories) =
            self.of_volume.as_mut().filter(|_| path.as_os_str().is_empty() && kind == Kind::Directory)
        {
            self.times.insert(path.clone(), attributes.modified);
            directories.insert(path, attributes);
            return Ok(());
        }
        // An entry for the root is ignored: all containers get the same owner and mode there, as with containerd.
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
        let parent = self.directory(parent, count)?;
        match name.as_bytes() {
            _ if self.of_volume.is_some() => {}
            OPAQUE => return self.flag(&parent, "opaque", b"y"),
            name if name.starts_with(AUFS) => return Ok(()),
            name if name.starts_with(WHITEOUT) => return self.white_out(&parent, &name[WHITEOUT.len()..]),
            _ => {}
        }
        let path = parent.join(name);
        let place = self.root.join(&path);
        match kind {
            Kind::Directory => {
                if !fs::symlink_metadata(&place).is_ok_and(|there| there.is_dir()) {
                    self.create(&path, |place| fs::create_dir(place))?;
                }
                self.implied.remove(&path);
                self.times.insert(path.clone(), attributes.modified);
                if let Some(directories) = &mut self.of_volume {
                    directories.insert(path, attributes);
                    return Ok(());
                }
            }
            Kind::File(content) => {
                let file =
                    self.create(&path, |place| File::options().write(true).create_new(true).mode(0o600).open(place))?;
                archive.copy(&content, &file)?;
            }
            Kind::Symlink(target) => self.create(&path, |place| symlink(&target, place))?,
            Kind::HardLink(target) => {
                self.link(&path, &target)?;
                if fs::symlink_metadata(&place)?.is_symlink() {
                    attributes.mode = None;
                }
            }
            Kind::Node(kind, device) => {
                match self.create(&path, |place| Ok(mknodat(CWD, place, kind, Mode::empty(), device)?)) {
                    // Only root on the host may create devices.
                    Err(e) if Errno::from_io_error(&e) == Some(Errno::PERM) => return Ok(()),
                    created => created?,
                }
            }
        }
        attributes.apply(&place, xattrs)
    }

    pub(super) fn finish(self) -> io::Result<()> {
        if let Some(directories) = &self.of_volume {
            // A later entry may have replaced a directory.
            let mut left = directories.iter().filter(|(path, _)| self.times.contains_key(*path));
            return left.try_for_each(|(path, attributes)| attributes.apply(&self.root.join(path), Xattrs::OfVolumes));
        }
        implied::mark(self.root, &self.implied, self.ids)?;
        self.times.iter().try_for_each(|(path, time)| set_time(&self.root.join(path), *time))
    }

    /// Resolves a directory. Creates it and its parents if the archive has had no entries for them.
    fn directory(&mut self, named: &Path, count: &mut impl FnMut() -> io::Result<()>) -> io::Result<PathBuf> {
        if let Some((_, path)) = self.last_parent.as_ref().filter(|(last, _)| last == named) {
            return Ok(path.clone());
        }
        let mut path = PathBuf::new();
        for name in &paths::resolve(self.root, named)? {
            path.push(name);
            match fs::symlink_metadata(self.root.join(&path)) {
                Ok(there) if there.is_dir() => {}
                // The layer has removed what was there, and puts new files in its place.
                Ok(there) if is_whiteout(&there) && self.of_volume.is_none() => {
                    self.create(&path, paths::create_directory)?;
                    self.flag(&path, "opaque", b"y")?;
                }
                Ok(_) => return Err(Errno::NOTDIR.into()),
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    count()?;
                    paths::create_directory(&self.root.join(&path))?;
                    self.implied.insert(path.clone());
                }
                Err(e) => return Err(e),
            }
        }
        self.last_parent = Some((named.to_owned(), path.clone()));
        Ok(path)
    }

    /// Creates a file in place of whatever an earlier entry has created there.
    fn create<T>(&mut self, path: &Path, create: impl Fn(&Path) -> io::Result<T>) -> io::Result<T> {
        let place = self.root.join(path);
        match create(&place) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created,
        }
        paths::remove(&place)?;
        self.last_parent = None;
        let from = path.to_owned()..;
        let below = self.times.range(from.clone()).map(|(below, _)| below).take_while(|below| below.starts_with(path));
        let implied = self.implied.range(from).take_while(|below| below.starts_with(path));
        for below in below.chain(implied).cloned().collect::<Vec<_>>() {
            self.times.remove(&below);
            self.implied.remove(&below);
        }
        create(&place)
    }

    fn link(&mut self, path: &Path, named: &Path) -> io::Result<()> {
        let target = clean(named)?;
        let parent = paths::resolve(self.root, target.parent().unwrap_or(&target))?;
        let target = parent.join(target.file_name().unwrap_or_default());
        let place = self.root.join(&target);
        if !fs::symlink_metadata(&place).is_ok_and(|there| !there.is_dir() && !is_whiteout(&there)) {
            return Err(invalid(format!(
                "it is a hard link to {named:?}, which is not an earlier file of the same layer"
            )));
        }
        // GNU tar writes a link to itself for a file that it was given twice.
        if target == path { Ok(()) } else { self.create(path, |new| fs::hard_link(&place, new)) }
    }

    /// Hides a file of the lower layers. A file of this layer with the same name stays (image-spec, layer.md).
    fn white_out(&mut self, parent: &Path, name: &[u8]) -> io::Result<()> {
        if matches!(name, b"" | b"." | b"..") {
            return Err(invalid("it is a deletion marker (.wh.) without a valid file name"));
        }
        let path = parent.join(OsStr::from_bytes(name));
        let place = self.root.join(&path);
        match mknodat(CWD, &place, FileType::CharacterDevice, Mode::empty(), 0) {
            Ok(()) => {
                // Set `origin` on the parent. Otherwise overlayfs lists the whiteout as a file if no lower layer has that
                // directory. If this fails, the whiteout still hides its file.
                let _ = self.flag(parent, "origin", b"");
                Ok(())
            }
            Err(Errno::EXIST) if fs::symlink_metadata(&place)?.is_dir() => self.flag(&path, "opaque", b"y"),
            Err(Errno::EXIST) => Ok(()),
            Err(e) => Err(e.into()),
        }
    }

    /// Sets an attribute of overlayfs.
    fn flag(&self, directory: &Path, name: &str, value: &[u8]) -> io::Result<()> {
        Ok(lsetxattr(self.root.join(directory), self.ids.overlay_attribute(name), value, XattrFlags::empty())?)
    }
}

pub(super) fn is_whiteout(file: &Metadata) -> bool {
    file.file_type().is_char_device() && file.rdev() == 0
}

/// The path from the root, without `.` and `..`.
fn clean(path: &Path) -> io::Result<PathBuf> {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::CurDir | Component::RootDir => {}
            Component::ParentDir if clean.pop() => {}
            Component::ParentDir | Component::Prefix(_) => return Err(invalid("its path points outside the layer")),
        }
    }
    Ok(clean)
}
