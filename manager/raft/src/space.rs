//! Watches the space for the log: warns before the disk is full, and hands leadership over while there is a reserve.
//!
//! The reserve is the rest of the current segment, whose space is already allocated. It is used as soon as no further
//! segment can be prepared.

use openraft::{ServerState, async_runtime::WatchReceiver as _};
use shoal_common::finding::Code;
use std::{
    cmp::Reverse,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use crate::{
    failure::Failure,
    files::Space,
    machine::Raft,
    rt::{self, watch},
    store::disk::Disk,
};

/// A warning needs at least this much of the file system to be used.
const WARN_PERCENT: u64 = 80;
/// There is no warning while this much is free, however large the disk is.
const ENOUGH_BYTES: u64 = 4 << 30;
/// The time between two checks.
const PAUSE: Duration = Duration::from_secs(1);
/// The time between two attempts to hand leadership over: the next leader's disk may be full too.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Enough,
    /// The disk is nearly full. The value is the percentage in use.
    Low(u64),
    /// Only commands that help to free space are logged.
    Full,
}

fn level(space: Space, short: bool) -> Level {
    let used = space.total_bytes.saturating_sub(space.free_bytes);
    let percent = (u128::from(used) * 100).checked_div(u128::from(space.total_bytes)).unwrap_or(0);
    match u64::try_from(percent).unwrap_or(100) {
        _ if short => Level::Full,
        percent if percent >= WARN_PERCENT && space.free_bytes < ENOUGH_BYTES => Level::Low(percent),
        _ => Level::Enough,
    }
}

/// Checks the space until the receiver is dropped.
pub(crate) fn watch(raft: Raft, disk: Disk, short: Arc<AtomicBool>, defect: &Failure) -> watch::Receiver<Level> {
    let (tx, rx) = watch::channel(Level::Enough);
    defect.own("space", async move {
        let mut handed_over: Option<u32> = None;
        loop {
            let on = disk.clone();
            if let Ok(space) = disk.blocking(move || on.space()).await {
                let now = level(space, short.load(Ordering::Relaxed));
                let before = tx.send_replace(now);
                match now {
                    Level::Enough | Level::Low(_) if before == now => {}
                    Level::Enough => tracing::info!("there is enough space for the log"),
                    Level::Low(percent) => {
                        tracing::warn!(percent, free_bytes = space.free_bytes, "the disk of the log is nearly full");
                    }
                    Level::Full if before == now => {}
                    Level::Full => {
                        tracing::error!(
                            "{}: the disk of the log is full, so this manager accepts only removals",
                            Code::LogDiskFull
                        )
                    }
                }
                // `handed_over` counts the seconds since the last attempt to hand leadership over.
                handed_over = match (now, handed_over) {
                    (Level::Full, None) => hand_over(&raft).await.then_some(0),
                    (Level::Full, Some(waited)) if waited < HAND_OVER_PAUSE.as_secs() as u32 => Some(waited + 1),
                    (Level::Full, Some(_)) | (Level::Enough | Level::Low(_), _) => None,
                };
            }
            if tx.is_closed() {
                return;
            }
            rt::sleep(PAUSE).await;
        }
    });
    rx
}

/// Hands leadership to the voter with the longest log. Among equals it takes the next id after its own, so that two
/// members with full disks do not pass it back and forth. Returns whether it tried.
async fn hand_over(raft: &Raft) -> bool {
    let metrics = raft.metrics().borrow_watched().clone();
    if metrics.state != ServerState::Leader {
        return false;
    }
    let voters = metrics.membership_config.voter_ids().filter(|id| *id != metrics.id);
    let matched = |id: &u64| metrics.replication.as_ref().and_then(|r| r.get(id).cloned().flatten());
    let Some(to) = voters.max_by_key(|id| (matched(id), Reverse(id.wrapping_sub(metrics.id)))) else { return false };
    tracing::warn!(to, "this manager's disk is full: it hands leadership over");
    if let Err(error) = raft.trigger().transfer_leader(to).await {
        tracing::warn!(%error, "leadership was not handed over");
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_comes_at_four_fifths_unless_gigabytes_are_left() {
        let at = |total_bytes, free_bytes| level(Space { total_bytes, free_bytes }, false);
        assert_eq!(at(100 << 20, 21 << 20), Level::Enough);
        assert_eq!(at(100 << 20, 20 << 20), Level::Low(80));
        assert_eq!(at(1 << 40, 5 << 30), Level::Enough);
        assert_eq!(at(1 << 40, 3 << 30), Level::Low(99));
        assert_eq!(at(0, 0), Level::Enough);
        assert_eq!(level(Space { total_bytes: 100, free_bytes: 100 }, true), Level::Full);
    }
}
