//! Decides which heartbeats carry a health report. Managers keep reports only in memory, so each session begins with
//! one.

use shoal_common::Timestamp;
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::Instant;

use crate::Host;

const REPEAT: Duration = Duration::from_secs(10);

/// The time of this session's last health report, with its paths and conditions. All measured figures are left out,
/// because they always differ.
#[derive(Debug, Default)]
pub(super) struct LastHealthReport(Option<(Instant, pb::Checkup)>);

impl LastHealthReport {
    pub(super) fn next(&mut self, host: &Host, certificate_expires: Timestamp) -> Option<pb::Checkup> {
        let found = {
            let found = host.health_report().borrow();
            let symptoms = found.conditions.iter().map(Into::into).collect();
            pb::Checkup { paths: found.paths.probed(), symptoms, drops: found.drops.clone(), ..Default::default() }
        };
        let mut faults = found.clone();
        faults.paths.iter_mut().for_each(|path| (path.loss_permille, path.delay_micros) = (0, 0));
        faults.drops.iter_mut().flat_map(|it| &mut it.connections).for_each(|it| it.count = 0);
        if self.0.as_ref().is_some_and(|(at, sent)| at.elapsed() < REPEAT && *sent == faults) {
            return None;
        }
        self.0 = Some((Instant::now(), faults));
        let space = host.runtime().images().space().ok();
        Some(pb::Checkup {
            time_ms: shoal_rt::clock::now().0,
            disk_total_bytes: space.map_or(0, |space| space.total_bytes),
            disk_free_bytes: space.map_or(0, |space| space.free_bytes),
            certificate_expires_ms: certificate_expires.0,
            load: host.history().borrow().load,
            rename_failures: host.runtime().rename_failures(),
            lacks_restic: !shoal_restic::is_installed(),
            ..found
        })
    }
}
