//! Extracts files, directories and links into a directory that may have files already.
//!
//! **No entry creates or changes a file outside of the directory.** A name with `..` is skipped, and a symbolic link is
//! followed only if it stays inside. Devices, FIFOs and extended attributes are left out.

use rustix::fs::{AtFlags, CWD, Timestamps, utimensat};
use std::{
    fs::{self, File, Permissions},
    io::{self, BufRead},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, fchown, lchown, symlink},
    path::{Component, Path, PathBuf},
};

use crate::{Entry, Kind, PATH_MAX_BYTES, Reader, invalid};

/// Who owns the extracted files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owners {
    /// The files get the owners that the archive names, and keep their setuid, setgid and sticky bits.
    OfArchive,
    /// The files belong to the user of this process, and lose their setuid, setgid and sticky bits.
    ThisUser,
}

/// Extracts all entries into `root`. `check` sees each entry first, and may refuse it.
pub fn extract(
    archive: impl BufRead,
    root: &Path,
    owners: Owners,
    mut check: impl FnMut(&Entry) -> io::Result<()>,
) -> io::Result<()> {
    extract_chosen(archive, root, owners, |entry| check(entry).map(|()| true))
}

/// Like [`extract()`], but a file stays empty unless `check` returns true for it.
pub fn extract_chosen(
    archive: impl BufRead,
    root: &Path,
    owners: Owners,
    mut check: impl FnMut(&Entry) -> io::Result<bool>,
) -> io::Result<()> {
    let mut archive = Reader::new(archive);
    let mut target = Target { root: root.canonicalize()?, owners, open: Vec::new() };
    while let Some(entry) = archive.next_entry()? {
        let bytes = entry.path.as_os_str().len();
        if bytes > PATH_MAX_BYTES {
            return Err(invalid(format!("a name has {bytes} bytes, and the limit is {PATH_MAX_BYTES}")));
        }
        let is_chosen = check(&entry)?;
        target
            .add(&entry, is_chosen, &mut archive)
            .map_err(|e| io::Error::new(e.kind(), format!("{:?}: {e}", entry.path)))?;
    }
    target.close_directories(|_| true)
}

struct Target {
    /// This path has no symbolic links.
    root: PathBuf,
    owners: Owners,
    /// The directories above the last entry, outermost first. Each gets its mode after its files, because the mode may
    /// forbid writing.
    open: Vec<(PathBuf, Access)>,
}

/// The owner and the mode that a file gets.
struct Access {
    uid: Option<u32>,
    gid: Option<u32>,
    mode: Permissions,
}

impl Target {
    fn add(&mut self, entry: &Entry, is_chosen: bool, archive: &mut Reader<impl BufRead>) -> io::Result<()> {
        if matches!(entry.kind, Kind::Node(..)) || entry.path.components().any(|part| part == Component::ParentDir) {
            return Ok(());
        }
        let (Some(parent), Some(name)) = (entry.path.parent(), entry.path.file_name()) else { return Ok(()) };
        let parent = self.directory(parent)?;
        self.close_directories(|open| !parent.starts_with(open))?;
        let (path, access) = (parent.join(name), self.access(entry));
        match &entry.kind {
            Kind::Directory => {
                if !fs::symlink_metadata(&path).is_ok_and(|found| found.is_dir()) {
                    fs::create_dir(&path)?;
                }
                self.open.push((path, access));
                return Ok(());
            }
            Kind::File(content) => {
                let file = replace(&path, || File::options().write(true).create_new(true).mode(0o600).open(&path))?;
                if is_chosen {
                    archive.copy(content, &file)?;
                }
                access.apply(&file)?;
            }
            Kind::Symlink(target) => {
                replace(&path, || symlink(target, &path))?;
                lchown(&path, access.uid, access.gid)?;
            }
            Kind::HardLink(target) => {
                let target = self.root.join(target);
                self.resolve(&target)?;
                return fs::hard_link(target, path);
            }
            Kind::Node(..) => return Ok(()),
        }
        let times = Timestamps { last_access: entry.modified, last_modification: entry.modified };
        Ok(utimensat(CWD, &path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// Returns the real path of a directory of the archive. Creates it and its parents if they are missing.
    fn directory(&self, name: &Path) -> io::Result<PathBuf> {
        let mut path = self.root.clone();
        for part in name.components().filter(|part| matches!(part, Component::Normal(_))) {
            path.push(part);
            match fs::symlink_metadata(&path) {
                Ok(found) if found.is_symlink() => path = self.resolve(&path)?,
                Ok(_) => {}
                Err(_) => fs::create_dir(&path)?,
            }
        }
        Ok(path)
    }

    /// Follows all symbolic links of a path, and fails if the result is outside of the root.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let real = path.canonicalize()?;
        if real.starts_with(&self.root) { Ok(real) } else { Err(invalid("a link leads out of the destination")) }
    }

    fn close_directories(&mut self, is_done: impl Fn(&Path) -> bool) -> io::Result<()> {
        while let Some((path, access)) = self.open.pop_if(|(path, _)| is_done(path)) {
            access.apply(&File::open(path)?)?;
        }
        Ok(())
    }

    fn access(&self, entry: &Entry) -> Access {
        let (uid, gid, mode) = match self.owners {
            Owners::OfArchive => (Some(entry.owner.0), Some(entry.owner.1), entry.mode),
            Owners::ThisUser => (None, None, entry.mode & 0o777),
        };
        Access { uid, gid, mode: Permissions::from_mode(mode) }
    }
}

impl Access {
    /// Sets the owner before the mode, because changing the owner clears the setuid bit.
    fn apply(self, file: &File) -> io::Result<()> {
        if self.uid.is_some() {
            fchown(file, self.uid, self.gid)?;
        }
        file.set_permissions(self.mode)
    }
}

/// Creates a file, and replaces any existing one except a directory. Never writes into the old file, which may be a link.
fn replace<T>(path: &Path, create: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match create() {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => fs::remove_file(path).and_then(|()| create()),
        created => created,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Content, Writer};
    use std::os::unix::fs::MetadataExt as _;

    /// Each entry has the mode 4555 and the owner 42.
    fn archive(entries: impl IntoIterator<Item = (&'static str, Kind)>) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes);
        for (path, kind) in entries {
            let (modified, extended) = (rustix::fs::Timespec { tv_sec: 7, tv_nsec: 0 }, Default::default());
            writer
                .append(&Entry { path: path.into(), kind, owner: (42, 42), mode: 0o4555, modified, extended })
                .unwrap();
        }
        writer.finish().unwrap();
        bytes
    }

    fn file() -> Kind {
        Kind::File(Content::default())
    }

    #[test]
    fn no_name_or_link_reaches_a_file_outside() {
        let (symlink, hard_link) = (|to: &str| Kind::Symlink(to.into()), |to: &str| Kind::HardLink(to.into()));
        for (entries, is_refused) in [
            (vec![("../victim", file()), ("a/../../new", file())], false),
            (vec![("link", symlink("../victim")), ("link", file())], false),
            (vec![("up", symlink("..")), ("up/victim", file())], true),
            (vec![("up", symlink("..")), ("up/new/file", file())], true),
            (vec![("up", symlink("..")), ("up", Kind::Directory)], true),
            (vec![("link", hard_link("../victim"))], true),
            (vec![("up", symlink("..")), ("link", hard_link("up/victim"))], true),
        ] {
            let outside = tempfile::tempdir().unwrap();
            let (root, victim) = (outside.path().join("root"), outside.path().join("victim"));
            fs::create_dir(&root).and_then(|()| fs::write(&victim, "kept")).unwrap();
            let case = format!("{entries:?}");
            let extracted = extract(&archive(entries)[..], &root, Owners::ThisUser, |_| Ok(()));
            assert_eq!(extracted.is_err(), is_refused, "{case}: {extracted:?}");
            let victim = victim.metadata().unwrap();
            assert_eq!((victim.len(), victim.nlink(), outside.path().read_dir().unwrap().count()), (4, 1, 2), "{case}");
        }
    }

    #[test]
    fn owners_and_setuid_bits_are_kept_only_on_request_and_devices_never() {
        let entries = archive([
            ("dir", Kind::Directory),
            ("dir/file", file()),
            ("alias", Kind::Symlink("dir".into())),
            ("/alias/link", Kind::HardLink("dir/file".into())),
            ("null", Kind::Node(rustix::fs::FileType::CharacterDevice, rustix::fs::makedev(1, 3))),
        ]);
        for (owners, uid, mode) in [(Owners::OfArchive, 42, 0o4555), (Owners::ThisUser, 0, 0o555)] {
            let root = tempfile::tempdir().unwrap();
            extract(&entries[..], root.path(), owners, |_| Ok(())).unwrap();
            let [dir, file] = ["dir", "dir/link"].map(|name| root.path().join(name).metadata().unwrap());
            assert_eq!([&dir, &file].map(|found| (found.uid(), found.mode() & 0o7777)), [(uid, mode); 2]);
            assert_eq!((file.nlink(), file.mtime(), root.path().join("null").exists()), (2, 7, false));
        }
    }
}
