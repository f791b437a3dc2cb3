//! The files of a sent mount that only the container's user may read.
//!
//! All containers share the files of an upload, which belong to root. So a container of another user gets its own tree, with copies of
//! the private files and hard links to the others.

use std::{
    fs, io,
    os::unix::fs::{chown, symlink},
    path::{Path, PathBuf},
};

use crate::{
    container::record::{Dir, Record},
    volumes::sent::is_private,
};

/// In the container's directory.
const TREES: &str = "sent";

/// Where the container would have its own tree for the source of a bind mount. `None` if that is no upload.
pub(super) fn own_tree(record: &Record, dir: &Dir, source: &Path) -> Option<PathBuf> {
    Some(dir.at(TREES).join(source.strip_prefix(&record.layers_dir).ok()?))
}

/// Creates the tree `own` for `user`, a uid and a gid, if it needs one.
pub(super) fn provide(source: &Path, own: &Path, user: (u32, u32)) -> io::Result<()> {
    // An earlier start may have left half of it.
    if let Some(Err(error)) = own.parent().map(fs::remove_dir_all)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    if user.0 == 0 || !has_private(source)? {
        return Ok(());
    }
    own.parent().map_or(Ok(()), fs::create_dir_all)?;
    clone(source, own, user)
}

fn has_private(path: &Path) -> io::Result<bool> {
    let about = fs::symlink_metadata(path)?;
    match about.is_dir() {
        true => fs::read_dir(path)?.try_fold(false, |has, entry| Ok(has || has_private(&entry?.path())?)),
        false => Ok(is_private(&about)),
    }
}

fn clone(from: &Path, to: &Path, user: (u32, u32)) -> io::Result<()> {
    let about = fs::symlink_metadata(from)?;
    if about.is_dir() {
        fs::create_dir(to)?;
        fs::read_dir(from)?
            .try_for_each(|entry| entry.and_then(|it| clone(&it.path(), &to.join(it.file_name()), user)))?;
        fs::set_permissions(to, about.permissions())
    } else if about.is_symlink() {
        symlink(fs::read_link(from)?, to)
    } else if is_private(&about) {
        fs::copy(from, to).and_then(|_| chown(to, Some(user.0), Some(user.1)))
    } else if about.is_file() {
        // The images may be on another file system.
        fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop))
    } else {
        Ok(())
    }
}
