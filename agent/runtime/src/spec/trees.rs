//! The mounts that a user or an image asks for.
//!
//! libcontainer gets none of them. So it sets up `/dev`, `/proc` and `/sys` on files that no other container can change, and never
//! writes into a mounted `/dev`. The first process attaches these mounts afterwards, when the host's files are out of its reach.

use rustix::fs::OFlags;
use shoal_common::service::Propagation;
use std::{
    io,
    path::{Path, PathBuf},
};

use super::{MASKED, private};
use crate::{
    Mount, MountSource,
    container::{
        mount::{self, Depth, Tree},
        record::{Dir, Record},
        rootfs,
    },
    process::failure::{Failure, os},
    socket,
};

/// The files in `/etc` that every container gets from its directory.
const OWN_FILES: [&str; 3] = ["hosts", "hostname", "resolv.conf"];

/// The container's own terminals, which stay on top of a mounted `/dev`.
const TERMINALS: [&str; 2] = ["/dev/pts", "/dev/console"];
const PTMX: &str = "/dev/ptmx";

#[derive(Debug)]
pub(crate) struct Trees {
    /// Outer ones come first, so that none hides another.
    wanted: Vec<Wanted>,
    is_read_only: bool,
}

#[derive(Debug)]
struct Wanted {
    tree: Tree,
    /// The source, as a message names it.
    what: String,
    target: PathBuf,
    kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Files,
    /// A tmpfs. It becomes read-only after the mount points in it are there.
    Memory {
        is_read_only: bool,
    },
    /// One of [`OWN_FILES`] above a mount of the user, which may have no place for it.
    Optional,
}

impl Trees {
    /// Those that hold files while the container does not run. The volumes must be attached.
    pub(crate) fn at_rest(record: &Record, dir: &Dir) -> Result<Self, Failure> {
        let has_files = |mount: &&Mount| matches!(mount.source, MountSource::Bind(_) | MountSource::Volume(_));
        Self::open(record, dir, record.options.mounts.iter().filter(has_files), [])
    }

    /// Those of a container that starts. The volumes must be attached, and the files for `/etc` written.
    pub(crate) fn at_start(record: &Record, dir: &Dir) -> Result<Self, Failure> {
        let mounts = &record.options.mounts;
        let own_files = OWN_FILES.into_iter().filter_map(|name| {
            let target = Path::new("/etc").join(name);
            let above = mounts.iter().filter(|mount| target.starts_with(&mount.target));
            // Who mounts a directory of the host at `/etc` means its files.
            let is_hidden = |mount: &Mount| mount.target == target || matches!(mount.source, MountSource::Bind(_));
            let kind = if above.clone().next().is_some() { Kind::Optional } else { Kind::Files };
            (!above.clone().any(is_hidden)).then(|| bind(&dir.at(name), &target, kind))
        });
        let mut trees = Self::open(record, dir, mounts.iter(), own_files)?;
        // A mask has no place for a mount point, and under Docker it hides the mount.
        let is_masked =
            |target: &Path| target.ancestors().skip(1).any(|it| MASKED.iter().any(|mask| it == Path::new(mask)));
        trees.wanted.retain(|it| record.options.privileged || !is_masked(&it.target));
        Ok(trees)
    }

    fn open<'a>(
        record: &Record,
        dir: &Dir,
        mounts: impl Iterator<Item = &'a Mount>,
        others: impl IntoIterator<Item = Result<Wanted, Failure>>,
    ) -> Result<Self, Failure> {
        let of_image = record.own_volumes().map(|(name, target)| {
            let tree = volume(record, &dir.volumes().join(name), "");
            wanted(tree, "a volume".to_owned(), target, Kind::Files)
        });
        let all = others.into_iter().chain(of_image).chain(mounts.map(|mount| of_user(record, dir, mount)));
        let mut wanted: Vec<Wanted> = all.collect::<Result<_, _>>()?;
        wanted.sort_by_key(|it| it.target.components().count());
        Ok(Self { wanted, is_read_only: record.options.read_only })
    }

    pub(crate) fn targets(&self) -> impl Iterator<Item = &PathBuf> {
        self.wanted.iter().map(|it| &it.target)
    }

    pub(crate) fn has(&self, target: &Path) -> bool {
        self.targets().any(|it| it == target)
    }

    /// The text of a small file, if a mount will supply it.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Option<String>> {
        let top = self.wanted.iter().rev().find_map(|it| Some((it.tree.file(), path.strip_prefix(&it.target).ok()?)));
        let read = |(tree, below): (_, &Path)| match below.to_str() {
            Some("") | None => rootfs::read_plain(tree),
            Some(below) => rootfs::read_small(&rootfs::path_of(tree), below),
        };
        top.map(read).transpose()
    }

    /// Attaches all mounts inside `root`, creates the working directory, and then makes read-only what shall be.
    pub(crate) fn attach(&self, root: &Path, cwd: Option<&Path>) -> Result<(), Failure> {
        for it in &self.wanted {
            match it.tree.attach(root, &it.target) {
                Err(error) if it.kind != Kind::Optional => return Err(it.failed(error)),
                Ok(()) | Err(_) => {}
            }
        }
        if let Some(cwd) = cwd {
            mount::create_directory(root, cwd).map_err(|e| Failure::WorkingDirectory(cwd.to_owned(), e))?;
        }
        for it in self.wanted.iter().filter(|it| it.kind == Kind::Memory { is_read_only: true }) {
            it.tree.make_read_only(Depth::Top).map_err(|e| it.failed(e))?;
        }
        let read_only = || Tree::at(root)?.make_read_only(Depth::Top);
        self.is_read_only.then(read_only).unwrap_or(Ok(())).map_err(os("make the root file system read-only"))
    }

    /// Like [`Self::attach`], in the container's first process. The mounts at the `protected` paths stay on top.
    pub(crate) fn attach_here(&self, protected: &[&str], cwd: &Path) -> Result<(), Failure> {
        let root = Path::new("/");
        let is_covered = |path: &&&str| self.targets().any(|target| Path::new(path).starts_with(target));
        let is_only_in_dev = |path: &&&str| self.has(Path::new("/dev")) && !self.has(Path::new(path));
        let failed = |path: &str, error| Failure::Mount { what: path.to_owned(), target: path.into(), error };
        let copy = |path: &str| if_present(Tree::bind(Path::new(path), Depth::All)).map_err(|e| failed(path, e));
        let put_on_top = |path: &str, copy: Option<Tree>| {
            let point = if_present(rootfs::open_inside(root, Path::new(path), OFlags::PATH));
            let attached = point.and_then(|point| copy.zip(point).map_or(Ok(()), |(copy, at)| copy.attach_to(&at)));
            attached.map_err(|e| failed(path, e))
        };
        let kept = protected.iter().filter(is_covered).chain(TERMINALS.iter().filter(is_only_in_dev));
        let copies: Vec<_> = kept.map(|path| Ok((path, copy(path)?))).collect::<Result<_, Failure>>()?;
        self.attach(root, Some(cwd))?;
        copies.into_iter().try_for_each(|(path, copy)| put_on_top(path, copy))?;
        if is_only_in_dev(&&PTMX) {
            // libcontainer opens the terminal of an exec process only through the `ptmx` of a devpts.
            put_on_top(PTMX, copy("/dev/pts/ptmx")?)?;
        }
        Ok(())
    }
}

impl Wanted {
    fn failed(&self, error: io::Error) -> Failure {
        Failure::Mount { what: self.what.clone(), target: self.target.clone(), error }
    }
}

fn if_present<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    found.map(Some).or_else(|e| if e.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(e) })
}

fn wanted(tree: io::Result<Tree>, what: String, target: &Path, kind: Kind) -> Result<Wanted, Failure> {
    let target = target.to_owned();
    match tree {
        Ok(tree) => Ok(Wanted { tree, what, target, kind }),
        Err(error) => Err(Failure::Mount { what, target, error }),
    }
}

fn bind(source: &Path, target: &Path, kind: Kind) -> Result<Wanted, Failure> {
    wanted(Tree::bind(source, Depth::Top), source.display().to_string(), target, kind)
}

fn of_user(record: &Record, dir: &Dir, mount: &Mount) -> Result<Wanted, Failure> {
    let subpath = &mount.volume.subpath;
    let (tree, what) = match &mount.source {
        MountSource::Tmpfs {} => {
            let kind = Kind::Memory { is_read_only: mount.read_only };
            return wanted(Tree::tmpfs(&mount.tmpfs), "a tmpfs".to_owned(), &mount.target, kind);
        }
        // This one may have devices, because the user may mount one.
        MountSource::Bind(path) => {
            let own = private::own_tree(record, dir, path).filter(|it| it.exists());
            let tree = Tree::bind(
                own.as_ref().unwrap_or(path),
                if mount.bind.not_recursive { Depth::Top } else { Depth::All },
            );
            let is_private = mount.bind.propagation == Propagation::Private;
            (tree.and_then(|tree| changed(tree, is_private, Tree::make_private)), path.display().to_string())
        }
        MountSource::Volume(name) => {
            let part = if subpath.is_empty() { String::new() } else { format!("{subpath} of ") };
            (volume(record, &record.volumes_dir.join(name), subpath), format!("{part}volume {name}"))
        }
        MountSource::Socket(_) => (Tree::bind(&socket::paths(record)[0], Depth::Top), "its socket".to_owned()),
    };
    let tree = tree.and_then(|tree| changed(tree, mount.read_only, |tree| tree.make_read_only(Depth::All)));
    wanted(tree, what, &mount.target, Kind::Files)
}

/// A container can write to the volume. So no link in `subpath` may lead out of it, and a device node in it must not open.
fn volume(record: &Record, path: &Path, subpath: &str) -> io::Result<Tree> {
    let tree = match subpath {
        "" => Tree::bind(path, Depth::All)?,
        _ => Tree::bind_open(&rootfs::open_inside(path, Path::new(subpath), OFlags::PATH)?)?,
    };
    changed(tree, !record.options.privileged, |tree| tree.forbid_devices(Depth::Top))
}

fn changed(tree: Tree, is_wanted: bool, change: impl FnOnce(&Tree) -> io::Result<()>) -> io::Result<Tree> {
    if is_wanted { change(&tree).map(|()| tree) } else { Ok(tree) }
}
