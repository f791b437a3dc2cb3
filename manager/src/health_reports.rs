//! The latest health reports of the hosts that this manager serves. They change too often for the log, and no decision needs them.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::{NodeId, text};
use shoal_proto::pb;
use shoal_rt::clock;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// An older report is ignored. Hosts repeat theirs with the first heartbeat after 10 s, and heartbeats are rarer in a
/// large cluster.
const MAX_AGE: Duration = Duration::from_secs(40);
/// How many paths, conditions and drops are kept of one report.
const MAX: usize = 64;
const TEXT_MAX_BYTES: usize = 512;

/// Clones share the data.
#[derive(Debug, Clone, Default)]
pub(crate) struct HealthReports(Arc<Mutex<BTreeMap<NodeId, (Instant, pb::HeardCheckup)>>>);

impl HealthReports {
    pub(crate) fn record(&self, node: NodeId, mut report: pb::Checkup) {
        report.paths.truncate(MAX);
        report.symptoms.truncate(MAX);
        report.notes.truncate(MAX);
        report.drops.truncate(MAX);
        let failures = std::mem::take(&mut report.rename_failures).into_iter().take(MAX);
        report.rename_failures =
            failures.map(|(volume, why)| (text::cut(volume, TEXT_MAX_BYTES), text::cut(why, TEXT_MAX_BYTES))).collect();
        for by_slot in [&mut report.snapshot_bytes, &mut report.filled_snapshot_bytes, &mut report.empty_snapshots] {
            let kept = std::mem::take(by_slot).into_iter().take(MAX);
            *by_slot = kept.map(|(slot, number)| (text::cut(slot, TEXT_MAX_BYTES), number)).collect();
        }
        let drops = report
            .drops
            .iter_mut()
            .flat_map(|it| &mut it.connections)
            .flat_map(|it| [&mut it.from, &mut it.to, &mut it.port]);
        let texts = report
            .symptoms
            .iter_mut()
            .chain(&mut report.notes)
            .flat_map(|symptom| [&mut symptom.code, &mut symptom.message]);
        for text in
            texts.chain([&mut report.no_session]).chain(drops).chain(report.paths.iter_mut().map(|path| &mut path.code))
        {
            *text = text::cut(std::mem::take(text), TEXT_MAX_BYTES);
        }
        // Cloning frees the spare capacity that the truncation has left.
        let heard =
            pb::HeardCheckup { node: node.0, checkup: Some(report.clone()), age_ms: 0, heard_ms: clock::now().0 };
        let mut all = self.all();
        if all.insert(node, (Instant::now(), heard)).is_none() && all.len().is_power_of_two() {
            all.retain(|_, (at, _)| at.elapsed() < MAX_AGE);
        }
    }

    pub(crate) fn recent(&self) -> Vec<pb::HeardCheckup> {
        let aged = |(at, heard): &(Instant, pb::HeardCheckup)| {
            let age_ms = at.elapsed().as_millis().try_into().ok().filter(|_| at.elapsed() < MAX_AGE)?;
            Some(pb::HeardCheckup { age_ms, ..heard.clone() })
        };
        self.all().values().filter_map(aged).collect()
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Instant, pb::HeardCheckup)>> {
        self.0.lock()
    }
}
