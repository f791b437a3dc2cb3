//! Whether a program has changed a volume since it was filled from the image.
//!
//! The kernel sets an inode's ctime at each change, and no program can set it. So nothing has to be recorded at the start,
//! and containers of earlier releases are judged in the same way.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// File systems stamp with a coarse clock, and some only with whole seconds.
const STAMP_LAG: Duration = Duration::from_secs(2);

/// When the volume was filled.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Filled {
    /// When the container was created.
    pub(crate) from: SystemTime,
    /// The time stamp of a file that was written after the filling, and before the program began.
    pub(crate) until: SystemTime,
}

impl Filled {
    /// A ctime before the filling is that of a change after the clock was set back. In the last tick of the filling, only the
    /// mtime tells a copy from a new file, because a copy has that of the image.
    fn covers(self, inode: &Metadata) -> bool {
        let ctime = UNIX_EPOCH + Duration::new(inode.ctime().max(0).cast_unsigned(), inode.ctime_nsec() as u32);
        let is_copy = || inode.modified().is_ok_and(|mtime| mtime < self.until);
        ctime + STAMP_LAG >= self.from && (ctime < self.until || (ctime == self.until && is_copy()))
    }
}

/// Whether the volume has anything that a new copy from the image would lack. `created` are the paths in it that the
/// runtime has created itself, such as mount points. In doubt, it has.
pub(crate) fn is_written(volume: &Path, filled: Filled, created: &[PathBuf]) -> bool {
    find_change(volume, filled, created).unwrap_or(true)
}

/// The program may replace a directory by a link meanwhile. Only time stamps are read there, and the walk ends at the first
/// one that does not fit.
fn find_change(volume: &Path, filled: Filled, created: &[PathBuf]) -> io::Result<bool> {
    let is_ours = |path: &Path| created.iter().any(|it| volume.join(it).starts_with(path));
    let (mut pending, mut is_empty) = (vec![volume.to_owned()], true);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let (path, inode) = (entry.path(), entry.metadata()?);
            if inode.file_type().is_socket() {
                continue;
            }
            if !filled.covers(&inode) && !is_ours(&path) {
                return Ok(true);
            }
            is_empty = false;
            pending.extend(inode.is_dir().then_some(path));
        }
    }
    // Entrypoints give an empty volume to their user, which is no data.
    Ok(!is_empty && !is_ours(volume) && !filled.covers(&fs::metadata(volume)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn sh(script: &str, dir: &Path) {
        assert!(Command::new("sh").args(["-ec", script]).current_dir(dir).status().unwrap().success(), "{script}");
    }

    /// Fills a volume with `image`, and runs `program` in it once the clock of the file system has moved on.
    fn is_written_by(image: &str, program: &str, created: &[PathBuf]) -> bool {
        let (host, from) = (tempfile::tempdir().unwrap(), SystemTime::now());
        let volume = host.path().join("volume");
        fs::create_dir(&volume).unwrap();
        sh(&format!("{image}; find . -exec touch -hd @1000000000 {{}} +"), &volume);
        let stamp = || fs::write(host.path().join("stamp"), "x").and_then(|()| host.path().join("stamp").metadata());
        let until = stamp().unwrap().modified().unwrap();
        while stamp().unwrap().modified().unwrap() == until {}
        sh(program, &volume);
        is_written(&volume, Filled { from, until }, created)
    }

    #[test]
    fn every_change_to_the_files_of_the_image_counts() {
        let image = "mkdir lib; echo 1 >lib/a; echo 2 >b; ln -s b link";
        assert!(!is_written_by(image, "cat lib/a link >/dev/null; ls -R >/dev/null", &[]));
        for program in
            ["touch new", "echo 3 >lib/a; touch -d @1000000000 lib/a", "rm b", "rm lib/a", "mv b c", "chmod 0 b"]
        {
            assert!(is_written_by(image, program, &[]), "{program}");
        }
    }

    #[test]
    fn an_empty_volume_and_the_mount_points_in_one_are_no_data() {
        assert!(!is_written_by("true", "chmod 700 .; touch lock; rm lock", &[]));
        let points = ["lib/data".into()];
        assert!(!is_written_by("echo 2 >b", "mkdir -p lib/data", &points));
        assert!(is_written_by("echo 2 >b", "mkdir -p lib/data; touch lib/rows", &points));
    }

    #[test]
    fn a_change_after_the_clock_was_set_back_counts() {
        let (volume, later) = (tempfile::tempdir().unwrap(), SystemTime::now() + Duration::from_secs(3600));
        sh("touch rows", volume.path());
        assert!(is_written(volume.path(), Filled { from: later, until: later }, &[]));
    }
}
