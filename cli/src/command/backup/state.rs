//! Checks a backup as a manager does: it decodes the state too.

pub(super) use shoal_manager::membership::backup::HEAD_BYTES;
use shoal_manager::membership::backup::{Error, read};

pub(super) fn begins_a_backup(bytes: &[u8]) -> bool {
    !matches!(read(bytes), Err(Error::NoBackup))
}

pub(super) fn summary(bytes: &[u8]) -> Result<String, String> {
    let backup = read(bytes).map_err(|e| e.to_string())?;
    let head = &backup.head;
    let heading = super::heading(&head.cluster, head.taken, head.index, &head.sha256);
    Ok(format!("{heading}\n{}", backup.contents()))
}
