//! Chooses the logs to delete. These functions have no effects.

use serde::{Deserialize, Serialize};
use shoal_common::{ServiceId, Timestamp, WorkloadId, task::LOGS_KEPT_FOR};
use shoal_image::Space;
use std::{
    collections::{BTreeMap, BinaryHeap},
    fmt,
    time::Duration,
};

/// The most that is kept of one task. A log with the default options fits.
pub(super) const TASK_BYTES: u64 = 32 << 20;
/// The most for one slot. That is a week of a job that prints a few lines each minute.
const SLOT_BYTES: u64 = 100 << 20;
const HOST_BYTES: u64 = 1 << 30;
/// Each log counts with at least this size, which limits their number.
pub(super) const LEAST_BYTES: u64 = 8 << 10;
/// A failure after a run of this length begins a new series of failures.
const LONG_RUN: Duration = Duration::from_secs(600);

/// A slot, or one sidecar of a slot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) service: ServiceId,
    /// `web.1`, or `web.1/SIDECAR`.
    pub(super) name: String,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Slot {
    pub(super) logs: BTreeMap<WorkloadId, Log>,
    pub(super) loss: Option<Loss>,
}

pub(super) type Slots = BTreeMap<Key, Slot>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Log {
    pub(super) from: Timestamp,
    pub(super) until: Timestamp,
    pub(super) end: End,
    pub(super) bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Orderly,
    /// Its log usually has the cause of the failures that follow.
    FirstFailure,
    Failure,
}

/// The newest output of a slot that was deleted before its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Loss {
    pub(super) until: Timestamp,
    pub(super) why: Why,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Why {
    Age,
    TaskLimit,
    SlotLimit,
    HostLimit,
    FullDisk,
    Unwritten,
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Age => write!(f, "a host keeps it for {} days", LOGS_KEPT_FOR.as_secs() / 86_400),
            Self::TaskLimit => write!(f, "a host keeps {} MiB of an ended task", TASK_BYTES >> 20),
            Self::SlotLimit => write!(f, "a host keeps {} MiB for each slot", SLOT_BYTES >> 20),
            Self::HostLimit => write!(f, "a host keeps {} GiB for all slots", HOST_BYTES >> 30),
            Self::FullDisk => write!(f, "the disk was nearly full"),
            Self::Unwritten => write!(f, "the host did not store it"),
        }
    }
}

impl Slot {
    /// Whether the failure of this task is the first of a series.
    pub(super) fn failure(&self, id: WorkloadId, ran_for: Duration) -> End {
        let follows_failure = self.logs.range(..id).next_back().is_some_and(|(_, log)| log.end != End::Orderly);
        if follows_failure && ran_for < LONG_RUN { End::Failure } else { End::FirstFailure }
    }
}

pub(super) fn is_expired(until: Timestamp, now: Timestamp) -> bool {
    now.since(until) > LOGS_KEPT_FOR
}

pub(super) fn bytes(slots: &Slots) -> u64 {
    slots.values().flat_map(|slot| slot.logs.values()).map(|log| log.bytes).sum()
}

/// How many of `kept_bytes` the disk needs back. `incoming_bytes` is what pulls are about to write.
pub(super) fn lacking_bytes(space: Space, incoming_bytes: u64, kept_bytes: u64) -> u64 {
    let for_pulls = incoming_bytes.saturating_add(space.reserve_bytes()).saturating_sub(space.free_bytes);
    // An image that would not fit anyway must not cost everybody their logs.
    let for_pulls = if for_pulls <= kept_bytes { for_pulls } else { 0 };
    let for_inodes = if space.lacks_inodes() { kept_bytes / 2 } else { 0 };
    (2 * space.reserve_bytes()).saturating_sub(space.free_bytes).max(for_pulls).max(for_inodes)
}

/// A log that may be deleted. The least goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    is_newest: bool,
    is_first_failure: bool,
    id: WorkloadId,
    bytes: u64,
    key: &'a Key,
}

/// The logs to delete, so that all limits hold and `lacking_bytes` become free.
pub(super) fn surplus(slots: &Slots, now: Timestamp, lacking_bytes: u64) -> Vec<(Key, WorkloadId, Why)> {
    let size = |logs: &[Candidate]| logs.iter().map(|log| log.bytes).sum::<u64>();
    let mut surplus = Vec::new();
    let mut services: BTreeMap<ServiceId, Vec<Candidate>> = BTreeMap::new();
    for (key, slot) in slots {
        let (mut logs, mut spared) = (Vec::new(), 0);
        for (&id, log) in slot.logs.iter().rev() {
            if is_expired(log.until, now) {
                surplus.push((key.clone(), id, Why::Age));
                continue;
            }
            // First failures get half of the room at most, or those of last week would displace today's output.
            let is_first_failure = log.end == End::FirstFailure && spared + log.bytes <= SLOT_BYTES / 2;
            spared += if is_first_failure { log.bytes } else { 0 };
            logs.push(Candidate { is_newest: logs.is_empty(), is_first_failure, id, bytes: log.bytes, key });
        }
        logs.sort_by(|a, b| b.cmp(a));
        let mut total = size(&logs);
        while let Some(log) = logs.pop_if(|_| total > SLOT_BYTES) {
            total -= log.bytes;
            surplus.push((key.clone(), log.id, Why::SlotLimit));
        }
        services.entry(key.service).or_default().extend(logs);
    }
    services.values_mut().for_each(|logs| logs.sort_by(|a, b| b.cmp(a)));
    // The largest service gives way, so that a talkative one does not displace the others.
    let mut largest = BinaryHeap::from_iter(services.iter().map(|(service, logs)| (size(logs), *service)));
    let mut total: u64 = largest.iter().map(|(bytes, _)| bytes).sum();
    let room = bytes(slots).saturating_sub(lacking_bytes).min(HOST_BYTES);
    while total > room
        && let Some((bytes, service)) = largest.pop()
        && let Some(log) = services.get_mut(&service).and_then(Vec::pop)
    {
        surplus.push((log.key.clone(), log.id, if total > HOST_BYTES { Why::HostLimit } else { Why::FullDisk }));
        total -= log.bytes;
        largest.push((bytes - log.bytes, service));
    }
    surplus
}

#[cfg(test)]
mod tests {
    use super::{End::*, *};

    /// The tasks have the ids from 0 on, and each has ended at the time of its id.
    fn slot(service: u64, number: u32, mib: u64, ends: &[End]) -> (Key, Slot) {
        let log =
            |(id, &end)| (WorkloadId(id), Log { from: Timestamp(0), until: Timestamp(id), end, bytes: mib << 20 });
        let key = Key { service: ServiceId(service), name: format!("web.{number}") };
        (key, Slot { logs: (0..).zip(ends).map(log).collect(), loss: None })
    }

    #[test]
    fn the_oldest_logs_go_first_and_a_first_failure_and_the_newest_go_last() {
        let crashes = [Orderly, FirstFailure, Failure, Failure, Failure];
        let flaps = [FirstFailure, FirstFailure, FirstFailure, Orderly, Orderly];
        let (now, later) = (Timestamp(9), Timestamp(2) + LOGS_KEPT_FOR);
        for (ends, mib, now, lacking_mib, ids, why) in [
            (crashes, 20, now, 0, &[][..], Why::Age),
            (crashes, 1, later, 0, &[1, 0], Why::Age),
            (crashes, 1, later, 2, &[1, 0], Why::Age),
            (crashes, 30, now, 0, &[0, 2], Why::SlotLimit),
            (flaps, 30, now, 0, &[0, 1], Why::SlotLimit),
            (crashes, 1, now, 3, &[0, 2, 3], Why::FullDisk),
            (crashes, 1, now, 99, &[0, 2, 3, 1, 4], Why::FullDisk),
        ] {
            let chosen = surplus(&[slot(1, 1, mib, &ends)].into(), now, lacking_mib << 20);
            let chosen = Vec::from_iter(chosen.into_iter().map(|(_, id, why)| (id.0, why)));
            assert_eq!(chosen, Vec::from_iter(ids.iter().map(|id| (*id, why))));
        }
    }

    #[test]
    fn at_the_limit_of_the_host_only_the_largest_service_loses_logs() {
        let slots = (1..=16).map(|n| slot(2, n, 32, &[Orderly; 2])).chain([slot(1, 1, 32, &[Orderly; 3])]);
        let chosen = surplus(&slots.collect(), Timestamp(9), 0);
        let chosen = Vec::from_iter(chosen.into_iter().map(|(key, id, why)| (key.service.0, id.0, why)));
        assert_eq!(chosen, [(2, 0, Why::HostLimit); 3]);
    }

    #[test]
    fn a_failure_is_the_first_after_an_orderly_end_or_a_long_run() {
        let after = |ends: &[End], ran_for| slot(1, 1, 1, ends).1.failure(WorkloadId(9), ran_for);
        assert_eq!(after(&[], Duration::ZERO), FirstFailure);
        assert_eq!(after(&[Failure, Orderly], Duration::ZERO), FirstFailure);
        assert_eq!(after(&[FirstFailure], Duration::ZERO), Failure);
        assert_eq!(after(&[Failure], LONG_RUN), FirstFailure);
    }

    #[test]
    fn logs_give_way_to_a_full_disk_and_to_an_image_that_then_fits() {
        for (free_bytes, incoming, lacking) in [(100, 0, 0), (70, 0, 30), (100, 90, 40), (100, 900, 0)] {
            let space = Space { total_bytes: 1000, free_bytes, total_inodes: 0, free_inodes: 0 };
            assert_eq!(lacking_bytes(space, incoming, 200), lacking);
        }
    }
}
