//! All that a program can find out about the files below a directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::{ffi::OsStringExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
};

/// What a runtime adds to an image when it starts a container.
const OF_THE_RUNTIME: [&str; 9] =
    ["proc", "sys", "dev", "data", ".dockerenv", "etc/hosts", "etc/hostname", "etc/resolv.conf", "etc/mtab"];

#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) files: BTreeMap<PathBuf, File>,
    /// Names that a directory lists, and that do not exist.
    pub(crate) ghosts: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct File {
    /// The mode, including the file type, in octal.
    mode: String,
    owner: (u32, u32),
    device: u64,
    modified: (i64, i64),
    /// The content of a file, or the target of a symbolic link.
    content: String,
    /// The first name of the same file, which shows hard links.
    same_as: PathBuf,
    pub(crate) extended: BTreeMap<String, Vec<u8>>,
}

impl Listing {
    pub(crate) fn of(root: &Path) -> Self {
        let mut listing = Self::default();
        listing.add(root, Path::new(""), &mut BTreeMap::new());
        listing
    }

    fn add(&mut self, root: &Path, directory: &Path, inodes: &mut BTreeMap<u64, PathBuf>) {
        let names: BTreeSet<_> = fs::read_dir(root.join(directory)).unwrap().map(|e| e.unwrap().file_name()).collect();
        for path in names.iter().map(|name| directory.join(name)) {
            let place = root.join(&path);
            if OF_THE_RUNTIME.iter().any(|own| path == Path::new(own)) {
                continue;
            }
            let Ok(found) = fs::symlink_metadata(&place) else {
                self.ghosts += 1;
                continue;
            };
            let content = match (found.is_file(), found.is_symlink()) {
                (true, _) => fs::read(&place).unwrap(),
                (_, true) => fs::read_link(&place).unwrap().into_os_string().into_vec(),
                (_, _) => Vec::new(),
            };
            let file = File {
                mode: format!("{:o}", found.mode()),
                owner: (found.uid(), found.gid()),
                device: found.rdev(),
                modified: (found.mtime(), found.mtime_nsec()),
                content: String::from_utf8_lossy(&content).into_owned(),
                same_as: inodes.entry(found.ino()).or_insert_with(|| path.clone()).clone(),
                extended: extended(&place),
            };
            self.files.insert(path.clone(), file);
            if found.is_dir() {
                self.add(root, &path, inodes);
            }
        }
    }

    pub(crate) fn without_times_of_directories(mut self) -> Self {
        self.files.values_mut().filter(|file| file.mode.starts_with('4')).for_each(|file| file.modified = (0, 0));
        self
    }
}

fn extended(place: &Path) -> BTreeMap<String, Vec<u8>> {
    let (mut names, mut value) = ([0; 1024], [0; 1024]);
    let length = rustix::fs::llistxattr(place, &mut names).unwrap();
    let names = str::from_utf8(&names[..length]).unwrap().split_terminator('\0');
    let read = |name: &str| {
        let length = rustix::fs::lgetxattr(place, name, &mut value).unwrap();
        (name.to_owned(), value[..length].to_vec())
    };
    names.filter(|name| *name != "security.selinux").map(read).collect()
}

pub(crate) fn assert_same(ours: &Listing, theirs: &Listing, what: &str) {
    assert!(theirs.files.contains_key(Path::new("bin/busybox")), "nothing to compare with: {what}");
    for path in ours.files.keys().chain(theirs.files.keys()) {
        assert_eq!(ours.files.get(path), theirs.files.get(path), "{path:?} in Shoal and in {what}");
    }
}
