//! The format version of a data directory. It covers the small files that have no version of their own: `cluster.json`,
//! the identity, and the records of containers, images and volumes.
//!
//! The log, Raft's snapshots, backups, plans, the host's assignment and its yielded ports each have their own version.

use anyhow::{Context as _, ensure};
use shoal_rt::durable;
use std::path::Path;

const NAME: &str = "format";
/// The current format. Raise it when an earlier release would misread a file, but not for a new field with a default. The first
/// two releases wrote format 1 without recording it.
const FORMAT: u32 = 1;

/// Refuses a data directory of a later format before anything in it is touched. Otherwise records the current format.
pub(super) fn settle(data_dir: &Path) -> anyhow::Result<()> {
    let path = data_dir.join(NAME);
    let Some(bytes) = durable::read(&path)? else {
        // A full disk must not keep the daemon from starting.
        if let Err(error) = durable::replace(&path, format!("{FORMAT}\n").as_bytes()) {
            tracing::warn!(%error, "cannot record the format of the data directory");
        }
        return Ok(());
    };
    let found = String::from_utf8_lossy(&bytes).trim().parse::<u32>();
    let found = found.with_context(|| format!("{} does not hold a number: remove it", path.display()))?;
    ensure!(
        found <= FORMAT,
        "{} has format {found}, and this version of Shoal reads format {FORMAT}: install the newer version again",
        data_dir.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_directory_gets_its_format_and_one_of_a_later_release_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            settle(dir.path()).unwrap();
            assert_eq!(fs::read_to_string(dir.path().join(NAME)).unwrap(), "1\n");
        }
        fs::write(dir.path().join(NAME), "2\n").unwrap();
        assert!(settle(dir.path()).unwrap_err().to_string().contains("install the newer version"));
    }
}
