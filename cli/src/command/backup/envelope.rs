//! Checks a backup without the manager's code: the first line names the digest of the rest, which is not decoded.

use data_encoding::HEXLOWER;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use shoal_common::{LogIndex, Timestamp};

/// Limit of the first line.
pub(super) const HEAD_BYTES: u64 = 4096;

#[derive(Debug, Deserialize)]
struct Head {
    #[serde(rename = "shoal-backup")]
    format: u32,
    cluster: String,
    index: LogIndex,
    taken: Timestamp,
    sha256: String,
}

fn split(bytes: &[u8]) -> Option<(Head, &[u8])> {
    let (line, rest) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')? + 1);
    Some((serde_json::from_slice(line).ok()?, rest))
}

pub(super) fn begins_a_backup(bytes: &[u8]) -> bool {
    split(bytes).is_some()
}

pub(super) fn summary(bytes: &[u8]) -> Result<String, String> {
    let (head, rest) = split(bytes).ok_or("it is not a backup of a cluster: it lacks the header line")?;
    if head.format != 1 {
        return Err(format!("it has format {}: install a newer version of Shoal", head.format));
    }
    if HEXLOWER.encode(&Sha256::digest(rest)) != head.sha256 {
        return Err("it is damaged: its digest does not match".to_owned());
    }
    Ok(super::heading(&head.cluster, head.taken, head.index, &head.sha256))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_byte_is_noticed() {
        let digest = HEXLOWER.encode(&Sha256::digest("state"));
        let head = format!(r#"{{"shoal-backup":1,"cluster":"c1","index":7,"taken":0,"sha256":"{digest}"}}"#);
        assert!(head.len() < HEAD_BYTES as usize && begins_a_backup(format!("{head}\nst").as_bytes()));
        assert!(summary(format!("{head}\nstate").as_bytes()).unwrap().starts_with("Cluster: c1\n"));
        assert!(summary(format!("{head}\nslate").as_bytes()).unwrap_err().contains("damaged"));
        assert!(summary(b"state\n").unwrap_err().contains("not a backup"));
    }
}
