//! Decides which heartbeats carry a health report. Managers keep reports only in memory, so each session begins with
//! one.

use shoal_common::Timestamp;
use shoal_proto::pb;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

use crate::Host;

const REPEAT: Duration = Duration::from_secs(10);
/// A shorter time without a session is not reported. It outlasts an election.
const NO_SESSION_AFTER: Duration = Duration::from_secs(10);
/// How many sizes of snapshots a report has. Where the largest fit, the others do.
const SIZES_MAX: usize = 16;

/// The time of this session's last health report, with its paths and conditions. All measured figures are left out,
/// because they always differ.
#[derive(Debug, Default)]
pub(super) struct LastHealthReport(Option<(Instant, pb::Checkup)>);

impl LastHealthReport {
    pub(super) fn next(&mut self, host: &Host, certificate_expires: Timestamp) -> Option<pb::Checkup> {
        let found = {
            let found = host.health_report().borrow();
            let [symptoms, notes] = [&found.conditions, &found.notes].map(|all| all.iter().map(Into::into).collect());
            pb::Checkup {
                paths: found.paths.probed(),
                symptoms,
                notes,
                drops: found.drops.clone(),
                empty_snapshots: host.snapshot_contents().empty(),
                ..Default::default()
            }
        };
        let mut faults = found.clone();
        faults.paths.iter_mut().for_each(|path| (path.loss_permille, path.delay_micros) = (0, 0));
        faults.drops.iter_mut().flat_map(|it| &mut it.connections).for_each(|it| it.count = 0);
        if self.0.as_ref().is_some_and(|(at, sent)| at.elapsed() < REPEAT && *sent == faults) {
            return None;
        }
        self.0 = Some((Instant::now(), faults));
        let (space, scheduled) = (host.runtime().images().space().ok(), scheduled(host));
        Some(pb::Checkup {
            time_ms: shoal_rt::clock::now().0,
            disk_total_bytes: space.map_or(0, |space| space.total_bytes),
            disk_free_bytes: space.map_or(0, |space| space.free_bytes),
            certificate_expires_ms: certificate_expires.0,
            load: host.history().borrow().load,
            rename_failures: host.runtime().rename_failures(),
            volume_spare_bytes: host.runtime().space_of_volumes().ok().map(|space| space.spare_bytes()),
            snapshot_bytes: largest(host.runtime().snapshot_bytes(&scheduled)),
            filled_snapshot_bytes: largest(host.snapshot_contents().filled_bytes(&scheduled)),
            no_session: host.standing().unconnected_for(NO_SESSION_AFTER).unwrap_or_default(),
            lacks_restic: !shoal_restic::is_installed(),
            ..found
        })
    }
}

/// The slots with a schedule of snapshots.
fn scheduled(host: &Host) -> BTreeSet<String> {
    let assignment = host.assignment();
    assignment.node.iter().flat_map(|node| &node.snapshots.mirrored).map(ToString::to_string).collect()
}

fn largest(sizes: BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by_key(|(_, bytes)| Reverse(*bytes));
    sizes.into_iter().take(SIZES_MAX).collect()
}
