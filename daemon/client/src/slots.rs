//! How the slots of a service stand. Managers say that from release 0.4 on, and this module derives it for earlier ones.

use shoal_common::{
    service::{Mount, MountSource, RestartCondition, ServiceSpec, UpdateState},
    task::TaskState,
};
use shoal_proto::pb::{self, SlotState};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};
use tonic::Status;

use crate::{
    Client,
    convergence::{ParsedTask, restart},
    state::{ClaimExt as _, TaskExt as _},
    volumes, wait,
};

/// The tasks of a service, each with its `slot_state`.
pub async fn tasks(client: &Client, service: &pb::Service) -> Result<Vec<pb::Task>, Status> {
    let tasks = wait::tasks(client, service.spec.as_ref().map_or("", |spec| &spec.name), "").await?;
    Ok(with_states(service, &tasks).into_owned())
}

/// Whether nothing runs, and `up` or `compose start` has to start the service again. A slot that has used up its attempts needs a
/// user's decision.
pub fn has_ended(service: &pb::Service, tasks: &[pb::Task]) -> bool {
    let starts_again = |task: &pb::Task| {
        task.slot_state() == SlotState::Ended
            && (task.state() == Some(TaskState::Complete) || restart(service) == RestartCondition::None)
    };
    tasks.iter().any(starts_again) && tasks.iter().all(|task| task.state().is_some_and(TaskState::is_terminal))
}

/// Whether an exit with 0 fails no deploy, although the slot counts as ended. A command that runs once often inherits the health
/// check of a server, and its file then says `restart: "no"`.
pub fn may_end(service: &pb::Service) -> bool {
    restart(service) == RestartCondition::None
        && service.spec.iter().all(|it| it.publish.is_empty() && it.routes.is_empty())
}

/// Whether a task of the service's newest version may change data so that the version `before` cannot use it.
pub async fn may_convert_data(client: &Client, service: &pb::Service, before: &pb::Service) -> Result<bool, Status> {
    if let Some(answer) = service.may_convert_data {
        return Ok(answer);
    }
    let Some(spec) = typed(service) else { return Ok(true) };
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
    let claims = volumes::claims(client, "").await?;
    Ok(spec.mounts().any(writes) || claims.iter().any(is_written))
}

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
    let (condition, is_server) = (restart(service), typed(service).is_some_and(|spec| spec.is_server()));
    let is_updating =
        service.update.as_ref().and_then(|it| it.state.parse().ok()).is_some_and(UpdateState::is_under_way);
    let state = |it: ParsedTask<'_>| match it.state {
        state if state.is_terminal() && it.task.is_blocked => SlotState::Ended,
        state if !it.wanted || (state.is_terminal() && newest[&it.slot] != it.task.id) => SlotState::Past,
        _ if it.task.is_unknown && it.task.is_blocked => SlotState::Stranded,
        TaskState::Pending if !it.message().is_empty() && lost.contains(&it.slot) => SlotState::Stranded,
        TaskState::Running if !it.task.is_unknown => SlotState::Serving,
        TaskState::Complete if condition != RestartCondition::Any && !is_server => SlotState::Completed,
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

fn typed(service: &pb::Service) -> Option<ServiceSpec<String>> {
    service.spec.clone()?.try_into().ok()
}
