//! Encrypts the log and the snapshots on a manager's disk: they contain the key of the CA, the join tokens, and secrets.
//!
//! Each store has a key of its own, in the file `key` beside it. A copy of the disk without that file is useless.
//!
//! Only the payloads of records and the snapshots are encrypted, and the file `mark` is not. A store from before
//! encryption has no key, and stays unencrypted until its host is demoted and promoted. Other managers get snapshots
//! decrypted, over TLS.

use chacha20::{
    XChaCha20,
    cipher::{KeyIvInit as _, StreamCipher as _, StreamCipherSeek as _},
};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, aead::Aead as _};
use std::{borrow::Cow, fmt, io};

use crate::refusal;

/// The first byte of an encrypted payload. Payloads that an earlier release has written begin with their format
/// (`codec.rs`).
const SEALED: u8 = 0xC1;
const NONCE_BYTES: usize = 24;

/// The nonce for encryption. It is random, and never used twice with the same key.
pub(crate) type Nonce = [u8; NONCE_BYTES];

/// The key of a store. If it is `None`, nothing is encrypted.
#[derive(Clone, Default)]
pub struct Key(Option<[u8; Self::BYTES]>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

impl Key {
    const BYTES: usize = 32;

    pub(crate) fn create() -> [u8; Self::BYTES] {
        rand::random()
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> io::Result<Self> {
        let wrong = |_| damaged(&format!("has {} bytes, and not {}", bytes.len(), Self::BYTES));
        bytes.try_into().map(|bytes| Self(Some(bytes))).map_err(wrong)
    }

    /// Encrypts the payload of a record.
    pub(crate) fn seal<'p>(&self, payload: &'p [u8]) -> io::Result<Cow<'p, [u8]>> {
        let Some(key) = &self.0 else { return Ok(payload.into()) };
        let nonce: Nonce = rand::random();
        let sealed = XChaCha20Poly1305::new(key.into()).encrypt((&nonce).into(), payload);
        let sealed = sealed.map_err(|_| io::Error::other("an entry of the log is too long to be encrypted"))?;
        Ok([&[SEALED], &nonce[..], &sealed].concat().into())
    }

    /// Decrypts a payload, unless an earlier release has written it.
    pub(crate) fn open(&self, payload: &[u8]) -> io::Result<Vec<u8>> {
        let sealed = payload.strip_prefix(&[SEALED]).and_then(|rest| rest.split_first_chunk::<NONCE_BYTES>());
        let Some((nonce, sealed)) = sealed else { return Ok(payload.to_vec()) };
        let key = self.0.as_ref().ok_or_else(|| damaged("is missing"))?;
        let opened = XChaCha20Poly1305::new(key.into()).decrypt(nonce.into(), sealed);
        opened.map_err(|_| damaged("is not the one that has encrypted the log"))
    }

    /// Creates the nonce of a new snapshot.
    pub(crate) fn nonce(&self) -> Option<Nonce> {
        self.0.is_some().then(rand::random)
    }

    /// Encrypts or decrypts the part of a snapshot that begins at this offset. The cipher does not authenticate; the
    /// snapshot's digest detects changes.
    pub(crate) fn stream(&self, nonce: Option<&Nonce>, at: u64, bytes: &mut [u8]) {
        if let (Some(key), Some(nonce)) = (&self.0, nonce) {
            let mut cipher = XChaCha20::new(key.into(), nonce.into());
            cipher.seek(at);
            cipher.apply_keystream(bytes);
        }
    }
}

fn damaged(how: &str) -> io::Error {
    refusal::damaged(format!("the file key {how}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_read_with_its_key_only_and_older_ones_without() {
        let [key, other] = [Key::create(), Key::create()].map(|bytes| Key(Some(bytes)));
        let sealed = key.seal(b"\x01a secret").unwrap();
        assert!(!sealed.windows(6).any(|part| part == b"secret"));
        assert_eq!(key.open(&sealed).unwrap(), b"\x01a secret");
        assert!(other.open(&sealed).is_err() && Key::default().open(&sealed).is_err());
        assert_eq!(key.open(b"\x01plain").unwrap(), b"\x01plain");
    }

    #[test]
    fn a_part_of_a_stream_can_be_read_alone() {
        let key = Key(Some(Key::create()));
        let nonce = key.nonce();
        let plain: Vec<u8> = (0..=255).cycle().take(1000).collect();
        let mut whole = plain.clone();
        key.stream(nonce.as_ref(), 0, &mut whole);
        assert_ne!(whole, plain);
        let mut part = whole[333..777].to_vec();
        key.stream(nonce.as_ref(), 333, &mut part);
        assert_eq!(part, plain[333..777]);
    }
}
