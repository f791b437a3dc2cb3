//! Manifests, indexes and configurations that this host has fetched, in files named by their digests.
//!
//! With them, an unchanged tag costs one HEAD, and a pull that is repeated fetches no manifest again. It is only a cache:
//! a file is checked against its name when it is read, nothing is synced, and errors are misses.

use std::{
    fs::{self, File},
    io,
    path::PathBuf,
    time::SystemTime,
};

use crate::layer;

/// The limits of the cache. Beyond them, the least recently read files are deleted. A typical file has 1 to 20 KiB.
const FILES_MAX: usize = 1024;
const TOTAL_MAX_BYTES: u64 = 16 << 20;

#[derive(Debug, Clone)]
pub(crate) struct Cache(pub(crate) PathBuf);

impl Cache {
    /// `digest` must be a valid digest: it becomes a file's name.
    pub(crate) async fn get(&self, digest: &str) -> Option<Vec<u8>> {
        let (path, digest) = (self.0.join(digest), digest.to_owned());
        let read = move || {
            let bytes = fs::read(&path).ok().filter(|bytes| layer::digest(bytes) == digest)?;
            let _ = File::open(&path).and_then(|file| file.set_modified(SystemTime::now()));
            Some(bytes)
        };
        tokio::task::spawn_blocking(read).await.ok()?
    }

    pub(crate) async fn put(&self, bytes: &[u8]) {
        let (this, bytes) = (self.clone(), bytes.to_vec());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || this.write(&bytes, FILES_MAX)).await {
            tracing::debug!(%error, "a manifest is not cached");
        }
    }

    fn write(&self, bytes: &[u8], files_max: usize) -> io::Result<()> {
        fs::create_dir_all(&self.0)?;
        fs::write(self.0.join(layer::digest(bytes)), bytes)?;
        let entries = fs::read_dir(&self.0)?.flatten().filter_map(|entry| {
            let metadata = entry.metadata().ok()?;
            Some((metadata.modified().ok()?, metadata.len(), entry.path()))
        });
        let mut files: Vec<_> = entries.collect();
        files.sort();
        let mut total = 0;
        for (newer, (_, size, path)) in files.into_iter().rev().enumerate() {
            total += size;
            if newer >= files_max || total > TOTAL_MAX_BYTES {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_was_read_last_stays_and_a_damaged_file_is_a_miss() {
        let dir = tempfile::tempdir().unwrap();
        let cache = Cache(dir.path().to_owned());
        let get = async |bytes: &[u8]| cache.get(&layer::digest(bytes)).await;
        for bytes in [b"a", b"b"] {
            cache.write(bytes, 2).unwrap();
            File::open(dir.path().join(layer::digest(bytes))).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        assert_eq!(get(b"a").await.unwrap(), b"a");
        cache.write(b"c", 2).unwrap();
        assert_eq!([get(b"a").await, get(b"b").await, get(b"c").await].map(|got| got.is_some()), [true, false, true]);
        fs::write(dir.path().join(layer::digest(b"a")), "x").unwrap();
        assert_eq!(get(b"a").await, None);
    }
}
