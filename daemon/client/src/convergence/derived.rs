//! Derives from a service and its tasks what managers say themselves from release 0.4 on. Only earlier managers need this.

use shoal_common::{
    service::{Mount, MountSource, RestartCondition, ServiceSpec, UpdateState},
    task::TaskState,
};
use shoal_proto::pb::{self, SlotState};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use super::reported::{ParsedTask, restart};
use crate::state::ClaimExt as _;

/// The tasks, each with its `slot_state`.
pub(crate) fn with_states<'t>(service: &pb::Service, tasks: &'t [pb::Task]) -> Cow<'t, [pb::Task]> {
    if tasks.iter().all(|task| task.slot_state != SlotState::Unspecified as i32) {
        return Cow::Borrowed(tasks);
    }
    let parsed = || tasks.iter().filter_map(ParsedTask::of);
    let lost = BTreeSet::from_iter(parsed().filter(|it| it.state == TaskState::Orphaned).map(|it| it.slot));
    let mut newest = BTreeMap::new();
    for it in parsed() {
        let id = newest.entry(it.slot).or_default();
        *id = it.task.id.max(*id);
    }
    let (condition, must_go_on) = (restart(service), typed(service).is_some_and(|spec| spec.must_go_on()));
    let is_updating =
        service.update.as_ref().and_then(|it| it.state.parse().ok()).is_some_and(UpdateState::is_under_way);
    let state = |it: ParsedTask<'_>| match it.state {
        state if state.is_terminal() && it.task.is_blocked => SlotState::Ended,
        state if !it.wanted || (state.is_terminal() && newest[&it.slot] != it.task.id) => SlotState::Past,
        _ if it.task.is_unknown && it.task.is_blocked => SlotState::Stranded,
        TaskState::Pending if !it.message().is_empty() && lost.contains(&it.slot) => SlotState::Stranded,
        TaskState::Running if !it.task.is_unknown => SlotState::Serving,
        TaskState::Complete if condition != RestartCondition::Any && !must_go_on => SlotState::Completed,
        TaskState::Complete if condition != RestartCondition::Any && !is_updating => SlotState::Ended,
        state if state.is_terminal() && (service.next_run_ms > 0 || service.has_completed_before) => SlotState::Past,
        _ => SlotState::Starting,
    };
    let with_state = |task: &pb::Task| pb::Task {
        slot_state: ParsedTask::of(task).map_or(SlotState::Past, state).into(),
        ..task.clone()
    };
    tasks.iter().map(with_state).collect()
}

/// Stands in for `may_convert_data` of a service.
pub(crate) fn may_convert_data(service: &pb::Service, before: &pb::Service, claims: &[pb::Claim]) -> bool {
    let Some(spec) = typed(service) else { return true };
    let has_same_image = before.spec.iter().flat_map(|it| &it.container).any(|it| it.image == spec.container.image);
    let is_harmless = |mount: &Mount| mount.read_only || (has_same_image && mount.merged_upload().is_some());
    let writes = |mount: &Mount| {
        !is_harmless(mount)
            && (mount.directory().is_some()
                || matches!(mount.source, MountSource::Volume(_) | MountSource::Template(_)))
    };
    let is_spared =
        |claim: &pb::Claim| spec.mounts().any(|it| is_harmless(it) && it.kept_source() == Some(&claim.volume));
    let is_written = |claim: &pb::Claim| claim.used && claim.service() == spec.name.as_str() && !is_spared(claim);
    spec.mounts().any(writes) || claims.iter().any(is_written)
}

fn typed(service: &pb::Service) -> Option<ServiceSpec<String>> {
    service.spec.clone()?.try_into().ok()
}
