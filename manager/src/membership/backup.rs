//! A backup: one line of JSON that says what it is, then the state, encoded as in a snapshot.
//!
//! A backup contains the key of the CA and the join tokens, so anyone who has it can join the cluster as a manager.

use data_encoding::HEXLOWER;
use digest_io::{HashReader, IoWrapper};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use shoal_common::{LogIndex, Timestamp};
use shoal_state::State;
use std::io::{self, BufRead, BufReader, Read, Write};

const FORMAT: u32 = 1;
/// The size limit of the first line, which usually has about 200 bytes.
pub const HEAD_BYTES: u64 = 4096;
/// The largest backup that is read from a repository of snapshots.
pub(crate) const MAX_BYTES: usize = 2 << 30;

/// The first line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The version of this format.
    #[serde(rename = "shoal-backup")]
    format: u32,
    /// The cluster's id.
    pub cluster: String,
    /// The last entry of the log that the state contains.
    pub index: LogIndex,
    pub taken: Timestamp,
    /// The SHA-256 of everything after this line, in hexadecimal.
    pub sha256: String,
}

/// A backup that was read and checked.
#[derive(Debug)]
pub struct Backup {
    pub head: Head,
    pub(crate) state: State,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it is not a backup of a cluster: it lacks the header line")]
    NoBackup,
    #[error("it has format {0}, and this version of Shoal reads format {FORMAT}: install a newer one")]
    Format(u32),
    #[error("it is damaged: {0}")]
    Damaged(String),
    #[error("it cannot be read")]
    Read(#[source] io::Error),
}

/// Writes a backup of the state. Encodes it twice: the digest comes first, and the whole is never in memory.
pub fn write(state: &State, taken: Timestamp, mut to: impl Write) -> io::Result<()> {
    let mut sha256 = IoWrapper(Sha256::new());
    shoal_raft::write_state(state, &mut sha256)?;
    let cluster = state.cluster_id().to_owned();
    let sha256 = HEXLOWER.encode(&sha256.0.finalize());
    serde_json::to_writer(&mut to, &Head { format: FORMAT, cluster, index: state.applied, taken, sha256 })?;
    to.write_all(b"\n")?;
    shoal_raft::write_state(state, &mut to)?;
    to.flush()
}

/// Reads and checks a whole backup.
pub fn read(from: impl Read) -> Result<Backup, Error> {
    let mut from = BufReader::new(from);
    let mut line = Vec::new();
    from.by_ref().take(HEAD_BYTES).read_until(b'\n', &mut line).map_err(Error::Read)?;
    let head: serde_json::Value = serde_json::from_slice(&line).map_err(|_| Error::NoBackup)?;
    match head.get("shoal-backup").and_then(|format| u32::try_from(format.as_u64()?).ok()) {
        Some(FORMAT) => {}
        Some(other) => return Err(Error::Format(other)),
        None => return Err(Error::NoBackup),
    }
    let head: Head = serde_json::from_value(head).map_err(|e| Error::Damaged(e.to_string()))?;
    let mut rest = HashReader::<Sha256, _>::new(from);
    let decoded = shoal_raft::read_state(&mut rest);
    io::copy(&mut rest, &mut io::sink()).map_err(Error::Read)?;
    // Check the digest first, because a damaged file explains most other errors.
    if HEXLOWER.encode(&rest.finalize()) != head.sha256 {
        return Err(Error::Damaged("its digest does not match".to_owned()));
    }
    let state = decoded.map_err(|e| Error::Damaged(e.to_string()))?;
    if state.cluster.as_ref().is_none_or(|c| c.settings.id != head.cluster) || state.applied != head.index {
        return Err(Error::Damaged("its header line does not match its content".to_owned()));
    }
    Ok(Backup { head, state })
}

impl Backup {
    pub fn uploads(&self) -> usize {
        self.state.uploads.len()
    }

    /// What a restore would bring back, as lines for users.
    pub fn contents(&self) -> String {
        let networks = self.state.networks.values().filter(|network| network.spec.driver.node().is_none());
        let (nodes, networks, services) = (self.state.nodes.len(), networks.count(), self.state.services.len());
        let overlays = if self.state.is_encrypted() { "encrypted" } else { "not encrypted" };
        format!("Nodes: {nodes}\nNetworks: {networks}\nServices: {services}\nOverlays: {overlays}")
    }
}

#[cfg(test)]
mod fuzz;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::bootstrap::tests::founded_state;

    #[test]
    fn a_backup_is_read_as_it_was_written_and_no_changed_byte_goes_unnoticed() {
        let state = founded_state();
        let mut bytes = Vec::new();
        write(&state, Timestamp(7), &mut bytes).unwrap();
        let backup = read(&bytes[..]).unwrap();
        assert!(backup.state == state);
        assert_eq!((backup.head.index, backup.head.taken), (LogIndex(1), Timestamp(7)));
        assert_eq!(backup.contents(), "Nodes: 1\nNetworks: 0\nServices: 0\nOverlays: not encrypted");
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            // Only the time is not checked.
            let read = read(&changed[..]);
            assert!(read.is_err() || read.unwrap().head.taken != backup.head.taken, "byte {at}");
        }
        for length in 0..bytes.len() {
            assert!(read(&bytes[..length]).is_err(), "{length} bytes");
        }
        let newer = String::from_utf8_lossy(&bytes).replacen("backup\":1", "backup\":9", 1);
        assert!(matches!(read(newer.as_bytes()), Err(Error::Format(9))));
        assert!(matches!(read(&b"PK\x03\x04"[..]), Err(Error::NoBackup)));
    }
}
