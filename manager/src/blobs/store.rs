//! One directory of blobs. A file that is named by a digest has been verified and synced.
//!
//! Beside those, `DIGEST.SENDER.part` is what has arrived of a blob, and the empty `DIGEST.SENDER.sent` proves that a
//! sender has had its content. A file that the state does not name is deleted an hour after its last change.

use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use shoal_archive::decompress;
use shoal_common::{
    UserId,
    quota::Resource,
    upload::{Digest, PACKED_MAX_BYTES, UNPACKED_MAX_BYTES},
};
use shoal_rt::{Hasher, durable};
use shoal_state::Upload;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    pin::pin,
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};
use tokio::{
    sync::{OwnedMutexGuard, Semaphore},
    task::spawn_blocking,
    time::timeout,
};
use tonic::Status;

/// How long a sender may pause.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Blobs leave this part of the disk free, or [`ENOUGH_FREE_BYTES`] if that is less, because the log is on it too.
const FREE_PART: u64 = 5;
const ENOUGH_FREE_BYTES: u64 = 5 << 30;
/// How many blobs are verified at once. Each takes a core, and up to 128 MiB for the window of zstd.
const VERIFIED_AT_ONCE: usize = 2;

/// Who sends a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    User(UserId),
    Root,
    /// Another manager. The quota does not apply, because the cluster has accepted the image.
    Manager,
}

/// Clones share the directory.
#[derive(Debug, Clone)]
pub struct Blobs(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    quota_bytes: u64,
    writers: Mutex<BTreeMap<PathBuf, Weak<tokio::sync::Mutex<()>>>>,
    verifying: Semaphore,
}

/// The turn to write one blob for one sender.
#[derive(Debug)]
pub(crate) struct Part {
    blobs: Blobs,
    digest: Digest,
    sender: Sender,
    _turn: OwnedMutexGuard<()>,
}

impl Blobs {
    /// The directory is created with the first blob.
    pub fn new(dir: PathBuf, quota_bytes: u64) -> Self {
        Self(Arc::new(Inner {
            dir,
            quota_bytes,
            writers: Mutex::default(),
            verifying: Semaphore::new(VERIFIED_AT_ONCE),
        }))
    }

    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    pub(super) fn path(&self, digest: Digest) -> PathBuf {
        self.0.dir.join(digest.to_string())
    }

    fn path_for(&self, digest: Digest, sender: Sender, extension: &str) -> PathBuf {
        self.0.dir.join(match sender {
            Sender::User(user) => format!("{digest}.{user}.{extension}"),
            Sender::Root => format!("{digest}.root.{extension}"),
            Sender::Manager => format!("{digest}.manager.{extension}"),
        })
    }

    /// The size of a blob, if it is here. It then stays for at least an hour.
    pub(crate) fn keep(&self, digest: Digest) -> Option<u64> {
        let file = File::open(self.path(digest)).ok()?;
        file.set_modified(SystemTime::now()).and_then(|()| file.metadata()).ok().map(|it| it.len())
    }

    pub(crate) fn was_sent_by(&self, digest: Digest, sender: Sender) -> bool {
        self.path_for(digest, sender, "sent").exists()
    }

    /// How much of a blob has arrived from a sender whose transfer was cut.
    pub(crate) fn arrived_bytes(&self, digest: Digest, sender: Sender) -> u64 {
        fs::metadata(self.path_for(digest, sender, "part")).map_or(0, |it| it.len())
    }

    /// Waits until no other call of this sender writes this blob.
    pub(crate) async fn part(&self, digest: Digest, sender: Sender) -> Part {
        let turn = {
            let (mut writers, path) = (self.0.writers.lock(), self.path_for(digest, sender, "part"));
            writers.retain(|_, turn| turn.strong_count() > 0);
            let turn = writers.get(&path).and_then(Weak::upgrade).unwrap_or_default();
            writers.insert(path, Arc::downgrade(&turn));
            turn
        };
        Part { blobs: self.clone(), digest, sender, _turn: turn.lock_owned().await }
    }

    fn files(&self) -> impl Iterator<Item = (PathBuf, fs::Metadata)> {
        let entries = fs::read_dir(&self.0.dir).into_iter().flatten().flatten();
        entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?)))
    }

    pub(super) fn present(&self) -> BTreeSet<Digest> {
        self.files().filter_map(|(path, _)| digest_of(&path)).collect()
    }

    /// Deletes the files that are not among `needed`, and have not changed lately.
    pub(super) fn sweep(&self, needed: &BTreeSet<Digest>, now: SystemTime) {
        let is_old = |file: &fs::Metadata| file.modified().is_ok_and(|changed| changed + Upload::GRACE <= now);
        for (path, file) in self.files().filter(|(path, _)| digest_of(path).is_none_or(|it| !needed.contains(&it))) {
            if let Some(error) = is_old(&file).then(|| fs::remove_file(&path).err()).flatten() {
                tracing::warn!(%error, path = %path.display(), "cannot delete a file of an upload");
            }
        }
    }
}

fn digest_of(path: &Path) -> Option<Digest> {
    path.file_name()?.to_str()?.parse().ok()
}

impl Part {
    /// Writes the chunks from `offset` on. If they fail, what has arrived stays for the next call.
    pub(crate) async fn write(
        &self,
        offset: u64,
        chunks: impl Stream<Item = Result<Vec<u8>, Status>>,
    ) -> Result<(), Status> {
        let (blobs, path) = (self.blobs.clone(), self.blobs.path_for(self.digest, self.sender, "part"));
        let (file, mut used) = on_disk(move || {
            durable::create_dir(blobs.dir()).map_err(durable::Error::into_io)?;
            let file = File::options().create(true).append(true).open(path)?;
            if file.metadata()?.len() < offset {
                return Ok((None, 0));
            }
            file.set_len(offset)?;
            Ok((Some(Arc::new(file)), blobs.files().map(|(_, file)| file.len()).sum::<u64>()))
        })
        .await?;
        let file = file
            .ok_or_else(|| Status::aborted(format!("the first {offset} bytes of {} have not arrived", self.digest)))?;
        let (mut chunks, mut length) = (pin!(chunks), offset);
        let stalled = |_| Status::deadline_exceeded(format!("no data has arrived for {} s", STALL_TIMEOUT.as_secs()));
        while let Some(chunk) = timeout(STALL_TIMEOUT, chunks.next()).await.map_err(stalled)?.transpose()? {
            (length, used) = (length + chunk.len() as u64, used + chunk.len() as u64);
            if let Err(why) = self.check_room(length, used, chunk.len() as u64) {
                self.discard();
                return Err(Status::failed_precondition(why));
            }
            let file = Arc::clone(&file);
            on_disk(move || (&*file).write_all(&chunk)).await?;
        }
        Ok(())
    }

    fn check_room(&self, length: u64, used: u64, more: u64) -> Result<(), String> {
        let (shown, quota) = (|bytes| Resource::Memory.figure(bytes), self.blobs.0.quota_bytes);
        if length > PACKED_MAX_BYTES {
            return Err(format!("layer {} is larger than the limit of {}", self.digest, shown(PACKED_MAX_BYTES)));
        }
        if used > quota && self.sender != Sender::Manager {
            return Err(format!(
                "the uploads would take more than their quota of {}: remove some with 'shoal image rm', which frees \
                 their space within two hours, or raise upload-quota in the managers' daemon.toml",
                shown(quota)
            ));
        }
        let disk =
            rustix::fs::statvfs(self.blobs.dir()).map_err(|e| format!("cannot measure the manager's disk: {e}"))?;
        let [total, free] = [disk.f_blocks - disk.f_bfree + disk.f_bavail, disk.f_bavail].map(|n| n * disk.f_frsize);
        let reserve = (total / FREE_PART).min(ENOUGH_FREE_BYTES);
        if free < reserve + more {
            return Err(format!(
                "the manager's disk has {} free, and uploads leave {} for its log",
                shown(free),
                shown(reserve)
            ));
        }
        Ok(())
    }

    /// Verifies what was written, and makes it a durable blob. Wrong content is deleted.
    pub(crate) async fn finish(self) -> Result<(), Status> {
        let _turn = self.blobs.0.verifying.acquire().await;
        let (digest, path) = (self.digest, self.blobs.path_for(self.digest, self.sender, "part"));
        let (blob, receipt) = (self.blobs.path(digest), self.blobs.path_for(digest, self.sender, "sent"));
        let (dir, is_user) = (self.blobs.dir().to_owned(), matches!(self.sender, Sender::User(_)));
        let wrong = on_disk(move || {
            let file = File::open(&path)?;
            match content_digest(&file) {
                Ok(got) if got == digest => {}
                Ok(got) => return Ok(Some(format!("its content has the digest {got}"))),
                Err(error) => return Ok(Some(error.to_string())),
            }
            durable::sync(&file, &path).map_err(durable::Error::into_io)?;
            fs::rename(&path, blob)?;
            if is_user {
                fs::write(receipt, b"")?;
            }
            durable::sync(&File::open(&dir)?, &dir).map_err(durable::Error::into_io).map(|()| None)
        });
        let Some(why) = wrong.await? else { return Ok(()) };
        self.discard();
        Err(Status::data_loss(format!("layer {digest} is damaged: {why}")))
    }

    fn discard(&self) {
        // If this fails, the sweep deletes it.
        let _ = fs::remove_file(self.blobs.path_for(self.digest, self.sender, "part"));
    }
}

fn content_digest(packed: &File) -> io::Result<Digest> {
    let mut sha256 = Hasher::default();
    if io::copy(&mut decompress(packed)?.take(UNPACKED_MAX_BYTES + 1), &mut sha256)? > UNPACKED_MAX_BYTES {
        return Err(io::Error::other(format!(
            "unpacked, it is larger than the limit of {} GiB",
            UNPACKED_MAX_BYTES >> 30
        )));
    }
    Ok(sha256.finish())
}

async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Status> {
    let done = spawn_blocking(work).await.map_err(io::Error::other).flatten();
    done.map_err(|error| Status::internal(format!("the manager cannot store a layer: {}", shoal_common::chain(&error))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use sha2::{Digest as _, Sha256};
    use tonic::Code;

    const ANA: Sender = Sender::User(UserId(1));

    fn digest(content: &str) -> Digest {
        Digest(Sha256::digest(content).into())
    }

    async fn put(blobs: &Blobs, sender: Sender, (whole, offset): (&str, u64), data: &str) -> Result<(), Status> {
        let part = blobs.part(digest(whole), sender).await;
        part.write(offset, stream::iter([Ok(data.into())])).await?;
        part.finish().await
    }

    #[tokio::test]
    async fn a_transfer_that_was_cut_continues_for_its_sender_alone() {
        let dir = tempfile::tempdir().unwrap();
        let (blobs, whole) = (Blobs::new(dir.path().join("blobs"), 100), digest("abcdef"));
        let cut = stream::iter([Ok(b"abcd".to_vec()), Err(Status::cancelled(""))]);
        blobs.part(whole, ANA).await.write(0, cut).await.unwrap_err();
        assert_eq!([ANA, Sender::Root].map(|sender| blobs.arrived_bytes(whole, sender)), [4, 0]);
        assert_eq!(put(&blobs, Sender::Root, ("abcdef", 3), "def").await.unwrap_err().code(), Code::Aborted);
        assert_eq!(blobs.keep(whole), None);
        put(&blobs, ANA, ("abcdef", 3), "def").await.unwrap();
        assert_eq!(blobs.keep(whole), Some(6));
        assert!(blobs.was_sent_by(whole, ANA) && !blobs.was_sent_by(whole, Sender::User(UserId(2))));
    }

    #[tokio::test]
    async fn wrong_content_and_content_beyond_the_quota_leave_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::new(dir.path().to_owned(), 5);
        assert_eq!(put(&blobs, ANA, ("abc", 0), "abd").await.unwrap_err().code(), Code::DataLoss);
        assert!(put(&blobs, ANA, ("abcdef", 0), "abcdef").await.unwrap_err().message().contains("quota"));
        assert_eq!(blobs.files().count(), 0);
        put(&blobs, Sender::Manager, ("abcdef", 0), "abcdef").await.unwrap();
    }

    #[tokio::test]
    async fn the_sweep_takes_only_what_is_old_and_not_needed() {
        let dir = tempfile::tempdir().unwrap();
        let (blobs, needed) = (Blobs::new(dir.path().to_owned(), 100), [digest("a")].into());
        for content in ["a", "b"] {
            put(&blobs, ANA, (content, 0), content).await.unwrap();
        }
        blobs.sweep(&needed, SystemTime::now());
        assert_eq!(blobs.present(), [digest("a"), digest("b")].into());
        blobs.sweep(&needed, SystemTime::now() + Upload::GRACE);
        assert_eq!((blobs.present(), blobs.files().count()), (needed, 1));
    }
}
