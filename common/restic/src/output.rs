//! Reads what restic prints.

use serde::Deserialize;
use shoal_common::{
    Timestamp,
    service::VolumeName,
    snapshot::{Listed, Snapshot, SnapshotId, Tags},
};
use std::{collections::BTreeSet, time::Duration};

/// A longer line of `backup --json` is skipped. It can only be a status with very long paths.
const LINE_MAX_BYTES: usize = 1 << 20;

/// Reads the answer of `snapshots --json`, and sorts it by rank.
pub(crate) fn listed(json: &[u8]) -> Option<Vec<Listed>> {
    #[derive(Deserialize)]
    struct Row {
        id: String,
        time: String,
        #[serde(default)]
        hostname: String,
        tags: Option<Vec<String>>,
    }
    let read = |Row { id, time, hostname, tags }: Row| {
        let time: jiff::Timestamp = time.parse().ok()?;
        let time = Timestamp(u64::try_from(time.as_millisecond()).unwrap_or(0));
        let snapshot = Snapshot { id: id.parse().ok()?, time, pause: Duration::ZERO };
        Some(Listed { host: hostname, snapshot, long_id: id, tags: Tags::decode(&tags.unwrap_or_default()) })
    };
    let rows: Option<Vec<Row>> = serde_json::from_slice(json).ok()?;
    let mut all: Vec<Listed> = rows.into_iter().flatten().map(read).collect::<Option<_>>()?;
    all.sort_by_key(Listed::rank);
    Some(all)
}

/// The directories in the answer of `ls --json` that could be volumes.
pub(crate) fn directories(json: &[u8]) -> BTreeSet<VolumeName> {
    #[derive(Deserialize)]
    struct Node {
        path: String,
        r#type: String,
    }
    let nodes = json.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Node>(line).ok());
    nodes.filter(|node| node.r#type == "dir").filter_map(|node| node.path.strip_prefix('/')?.parse().ok()).collect()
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
    fn a_time_that_cannot_be_read_does_not_make_its_snapshot_the_oldest() {
        let time_of = |time: &str| {
            let all = listed(format!(r#"[{{"id": "0123abcd", "time": "{time}"}}]"#).as_bytes())?;
            Some(all[0].snapshot.time)
        };
        assert_eq!(time_of("1970-01-01T01:00:02.5+01:00"), Some(Timestamp(2_500)));
        assert_eq!(time_of("1969-12-31T00:00:00Z"), Some(Timestamp(0)));
        assert_eq!(time_of("yesterday"), None);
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
