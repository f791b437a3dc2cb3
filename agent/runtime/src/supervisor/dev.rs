//! Makes the `/dev` that libcontainer has filled equal to runc's.

use rustix::{fs::symlinkat, io::Errno};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

/// The links into `/proc`, while they are gone from the container's own `/dev`. runc creates them after the user's mounts, so a
/// file can be mounted on a log that the image has linked to `/dev/stdout`.
pub(super) struct Links {
    dev: File,
    links: Vec<(&'static str, PathBuf)>,
}

impl Links {
    /// Nothing of the user may be mounted yet.
    pub(super) fn take() -> io::Result<Self> {
        let (dev, mut links) = (Path::new("/dev"), Vec::new());
        let names = ["fd", "stdin", "stdout", "stderr"].map(|name| (name, name));
        for (made, wanted) in names.into_iter().chain([("kcore", "core")]) {
            // A kernel may have no `/proc/kcore`.
            let Ok(target) = fs::read_link(dev.join(made)) else { continue };
            fs::remove_file(dev.join(made))?;
            links.push((wanted, target));
        }
        Ok(Self { dev: File::open(dev)?, links })
    }

    /// Creates the links in the same directory, even if a mount covers it by now.
    pub(super) fn restore(self) -> io::Result<()> {
        self.links.iter().try_for_each(|(name, target)| match symlinkat(target, &self.dev, *name) {
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            Err(error) => Err(error.into()),
        })
    }
}
