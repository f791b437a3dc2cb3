//! Reads what restic prints.

use chrono::DateTime;
use serde::Deserialize;
use shoal_common::{
    Timestamp,
    snapshot::{Snapshot, SnapshotId},
};
use std::time::Duration;

/// A longer line of `backup --json` is skipped. It can only be a status with very long paths.
const LINE_MAX_BYTES: usize = 1 << 20;

/// A snapshot in a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// restic's host, which Shoal uses for the name of the slot.
    pub host: String,
    pub snapshot: Snapshot,
}

/// Reads the answer of `snapshots --json`. The oldest snapshot comes first.
pub(crate) fn listed(json: &[u8]) -> Option<Vec<Listed>> {
    #[derive(Deserialize)]
    struct Row {
        id: SnapshotId,
        time: String,
        #[serde(default)]
        hostname: String,
    }
    let read = |Row { id, time, hostname }| {
        let time = Timestamp(u64::try_from(DateTime::parse_from_rfc3339(&time).ok()?.timestamp_millis()).unwrap_or(0));
        Some(Listed { host: hostname, snapshot: Snapshot { id, time, pause: Duration::ZERO } })
    };
    let rows: Option<Vec<Row>> = serde_json::from_slice(json).ok()?;
    let mut all: Vec<Listed> = rows.into_iter().flatten().map(read).collect::<Option<_>>()?;
    all.sort_by_key(|listed| listed.snapshot.time);
    Some(all)
}

/// Follows the lines of `backup --json`.
#[derive(Debug, Default)]
pub(crate) struct BackupLines {
    rest: Vec<u8>,
    /// The bytes that have been read or skipped, and all bytes.
    pub(crate) progress: (u64, u64),
    pub(crate) snapshot: Option<SnapshotId>,
}

impl BackupLines {
    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        #[derive(Deserialize)]
        struct Line {
            bytes_done: Option<u64>,
            total_bytes: Option<u64>,
            snapshot_id: Option<SnapshotId>,
        }
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.rest.extend_from_slice(piece);
            if !piece.ends_with(b"\n") && self.rest.len() <= LINE_MAX_BYTES {
                continue;
            }
            if let Ok(line) = serde_json::from_slice::<Line>(&std::mem::take(&mut self.rest)) {
                self.progress = line.bytes_done.zip(line.total_bytes).unwrap_or(self.progress);
                self.snapshot = line.snapshot_id.or(self.snapshot.take());
            }
        }
    }
}

/// The line of restic's standard error that says best why it has failed.
pub(crate) fn reason(stderr: &str) -> String {
    #[derive(Deserialize)]
    struct Exit {
        message: String,
    }
    let plain = |line: &str| serde_json::from_str(line).map_or_else(|_| line.to_owned(), |exit: Exit| exit.message);
    let texts: Vec<String> = stderr.lines().map(plain).collect();
    let lines = || texts.iter().flat_map(|text| text.lines()).map(str::trim).filter(|line| !line.is_empty());
    let named = lines().rfind(|line| line.starts_with("Fatal: ") || line.contains("already locked"));
    named.or(lines().next_back()).unwrap_or_default().trim_start_matches("Fatal: ").replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_found_in_the_messages_of_old_and_new_versions() {
        for (stderr, why) in [
            (
                "Fatal: unable to open config file\nIs there a repository at the following location?\n/b\n",
                "unable to open config file",
            ),
            (r#"{"message_type":"exit_error","code":12,"message":"Fatal: wrong password"}"#, "wrong password"),
            (
                "Stat(<config/>) returned error, retrying after 1s: refused\n",
                "Stat(<config/>) returned error, retrying after 1s: refused",
            ),
            (
                "repository is already locked by PID 1\nthe `unlock` command can be used\n",
                "repository is already locked by PID 1",
            ),
            ("", ""),
        ] {
            assert_eq!(reason(stderr), why);
        }
    }

    #[test]
    fn lines_may_arrive_in_any_pieces() {
        let text = "{\"bytes_done\":3,\"total_bytes\":9}\nnot JSON\n{\"snapshot_id\":\"0123abcd\"}\n";
        for size in 1..=text.len() {
            let mut lines = BackupLines::default();
            text.as_bytes().chunks(size).for_each(|piece| lines.feed(piece));
            assert_eq!((lines.progress, lines.snapshot), ((3, 9), "0123abcd".parse().ok()));
        }
    }
}
