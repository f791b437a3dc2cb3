//! The mark records what this member has promised: its vote, and how far it has acknowledged the log. It is stored
//! apart from the log, so that a loss in the log is detected.
//!
//! The file has two slots. A new mark goes to the older slot, so a torn write leaves the other one intact. A vote
//! counts only once it is in both. A flipped bit in one slot then does no harm, and damage to both is detected.

use serde::{Deserialize, Serialize};
use std::io;

use super::disk::{Disk, Handle};
use crate::{
    codec,
    refusal::damaged,
    types::{LogId, Vote},
};

pub(super) const NAME: &str = "mark";
const NEW: &str = "mark.new";
const MAGIC: [u8; 8] = *b"SHOALMRK";
/// Each slot has its own disk block, so that writing one cannot damage the other.
const SLOT_BYTES: usize = 4096;
const HEAD_BYTES: usize = 16;

/// The manager that a store belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The digest of the cluster's CA.
    pub cluster: String,
    pub node: u64,
    /// Random, and new each time the host becomes a manager: after a demotion and a promotion it differs.
    pub incarnation: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The number of this mark.
    seq: u64,
    pub(crate) owner: Owner,
    pub(crate) vote: Option<Vote>,
    /// The last entry that was acknowledged, and the number of its record.
    pub(crate) acked: Option<LogId>,
    pub(crate) acked_seq: u64,
    /// The last entry that was removed from the log, because a snapshot contains it.
    pub(crate) purged: Option<LogId>,
    /// The first record of the oldest segment of the log that is needed.
    pub(crate) kept_from: u64,
    /// The last entry known to be committed. It may lag.
    pub(crate) committed: Option<LogId>,
}

#[derive(Debug)]
pub(crate) struct MarkFile {
    file: Handle,
    pub(crate) mark: Mark,
    /// The slot for the next mark. The mark in the other slot is durable.
    slot: usize,
    /// The mark in `slot` was written after the last sync.
    unsynced: bool,
}

impl MarkFile {
    /// Writes the first mark. This is the last step of creating a store, which exists only once it has a mark.
    pub(super) fn create(disk: &Disk, owner: Owner) -> io::Result<()> {
        let mark =
            Mark { seq: 1, owner, vote: None, acked: None, acked_seq: 0, purged: None, kept_from: 1, committed: None };
        let file = disk.create(NEW)?;
        file.allocate(2 * SLOT_BYTES as u64)?;
        for slot in [0, 1] {
            file.write_at(&encode(&mark)?, slot * SLOT_BYTES as u64)?;
        }
        file.sync()?;
        disk.rename(NEW, NAME)
    }

    pub(super) fn open(disk: &Disk) -> io::Result<Self> {
        let file = disk.open(NAME)?;
        let mut found: Vec<(usize, Mark)> = Vec::new();
        for slot in [0, 1] {
            let mut bytes = vec![0; SLOT_BYTES];
            let read = file.read_at(&mut bytes, (slot * SLOT_BYTES) as u64)?;
            found.extend(decode(&bytes[..read]).map(|mark| (slot, mark)));
        }
        let Some((newest, mark)) = found.into_iter().max_by_key(|(_, mark)| mark.seq) else {
            return Err(damaged("both copies of the vote in the file 'mark' are unreadable".to_owned()));
        };
        let mut opened = Self { file, mark, slot: 1 - newest, unsynced: false };
        // The mark may be unsynced, or one slot unreadable. From now on both slots hold it durably.
        opened.keep()?;
        Ok(opened)
    }

    /// Writes the mark. It survives the end of the process, but a power cut only after [`Self::sync`].
    pub(super) fn write(&mut self) -> io::Result<()> {
        self.mark.seq += 1;
        self.file.write_at(&encode(&self.mark)?, (self.slot * SLOT_BYTES) as u64)?;
        self.unsynced = true;
        Ok(())
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        if self.unsynced {
            self.file.sync()?;
            self.unsynced = false;
            self.slot = 1 - self.slot;
        }
        Ok(())
    }

    /// Writes the mark durably to both slots, as a vote needs it.
    pub(super) fn keep(&mut self) -> io::Result<()> {
        for _slot in [0, 1] {
            self.write()?;
            self.sync()?;
        }
        Ok(())
    }
}

fn encode(mark: &Mark) -> io::Result<Vec<u8>> {
    let body = codec::encode(mark)?;
    if HEAD_BYTES + body.len() > SLOT_BYTES {
        return Err(io::Error::other(format!(
            "the vote record needs {} bytes, and its slot in the file 'mark' has {SLOT_BYTES}",
            body.len()
        )));
    }
    let mut bytes = Vec::with_capacity(SLOT_BYTES);
    bytes.extend_from_slice(&MAGIC);
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
    bytes.extend_from_slice(&body);
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Option<Mark> {
    let word = |at: usize| Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    if bytes.get(..8)? != MAGIC {
        return None;
    }
    let body = bytes.get(HEAD_BYTES..)?.get(..word(8)? as usize)?;
    let mark: Mark = (crc32c::crc32c(body) == word(12)?).then(|| codec::decode(body).ok())??;
    // No real store counts this far, and the next numbers would overflow.
    (mark.seq < u64::MAX / 2 && mark.purged.is_none_or(|last| last.index < u64::MAX)).then_some(mark)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{store::tests::log_id, suite::owner};

    #[test]
    fn a_mark_whose_numbers_would_overflow_is_unreadable() {
        let is_read = |seq, index| {
            let purged = Some(log_id(1, index));
            let mark = Mark {
                seq,
                owner: owner(),
                vote: None,
                acked: None,
                acked_seq: 0,
                purged,
                kept_from: 1,
                committed: None,
            };
            decode(&encode(&mark).unwrap()).is_some()
        };
        assert_eq!([is_read(1, 1), is_read(u64::MAX, 1), is_read(1, u64::MAX)], [true, false, false]);
    }
}
