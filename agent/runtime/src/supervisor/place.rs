//! The mounts and the working directory of a new process. It runs this inside the container's root, with all capabilities.

use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use rustix::{fs::OFlags, process::fchdir};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::dev::Links;
use crate::{
    container::{record::Record, rootfs},
    process::failure::{Failure, os},
    spec::{self, trees::Trees},
};

#[derive(Debug, Clone)]
pub(crate) struct Place {
    /// For a first process: the mounts to attach, and the paths whose protection they must not cover.
    mounts: Option<(Arc<Trees>, Vec<&'static str>)>,
    cwd: PathBuf,
}

impl Place {
    pub(super) fn of_first(record: &Record, trees: Trees) -> Self {
        Self { mounts: Some((Arc::new(trees), spec::protected(record))), cwd: record.cwd.clone() }
    }

    pub(super) fn of_exec(cwd: PathBuf) -> Self {
        Self { mounts: None, cwd }
    }

    pub(super) fn enter(&self) -> Result<(), Failure> {
        if let Some((trees, protected)) = &self.mounts {
            as_root(|| {
                let links = Links::take().map_err(os("set up /dev"))?;
                trees.attach_here(protected, &self.cwd)?;
                links.restore().map_err(os("set up /dev"))
            })?;
        }
        // A link in `/proc` could lead to a directory of the host (CVE-2024-21626), so none is followed.
        let enter = || io::Result::Ok(fchdir(rootfs::open_inside(Path::new("/"), &self.cwd, OFlags::PATH)?)?);
        // A file server may admit only the user, or only root.
        enter().or_else(|_| as_root(enter)).map_err(|e| Failure::WorkingDirectory(self.cwd.clone(), e))
    }
}

/// Works on files as root. libcontainer has changed the user already.
fn as_root<T>(work: impl FnOnce() -> T) -> T {
    let (uid, gid) = (setfsuid(Uid::from_raw(0)), setfsgid(Gid::from_raw(0)));
    let done = work();
    setfsuid(uid);
    setfsgid(gid);
    done
}
