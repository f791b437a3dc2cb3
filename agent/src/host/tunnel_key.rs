//! The private key of this host's tunnel. It is stored, so that other hosts accept the host after a reboot without a manager.

use shoal_kernel::PrivateKey;
use shoal_rt::durable;
use std::{io, path::Path};

/// The file in the data directory: the key's 32 bytes.
pub(super) const FILE: &str = "tunnel-key";

/// Reads the key, or creates one. A full or damaged disk must not keep the daemon from starting, so a new key is also used if it
/// cannot be stored. The managers pass it on.
pub(super) fn open(file: &Path) -> io::Result<PrivateKey> {
    if let Some(stored) = durable::read(file).ok().flatten().and_then(|bytes| bytes.try_into().ok()) {
        return Ok(PrivateKey(stored));
    }
    let key = PrivateKey::generate()?;
    if let Err(error) = durable::replace(file, &key.0) {
        tracing::error!(%error, "cannot store the key of this host's tunnel, so it needs a manager after its next start");
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[test]
    fn a_key_is_private_and_stays_until_its_file_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        let first = open(&file).unwrap();
        assert_eq!(
            (open(&file).unwrap(), fs::metadata(&file).unwrap().permissions().mode() & 0o077),
            (first.clone(), 0)
        );
        fs::write(&file, "cut").unwrap();
        let second = open(&file).unwrap();
        assert!(second != first && open(&file).unwrap() == second);
    }
}
