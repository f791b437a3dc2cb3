//! Mounts that are made in one place and attached in another: a supervisor opens their sources among the host's files, and the
//! container's first process attaches them once it can see only the container's.

use libcontainer::syscall::{
    linux::{AT_EMPTY_PATH, AT_RECURSIVE, MountAttr},
    syscall::create_syscall,
};
use rustix::{
    fs::{CWD, FileType, Mode, OFlags, ResolveFlags, fstat, mkdirat, open, openat, openat2},
    io::Errno,
    mount::{
        FsMountFlags, FsOpenFlags, MountAttrFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags,
        fsconfig_create, fsconfig_set_string, fsmount, fsopen, move_mount, open_tree,
    },
};
use shoal_common::service::TmpfsOptions;
use shoal_image::paths::resolve;
use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    path::Path,
};

/// A mount, perhaps with others below it.
#[derive(Debug)]
pub(crate) struct Tree(OwnedFd);

/// Whether an operation includes the mounts below a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    Top,
    All,
}

impl Tree {
    /// The mount that is attached at a path.
    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        Ok(Self(open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?))
    }

    /// A bind mount of a path.
    pub(crate) fn bind(path: &Path, depth: Depth) -> io::Result<Self> {
        Self::clone_at(CWD, path, depth)
    }

    /// A bind mount of an open file or directory.
    pub(crate) fn bind_open(file: &OwnedFd) -> io::Result<Self> {
        Self::clone_at(file, Path::new(""), Depth::All)
    }

    fn clone_at(at: impl AsFd, path: &Path, depth: Depth) -> io::Result<Self> {
        let mut flags =
            OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
        flags.set(OpenTreeFlags::AT_RECURSIVE, depth == Depth::All);
        Ok(Self(open_tree(at, path, flags)?))
    }

    pub(crate) fn tmpfs(tmpfs: &TmpfsOptions) -> io::Result<Self> {
        let options = [
            ("source", Some("tmpfs".to_owned())),
            ("mode", Some(format!("{:o}", tmpfs.mode.unwrap_or(0o1777)))),
            ("size", tmpfs.size_bytes.map(|bytes| bytes.to_string())),
            ("uid", tmpfs.uid.map(|uid| uid.to_string())),
            ("gid", tmpfs.gid.map(|gid| gid.to_string())),
        ];
        let context = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
        for (key, value) in options {
            value.map_or(Ok(()), |value| fsconfig_set_string(&context, key, value))?;
        }
        fsconfig_create(&context)?;
        let mut flags = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV;
        flags.set(MountAttrFlags::MOUNT_ATTR_NOEXEC, !tmpfs.exec);
        Ok(Self(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, flags)?))
    }

    pub(crate) fn make_read_only(&self, depth: Depth) -> io::Result<()> {
        self.change(MountAttrFlags::MOUNT_ATTR_RDONLY, MountPropagationFlags::empty(), depth)
    }

    pub(crate) fn forbid_devices(&self, depth: Depth) -> io::Result<()> {
        self.change(MountAttrFlags::MOUNT_ATTR_NODEV, MountPropagationFlags::empty(), depth)
    }

    /// Hides what the host mounts later.
    pub(crate) fn make_private(&self) -> io::Result<()> {
        self.change(MountAttrFlags::empty(), MountPropagationFlags::PRIVATE, Depth::All)
    }

    fn change(&self, set: MountAttrFlags, propagation: MountPropagationFlags, depth: Depth) -> io::Result<()> {
        let (attr_set, propagation) = (set.bits().into(), propagation.bits().into());
        let attributes = MountAttr { attr_set, attr_clr: 0, propagation, userns_fd: 0 };
        let flags = if depth == Depth::All { AT_EMPTY_PATH | AT_RECURSIVE } else { AT_EMPTY_PATH };
        create_syscall()
            .mount_setattr(self.0.as_fd(), Path::new(""), flags, &attributes, size_of::<MountAttr>())
            .map_err(io::Error::other)
    }

    /// Attaches the mount at a path inside `root`, and creates the mount point if there is none.
    pub(crate) fn attach(&self, root: &Path, target: &Path) -> io::Result<()> {
        let (target, is_directory) = (resolve(root, target)?, is_directory(&self.0)?);
        if target.as_os_str().is_empty() {
            return Err(io::Error::other("it is a link to /"));
        }
        let point = create(root, &target, is_directory)
            .map_err(|e| io::Error::new(e.kind(), format!("cannot create the mount point: {e}")))?;
        match (is_directory, self::is_directory(&point)?) {
            (true, false) => Err(io::Error::other("a directory cannot be mounted on a file")),
            (false, true) => Err(io::Error::other("a file cannot be mounted on a directory")),
            (true, true) | (false, false) => self.attach_to(&point),
        }
    }

    pub(crate) fn attach_to(&self, point: &OwnedFd) -> io::Result<()> {
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        Ok(move_mount(&self.0, "", point, "", flags)?)
    }

    pub(crate) fn file(&self) -> &OwnedFd {
        &self.0
    }
}

fn is_directory(file: &OwnedFd) -> io::Result<bool> {
    Ok(FileType::from_raw_mode(fstat(file)?.st_mode).is_dir())
}

/// Creates a directory inside `root` unless something is there, even where a link leads nowhere.
pub(crate) fn create_directory(root: &Path, path: &Path) -> io::Result<()> {
    create(root, &resolve(root, path)?, true).map(drop)
}

/// Opens a resolved path, and creates what is missing of it. Another container may change a shared volume meanwhile, so each step
/// begins at the descriptor of the last, and follows no link.
fn create(root: &Path, resolved: &Path, is_directory: bool) -> io::Result<OwnedFd> {
    let (mut at, mut names) = (open(root, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?, resolved.iter().peekable());
    while let Some(name) = names.next() {
        let open = || openat2(&at, name, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_SYMLINKS);
        at = match open() {
            Err(Errno::NOENT) => {
                let new_file = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
                let created = match is_directory || names.peek().is_some() {
                    true => mkdirat(&at, name, Mode::from_raw_mode(0o755)),
                    false => openat(&at, name, new_file, Mode::from_raw_mode(0o644)).map(drop),
                };
                created.or_else(|e| if e == Errno::EXIST { Ok(()) } else { Err(e) })?;
                open()?
            }
            opened => opened?,
        };
    }
    Ok(at)
}
