//! Volumes whose directory a user has made a mount point, or a link to another disk. Without that disk, the directory
//! below it has the volume's name and its record. So `.disks/NAME` says that the volume was seen on a disk of its own.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use super::{Filled, about, is_written};
use crate::Error;

const DISKS: &str = ".disks";

fn mark(dir: &Path, name: &str) -> PathBuf {
    dir.join(DISKS).join(name)
}

fn has_own_disk(dir: &Path, name: &str) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|it| it.dev()).ok();
    device(&dir.join(name)).is_some_and(|own| Some(own) != device(dir))
}

/// Whether a user has put files in the place of the disk. Older ones are the copy that the disk was mounted over.
fn has_new_files(dir: &Path, name: &str) -> bool {
    let Ok(until) = fs::metadata(mark(dir, name)).and_then(|it| it.modified()) else { return false };
    dir.join(name).is_dir() && is_written(&dir.join(name), Filled { from: UNIX_EPOCH, until }, &[])
}

/// Whether the volume had a disk of its own, and has nothing new in its place.
pub(crate) fn lacks_disk(dir: &Path, name: &str) -> bool {
    mark(dir, name).exists() && !has_own_disk(dir, name) && !has_new_files(dir, name)
}

/// Records where the volume is now. A user may also have moved its files back from the other disk.
pub(super) fn note(dir: &Path, name: &str) -> Result<(), Error> {
    match (has_own_disk(dir, name), mark(dir, name).exists()) {
        (true, false) if about(dir, name)?.backing.is_none() => {
            shoal_rt::durable::create_dir(&dir.join(DISKS)).map_err(Error::Durable)?;
            shoal_rt::durable::replace(&mark(dir, name), b"").map_err(Error::Durable)
        }
        (false, true) if has_new_files(dir, name) => forget(dir, name),
        _ => Ok(()),
    }
}

pub(super) fn forget(dir: &Path, name: &str) -> Result<(), Error> {
    match fs::remove_file(mark(dir, name)) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::file("remove", mark(dir, name))(e)),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{instance_of, make, open},
        *,
    };
    use std::os::unix::fs::symlink;

    #[test]
    fn the_empty_directory_in_the_place_of_a_disk_is_not_the_volume() {
        let (host, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap());
        let (dir, path) = (host.path(), host.path().join("v"));
        open(dir).unwrap();
        let instance = make(dir, "v", &Default::default()).unwrap().unwrap().copy;
        fs::remove_dir(&path).and_then(|()| symlink(disk.path(), &path)).unwrap();
        make(dir, "v", &Default::default()).unwrap();
        assert_eq!(instance_of(dir, "v").unwrap(), instance);
        fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).unwrap();
        open(dir).unwrap();
        assert_eq!(instance_of(dir, "v").unwrap(), None);
        fs::write(path.join("rows"), "moved back").unwrap();
        assert_eq!(instance_of(dir, "v").unwrap(), instance);
    }

    #[test]
    fn the_files_that_a_disk_was_mounted_over_are_not_the_volume() {
        let host = tempfile::tempdir().unwrap();
        let (dir, rows) = (host.path(), host.path().join("v/rows"));
        open(dir).unwrap();
        let instance = make(dir, "v", &Default::default()).unwrap().unwrap().copy;
        let write = |path: &Path| fs::write(path, "x").and_then(|()| path.metadata()?.modified()).unwrap();
        let copied = write(&rows);
        fs::create_dir(dir.join(DISKS)).unwrap();
        while write(&mark(dir, "v")) == copied {}
        open(dir).unwrap();
        assert_eq!(instance_of(dir, "v").unwrap(), None);
        write(&rows);
        assert_eq!(instance_of(dir, "v").unwrap(), instance);
    }
}
