//! How full the disk of the images is. Containers, volumes and the managers' log are usually on it too.

use std::{io, path::Path};

/// Disk space that stays free for other data: the managers' log, and the records of containers. On a small disk, the
/// reserve is its size divided by [`RESERVE_PART`].
const RESERVE_BYTES: u64 = 512 << 20;
const RESERVE_PART: u64 = 20;
/// The same for inodes. A file system without a fixed number of them, such as Btrfs, reports 0 and has no reserve.
const RESERVE_INODES: u64 = 10_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// The sum of used and free space, as `df` counts them. It excludes the blocks that the file system reserves.
    pub total_bytes: u64,
    pub free_bytes: u64,
    pub total_inodes: u64,
    pub free_inodes: u64,
}

impl Space {
    /// Measures the file system that has this path. It costs one system call.
    pub fn of(path: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        let usable = disk.f_blocks.saturating_sub(disk.f_bfree).saturating_add(disk.f_bavail);
        Ok(Self {
            total_bytes: bytes(usable),
            free_bytes: bytes(disk.f_bavail),
            total_inodes: disk.f_files,
            free_inodes: disk.f_favail,
        })
    }

    /// The space that images must leave free.
    pub fn reserve_bytes(self) -> u64 {
        RESERVE_BYTES.min(self.total_bytes / RESERVE_PART)
    }

    /// The free space above the reserve.
    pub fn spare_bytes(self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes())
    }

    /// The inodes that images must leave free.
    pub fn reserve_inodes(self) -> u64 {
        RESERVE_INODES.min(self.total_inodes / RESERVE_PART)
    }

    /// Fails with a sentence if `what`, which takes this many bytes, would use up the reserve.
    pub fn need(self, bytes: u64, what: &str) -> Result<(), String> {
        if self.lacks_inodes() {
            return Err(format!("the disk has no inodes left for {what}"));
        }
        let spare_bytes = self.spare_bytes();
        if bytes > spare_bytes || self.is_exhausted() {
            let (needed, spare) = (bytes.div_ceil(1 << 20), spare_bytes >> 20);
            return Err(format!("{what} needs {needed} MiB more, and the disk has {spare} MiB above its reserve"));
        }
        Ok(())
    }

    /// Whether fewer inodes than the reserve are free. That has the same effects as [`Self::is_exhausted`].
    pub fn lacks_inodes(self) -> bool {
        self.free_inodes < self.reserve_inodes()
    }

    /// Whether less than the reserve is free. Then no layer is pulled, loaded or imported. A container whose image is
    /// here can still start, until the disk is completely full.
    pub fn is_exhausted(self) -> bool {
        self.free_bytes < self.reserve_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_disk_has_a_small_reserve() {
        for (total_mib, free_mib, is_exhausted) in
            [(100, 5, false), (100, 4, true), (100_000, 512, false), (100_000, 511, true), (0, 0, false)]
        {
            let space = Space { total_bytes: total_mib << 20, free_bytes: free_mib << 20, ..Space::default() };
            assert_eq!(space.is_exhausted(), is_exhausted, "{space:?}");
        }
    }
}
