//! When the volumes of a service get snapshots, and when they are restored without a user.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};

use super::{Mode, ServiceSpec};
use crate::Invalid;

const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotPolicy {
    /// Zero says that the user wants no schedule, so that its absence is no finding.
    pub every: Option<Duration>,
    pub keep: Option<Duration>,
    /// A shell command that runs in the task before each snapshot.
    pub before: Option<String>,
    /// How long a slot's host may be down before the slot gets its newest snapshot on another.
    pub recover_after: Option<Duration>,
}

impl SnapshotPolicy {
    pub const DEFAULT_KEEP: Duration = DAY.saturating_mul(14);
    const SHORTEST: Duration = Duration::from_secs(10);
    /// restic counts the age of snapshots in hours.
    const SHORTEST_KEEP: Duration = Duration::from_secs(3600);
    const LONGEST: Duration = DAY.saturating_mul(36_500);
    const COMMAND_MAX_BYTES: usize = 4096;
    /// How long a snapshot may take before it counts as late.
    const ALLOWANCE: Duration = Duration::from_secs(300);

    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// The time between two snapshots, if there is a schedule.
    pub fn interval(&self) -> Option<Duration> {
        self.every.filter(|every| !every.is_zero())
    }

    /// The age at which the newest snapshot is late.
    pub fn late_after(&self) -> Option<Duration> {
        self.interval().map(|every| every.saturating_mul(2).saturating_add(Self::ALLOWANCE))
    }

    /// How long snapshots are kept. `None`: all stay, because the user may have removed a longer `keep` with the schedule.
    pub fn retention(&self) -> Option<Duration> {
        self.keep.or(self.interval().map(|_| Self::DEFAULT_KEEP))
    }

    /// Takes the settings that `given` has. An empty command, and a `recover_after` of zero, remove theirs.
    pub fn set(&mut self, given: Self) {
        self.every = given.every.or(self.every);
        self.keep = given.keep.or(self.keep);
        self.before = given.before.or(self.before.take()).filter(|command| !command.is_empty());
        self.recover_after = given.recover_after.or(self.recover_after).filter(|time| !time.is_zero());
    }
}

impl<N> ServiceSpec<N> {
    /// The volumes and directories to which tasks may write, and that no snapshot includes.
    pub fn left_out_of_snapshots(&self) -> BTreeSet<&str> {
        let others = self.mounts().filter(|mount| !mount.read_only && mount.snapshot_source().is_none());
        others.filter_map(|mount| mount.directory().or(mount.kept_source())).collect()
    }

    pub(super) fn check_snapshots(&self) -> Result<(), Invalid> {
        let (policy, shown) = (&self.snapshots, crate::text::duration);
        for (field, time, shortest) in [
            ("snapshot-every", policy.interval(), SnapshotPolicy::SHORTEST),
            ("snapshot-keep", policy.keep, SnapshotPolicy::SHORTEST_KEEP),
            ("recover-after", policy.recover_after, SnapshotPolicy::SHORTEST),
        ] {
            if let Some(time) = time.filter(|time| !(shortest..=SnapshotPolicy::LONGEST).contains(time)) {
                return Err(Invalid::new(
                    field,
                    shown(time),
                    format!("at least {}, and at most 100 years", shown(shortest)),
                ));
            }
        }
        let is_wrong = |it: &&String| it.len() > SnapshotPolicy::COMMAND_MAX_BYTES || it.contains('\0');
        if let Some(command) = policy.before.as_ref().filter(is_wrong) {
            let expected = format!("a command of at most {} bytes, without a NUL", SnapshotPolicy::COMMAND_MAX_BYTES);
            return Err(Invalid::new("snapshot-before", crate::text::cut(command.clone(), 100), expected));
        }
        // In a stack, the data may lie in a volume that the image declares.
        let may_have_volume = self.container.labels.contains_key(crate::label::STACK)
            || self.mounts().any(|mount| mount.snapshot_source().is_some());
        if let Some(every) = policy.interval().filter(|_| !may_have_volume) {
            let why = "snapshots include only named volumes on a host's own disk, and the service mounts none; mount \
                       one, or give 0";
            return Err(Invalid::because("snapshot-every", shown(every), why));
        }
        let Some(after) = policy.recover_after else { return Ok(()) };
        let why = match self.left_out_of_snapshots().first() {
            _ if policy.interval().is_none() => "it restores the newest snapshot, so it needs a schedule".to_owned(),
            _ if self.mode == Mode::Global => "the tasks of a global service never leave their hosts".to_owned(),
            Some(source) => format!("the tasks also write to {source}, which no snapshot includes"),
            None => return Ok(()),
        };
        Err(Invalid::because("recover-after", shown(after), why))
    }
}
