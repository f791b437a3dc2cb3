//! Locks a store: its file `key` is encrypted with the cluster's unlock key, which is never stored unencrypted.
//!
//! So a stolen or discarded disk reveals nothing. After each start of the daemon, somebody has to unlock the store.
//! This process then remembers the decrypted key, because it may open the store again.
//!
//! The unlock key is part of the state, so every manager locks its own store (`manager/src/membership/lock.rs`). A
//! locked host runs only its agent.

use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, aead::Aead as _};
use parking_lot::{Mutex, MutexGuard};
use shoal_common::UnlockKey;
use shoal_rt::durable;
use std::{
    collections::BTreeMap,
    fmt, fs, io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use crate::seal::Key;

const FILE: &str = "key";
/// The prefix of a locked key. An unlocked key is 32 random bytes without a prefix.
const LOCKED: &[u8] = b"shoal locked 1\n";
const NONCE_BYTES: usize = 24;

/// The decrypted keys, by the directory of their store.
static OPENED: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());

fn opened() -> MutexGuard<'static, BTreeMap<PathBuf, Vec<u8>>> {
    OPENED.lock()
}

/// The source of an [`io::Error`]: nobody has unlocked the store since this process started.
#[derive(Debug)]
pub(crate) struct Locked;

impl fmt::Display for Locked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it is locked")
    }
}

impl std::error::Error for Locked {}

pub(crate) fn is_locked(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|source| source.is::<Locked>())
}

/// The key of the store in this directory. A store of an earlier release has none.
pub(crate) fn key(dir: &Path) -> io::Result<Key> {
    let Some(bytes) = read(dir)? else { return Ok(Key::default()) };
    if !bytes.starts_with(LOCKED) {
        return Key::from_bytes(&bytes);
    }
    let known = opened().get(dir).cloned();
    Key::from_bytes(&known.ok_or_else(|| io::Error::new(io::ErrorKind::PermissionDenied, Locked))?)
}

pub(crate) fn create_key(dir: &Path) -> io::Result<()> {
    match read(dir)? {
        Some(_) => Ok(()),
        None => durable::replace(&dir.join(FILE), &Key::create()).map_err(durable::Error::into_io),
    }
}

fn read(dir: &Path) -> io::Result<Option<Vec<u8>>> {
    durable::read(&dir.join(FILE)).map_err(durable::Error::into_io)
}

/// Unlocks the store in this directory until the process ends. Returns whether the key was the right one.
pub fn unlock(dir: &Path, with: &UnlockKey) -> io::Result<bool> {
    let dir = dir.canonicalize()?;
    let Some(bytes) = read(&dir)?.filter(|bytes| bytes.starts_with(LOCKED)) else { return Ok(true) };
    let key = decrypted(&bytes, with);
    let fits = key.is_some();
    opened().extend(key.map(|key| (dir, key)));
    Ok(fits)
}

/// Encrypts the file `key` with the cluster's current unlock key, or stores it unencrypted for `None`.
pub fn keep(dir: &Path, locked_with: Option<&UnlockKey>) -> io::Result<()> {
    // A caller that was cancelled may have left a call running, whose last step erases the file that it has read.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    let dir = dir.canonicalize()?;
    let Some(old) = read(&dir)? else { return Ok(()) };
    let is_locked = old.starts_with(LOCKED);
    let key = match (is_locked, locked_with) {
        (false, None) => return Ok(()),
        (true, Some(with)) if decrypted(&old, with).is_some() => return Ok(()),
        (false, Some(_)) => old.clone(),
        (true, _) => opened().get(&dir).cloned().ok_or_else(|| io::Error::other(Locked))?,
    };
    let new = match locked_with {
        None => key.clone(),
        Some(with) => {
            let nonce: [u8; NONCE_BYTES] = rand::random();
            let sealed = XChaCha20Poly1305::new((&with.0).into()).encrypt((&nonce).into(), &key[..]);
            [LOCKED, &nonce, &sealed.map_err(|_| io::Error::other("the key cannot be encrypted"))?].concat()
        }
    };
    let path = dir.join(FILE);
    let before = fs::File::options().write(true).open(&path)?;
    durable::replace(&path, &new).map_err(durable::Error::into_io)?;
    opened().insert(dir, key);
    // The old file has no name any more, but its blocks are still on the disk.
    before.write_all_at(&vec![0; old.len()], 0)?;
    before.sync_data()
}

fn decrypted(bytes: &[u8], with: &UnlockKey) -> Option<Vec<u8>> {
    let (nonce, sealed) = bytes.strip_prefix(LOCKED)?.split_first_chunk::<NONCE_BYTES>()?;
    XChaCha20Poly1305::new((&with.0).into()).decrypt(nonce.into(), sealed).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_locked_store_opens_with_the_present_key_only_and_then_for_the_life_of_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        create_key(dir).unwrap();
        let sealed = key(dir).unwrap().seal(b"entry").unwrap().into_owned();
        let can_read = || key(dir).and_then(|key| key.open(&sealed)).is_ok_and(|entry| entry == b"entry");
        let [old, new] = [UnlockKey([1; 32]), UnlockKey([2; 32])];
        keep(dir, Some(&old)).unwrap();
        assert!(can_read(), "it was open when it was locked");
        // Forgets the decrypted key, as a restart does.
        let restart = || opened().remove(&dir.canonicalize().unwrap());
        restart();
        assert!(is_locked(&key(dir).unwrap_err()));
        assert!(!unlock(dir, &new).unwrap() && !can_read());
        assert!(unlock(dir, &old).unwrap() && can_read());
        keep(dir, Some(&new)).unwrap();
        restart();
        assert!(!unlock(dir, &old).unwrap() && unlock(dir, &new).unwrap() && can_read());
        keep(dir, None).unwrap();
        restart();
        assert!(can_read());
    }
}
