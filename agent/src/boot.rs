//! Tells a boot of this host from a restart of its daemon. The kernel's boot ID alone cannot, because the hosts of a lab
//! share one kernel.

use std::{fs, path::Path};

/// The file in the run directory, with the kernel's boot ID and our own.
const FILE: &str = "boot";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Boot {
    /// A random number that stays until the next boot. `None` if it cannot be stored.
    pub(crate) id: Option<u64>,
    /// Whether this daemon is the first one since the boot.
    pub(crate) is_new: bool,
}

impl Boot {
    pub(crate) fn open(run_dir: &Path, of_kernel: &str) -> Self {
        let path = run_dir.join(FILE);
        let stored = fs::read_to_string(&path).ok().and_then(|text| text.strip_prefix(of_kernel)?.trim().parse().ok());
        if stored.is_some() {
            return Self { id: stored, is_new: false };
        }
        let id: u64 = rand::random();
        let written = fs::write(&path, format!("{of_kernel} {id}\n"));
        if let Err(error) = &written {
            tracing::warn!(%error, path = %path.display(), "cannot record this boot, so the managers will not notice it");
        }
        Self { id: written.ok().map(|()| id), is_new: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_changes_with_the_kernel_and_with_the_run_directory() {
        let (run, emptied) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let first = Boot::open(run.path(), "a");
        assert!(first.is_new && first.id.is_some());
        assert_eq!(Boot::open(run.path(), "a"), Boot { is_new: false, ..first });
        for next in [Boot::open(run.path(), "b"), Boot::open(emptied.path(), "a")] {
            assert!(next.is_new && next.id != first.id);
        }
    }
}
