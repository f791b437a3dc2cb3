//! Records the guests that their runtime has released while no manager could be reached. Each has one file, beside the
//! daemon's socket.
//!
//! A runtime that cannot release a container would retry for ever, or forget it. So a release always succeeds. While
//! the daemon is down, the plugin that the runtime has started writes the file itself.

use shoal_common::guest::GuestKey;
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

/// Separates the container from its link in a file's name. An ID cannot contain it.
const SEPARATOR: char = '@';

#[derive(Debug, Clone)]
pub(crate) struct Journal(PathBuf);

impl Journal {
    pub(crate) fn beside(socket: &Path) -> Self {
        Self(socket.with_file_name("released"))
    }

    fn file(&self, key: &GuestKey) -> PathBuf {
        self.0.join(format!("{}{SEPARATOR}{}", key.container.as_str(), key.link))
    }

    pub(crate) fn add(&self, key: &GuestKey) -> io::Result<()> {
        fs::create_dir_all(&self.0)?;
        fs::write(self.file(key), "")
    }

    pub(crate) fn has(&self, key: &GuestKey) -> bool {
        self.file(key).exists()
    }

    pub(crate) fn remove(&self, key: &GuestKey) -> io::Result<()> {
        match fs::remove_file(self.file(key)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Lists the recorded guests, and ignores files with other names.
    pub(crate) fn all(&self) -> io::Result<BTreeSet<GuestKey>> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
            entries => entries?,
        };
        let key = |entry: io::Result<fs::DirEntry>| {
            let name = entry.ok()?.file_name().into_string().ok()?;
            let (container, link) = name.split_once(SEPARATOR)?;
            Some(GuestKey { container: container.parse().ok()?, link: link.parse().ok()? })
        };
        Ok(entries.filter_map(key).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_added_is_there_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::beside(&dir.path().join("shoal.sock"));
        assert_eq!(journal.all().unwrap(), BTreeSet::new());
        let key = |container: &str, link: &str| GuestKey {
            container: container.parse().unwrap(),
            link: link.parse().unwrap(),
        };
        let (a, b) = (key("default-web.1", "eth0"), key("default-web.1", "a@b"));
        for added in [&a, &b, &a] {
            journal.add(added).unwrap();
        }
        fs::write(dir.path().join("released/something else"), "").unwrap();
        assert_eq!(journal.all().unwrap(), [a.clone(), b.clone()].into());
        journal.remove(&a).unwrap();
        journal.remove(&a).unwrap();
        assert!(journal.has(&b) && !journal.has(&a));
        assert_eq!(journal.all().unwrap(), [b].into());
    }
}
