//! Measures the size of a directory.

use std::{
    collections::BTreeSet,
    fs::{self, Metadata},
    os::unix::fs::MetadataExt as _,
    path::Path,
};

/// The unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// Sums the lengths of all files below a directory.
pub fn content_bytes(dir: &Path) -> u64 {
    sum(dir, Metadata::len)
}

/// Sums the disk space of all files below a directory. Holes take none.
pub fn disk_bytes(dir: &Path) -> u64 {
    sum(dir, allocated)
}

pub fn allocated(file: &Metadata) -> u64 {
    file.blocks().saturating_mul(BLOCK_BYTES)
}

/// Counts a file with several names once, and follows no link. Files that cannot be read count as empty: a container
/// may delete them at any time.
fn sum(dir: &Path, size: fn(&Metadata) -> u64) -> u64 {
    let (mut dirs, mut linked, mut bytes) = (vec![dir.to_owned()], BTreeSet::new(), 0_u64);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(m) if m.is_dir() => dirs.push(entry.path()),
                Ok(m) if m.nlink() == 1 || linked.insert(m.ino()) => bytes = bytes.saturating_add(size(&m)),
                Ok(_) | Err(_) => {}
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_holes_take_no_space() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir(at("below")).unwrap();
        fs::write(at("below/file"), vec![1; 8192]).unwrap();
        fs::hard_link(at("below/file"), at("same")).unwrap();
        std::os::unix::fs::symlink("/", at("root")).unwrap();
        fs::File::create(at("hole")).unwrap().set_len(1 << 30).unwrap();
        assert_eq!(content_bytes(dir.path()), 8192 + 1 + (1 << 30));
        assert!(disk_bytes(dir.path()) < 1 << 20);
    }
}
