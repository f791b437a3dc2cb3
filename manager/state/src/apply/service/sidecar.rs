//! Records the failures of sidecars, and decides which of them count against an update.

use shoal_common::{LogIndex, Name, Timestamp, container::Phase, service::Sidecar};
use std::collections::BTreeSet;

use crate::{
    apply::Entry,
    command::ContainerReport,
    migration,
    state::{Service, SidecarFailure, State, Task},
};

impl State {
    /// The task and the name of the sidecar that a report is about, if the report would change their record. A host reports a
    /// sidecar as restarting for as long as it is failing.
    pub fn sidecar_news(&self, report: &ContainerReport) -> Option<(&Task, &Name)> {
        // The ids of a task's sidecars follow its own.
        let (_, task) = self.tasks.get_prev(&report.container).filter(|_| self.level >= migration::WATCHES_SIDECARS)?;
        let (_, Sidecar { name, .. }) = task.sidecars().find(|(id, _)| *id == report.container)?;
        let was_failing = task.failed_sidecars.get(name).is_some_and(|failure| failure.is_failing);
        let is_news = was_failing != (report.phase == Phase::Restarting);
        (is_news && task.node == Some(report.node) && task.is_live()).then_some((&**task, name))
    }

    pub(in crate::apply) fn note_sidecar(&mut self, entry: Entry, report: &ContainerReport) -> bool {
        let Some((task, name)) = self.sidecar_news(report).map(|(task, name)| (task.id, name.clone())) else {
            return false;
        };
        let is_failing = report.phase == Phase::Restarting;
        self.change_task(task, |task| {
            let first = task.failed_sidecars.get(&name).map_or(entry.at, |failure| failure.first);
            task.failed_sidecars.insert(name, SidecarFailure { first, is_failing });
        })
    }

    /// See [`crate::UpdateStatus::watched_sidecars`]. `good` is the last good version of `before`. The comparison is with that
    /// version, so that a second try of a broken release fails like the first.
    pub(super) fn sidecars_to_watch(
        &self,
        before: &Service,
        good: Option<LogIndex>,
        next: &Service,
        now: Timestamp,
    ) -> BTreeSet<Name> {
        if self.level < migration::WATCHES_SIDECARS {
            return BTreeSet::new();
        }
        let (version, monitor) = (good.unwrap_or(before.spec_version), next.spec.update.monitor);
        let old = before.spec_at(version).unwrap_or(&before.spec);
        let tasks = || self.tasks_of_service(before.id).filter(|task| task.spec_version == version);
        let has_lasted = |task: &Task| {
            let until = if task.is_live() { now } else { task.status.since };
            task.records_sidecars && task.started.is_some_and(|started| until.since(started) >= monitor)
        };
        // A sidecar that fails at about the end of the monitor time may do so a little earlier in the next task.
        let has_failed_in = |task: &Task, name: &Name| {
            task.failed_sidecars.get(name).is_some_and(|it| it.is_failing)
                || task.has_early_failure(name, monitor.saturating_mul(2))
        };
        let has_worked = |name: &Name| tasks().any(has_lasted) && !tasks().any(|task| has_failed_in(task, name));
        let watched = next.spec.sidecars.iter().filter(|it| !old.sidecars.contains(it) || has_worked(&it.name));
        watched.map(|sidecar| sidecar.name.clone()).collect()
    }
}
