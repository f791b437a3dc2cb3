//! Implied directories: a layer has `tmp/x`, but no entry for `tmp`. Such a directory keeps the owner, mode and extended
//! attributes that it has in the layers below, as with containerd.
//!
//! A layer is unpacked once for all images, and in any order, so it cannot know what is below it. It only marks these
//! directories, and a container's first start looks them up. Builders that run commands write an entry for every directory. Their
//! layers have no marks, and cost one system call each.

use rustix::{
    fs::{XattrFlags, lgetxattr, lsetxattr},
    io::Errno,
};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use crate::files::{
    attributes::{Attributes, Xattrs},
    ids::Ids,
    paths::resolve,
};

/// The attribute that marks implied directories. It is an overlayfs attribute: images cannot set it, nor containers see it.
const MARK: &str = "shoal.implied";
/// The values of the mark: the directory itself is implied, or one inside it is.
const ITSELF: u8 = b'y';
const INSIDE: u8 = b'i';

/// Marks the implied directories of a layer, and their parents.
pub(crate) fn mark(layer: &Path, implied: &BTreeSet<PathBuf>, ids: &Ids) -> io::Result<()> {
    let name = ids.overlay_attribute(MARK);
    for path in implied.iter().flat_map(|path| path.ancestors()).collect::<BTreeSet<_>>() {
        let value = if implied.contains(path) { ITSELF } else { INSIDE };
        match lsetxattr(layer.join(path), &name, &[value], XattrFlags::empty()) {
            // If the file system has no extended attributes, the directory stays unmarked and belongs to root.
            Ok(()) | Err(Errno::OPNOTSUPP) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

pub(crate) fn is_implied(directory: &Path, ids: &Ids) -> bool {
    let mut value = [0];
    lgetxattr(directory, ids.overlay_attribute(MARK), &mut value).is_ok() && value == [ITSELF]
}

/// Gives the implied directories in `root` their attributes. `layers` lists the layers that are mounted there, lowest first.
pub fn inherit(layers: &[PathBuf], root: &Path, ids: &Ids) -> io::Result<()> {
    let stack = Stack { layers, mark: ids.overlay_attribute(MARK) };
    let mut implied = BTreeSet::new();
    for layer in 1..layers.len() {
        stack.find(layer, &mut implied)?;
    }
    for path in implied.iter().filter(|path| is_directory(root, path)) {
        // overlayfs shows the attributes of the highest layer that has the directory.
        let Some(highest) = layers.iter().rposition(|layer| is_directory(layer, path)) else { continue };
        let (place, source) = (root.join(path), stack.source(highest, path));
        let read = |path: &Path| Attributes::read(path, &fs::symlink_metadata(path)?, Xattrs::OfImages);
        let shown = read(&place)?;
        let wanted = Attributes { modified: shown.modified, ..read(&source)? };
        if wanted != shown {
            wanted.apply(&place, Xattrs::OfImages)?;
        }
    }
    Ok(())
}

struct Stack<'a> {
    layers: &'a [PathBuf],
    mark: String,
}

impl Stack<'_> {
    fn mark(&self, layer: usize, path: &Path) -> Option<u8> {
        let mut value = [0];
        lgetxattr(self.layers[layer].join(path), &self.mark, &mut value).ok().map(|_| value[0])
    }

    /// Adds the implied directories of a layer whose names are also in a lower one.
    fn find(&self, layer: usize, implied: &mut BTreeSet<PathBuf>) -> io::Result<()> {
        let mut todo = vec![(PathBuf::new(), (0..layer).collect::<Vec<_>>())];
        while let Some((path, mut lower)) = todo.pop() {
            let Some(mark) = self.mark(layer, &path) else { continue };
            lower.retain(|lower| self.look_up(*lower, &path).is_some());
            if lower.is_empty() {
                continue;
            }
            for entry in fs::read_dir(self.layers[layer].join(&path))? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    todo.push((path.join(entry.file_name()), lower.clone()));
                }
            }
            if mark == ITSELF {
                implied.insert(path);
            }
        }
        Ok(())
    }

    /// Finds the directory, in this layer or a lower one, whose attributes this directory inherits.
    fn source(&self, mut layer: usize, path: &Path) -> PathBuf {
        let mut path = path.to_owned();
        while self.mark(layer, &path) == Some(ITSELF) {
            match (0..layer).rev().find_map(|lower| Some((lower, self.look_up(lower, &path)?))) {
                Some((lower, (found, true))) => (layer, path) = (lower, found),
                // The directory is new, or replaces a file.
                Some((_, (_, false))) | None => break,
            }
        }
        self.layers[layer].join(path)
    }

    /// Resolves the path in one layer. Also returns whether the result is a directory.
    fn look_up(&self, layer: usize, path: &Path) -> Option<(PathBuf, bool)> {
        let path = resolve(&self.layers[layer], path).ok()?;
        match fs::symlink_metadata(self.layers[layer].join(&path)) {
            Ok(found) => Some((path, found.is_dir())),
            // A file or whiteout on the way hides the layers below.
            Err(e) => (e.kind() == io::ErrorKind::NotADirectory).then_some((path, false)),
        }
    }
}

/// Whether `path` is a directory, with no symbolic link on the way to it.
fn is_directory(root: &Path, path: &Path) -> bool {
    resolve(root, path).is_ok_and(|found| found == path) && root.join(path).is_dir()
}
