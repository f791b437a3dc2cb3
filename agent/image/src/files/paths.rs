//! Resolves and creates paths inside a container's root. No symbolic link can lead out of that root.

use rustix::io::Errno;
use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Component, Path, PathBuf},
};

/// The limit of symbolic links in one path, as in the kernel.
const LINKS_MAX: usize = 40;

/// Creates a directory and its parents inside `root`, unless they exist, and returns where it is. See [`resolve`].
pub fn make_directory(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut place = root.to_owned();
    for name in &resolve(root, path)? {
        place.push(name);
        match fs::symlink_metadata(&place) {
            Ok(there) if there.is_dir() => {}
            Ok(_) => return Err(Errno::NOTDIR.into()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => create_directory(&place)?,
            Err(e) => return Err(e),
        }
    }
    Ok(place)
}

/// Creates a directory with the mode 755, whatever the umask is. It keeps the set-group-ID bit of its parent.
pub fn create_directory(place: &Path) -> io::Result<()> {
    fs::create_dir(place)?;
    fs::set_permissions(place, Permissions::from_mode(0o755 | fs::metadata(place)?.mode() & 0o2000))
}

/// Removes a file of any type.
pub fn remove(place: &Path) -> io::Result<()> {
    if fs::symlink_metadata(place)?.is_dir() { fs::remove_dir_all(place) } else { fs::remove_file(place) }
}

/// Resolves a path as a process with this root would. The result is relative, has no symbolic links, and need not
/// exist. This is safe only if no other process changes the tree. Otherwise, use openat2(2) with `RESOLVE_IN_ROOT`.
pub fn resolve(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let (mut done, mut todo, mut links) = (PathBuf::new(), path.to_owned(), 0);
    loop {
        let mut components = todo.components();
        let Some(first) = components.next() else { return Ok(done) };
        let mut rest = components.as_path().to_owned();
        match first {
            Component::RootDir | Component::Prefix(_) => done.clear(),
            Component::CurDir => {}
            Component::ParentDir => drop(done.pop()),
            Component::Normal(name) => match fs::read_link(root.join(&done).join(name)) {
                Ok(_) if links == LINKS_MAX => return Err(Errno::LOOP.into()),
                Ok(target) => (rest, links) = (target.join(rest), links + 1),
                Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::INVAL | Errno::NOENT | Errno::NOTDIR)) => {
                    done.push(name);
                }
                Err(e) => return Err(e),
            },
        }
        todo = rest;
    }
}
