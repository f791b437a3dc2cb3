//! The start order within a stack: a new version of a service waits until the services that it depends on have reached
//! their milestones.
//!
//! Only the first start of a version waits. Once it has begun, the log says so ([`TaskChange::Begin`]), and the other
//! services no longer affect it. Until then, the service keeps running its former version.

use shoal_common::{
    service::{Milestone, Mode},
    task::{Slot, TaskState},
};
use shoal_state::{Service, State, Task, TaskChange};
use std::collections::BTreeMap;

use super::goal::at_version;
use crate::{board::TaskView, draft::Draft};

/// What the orchestrator does with a service for now.
#[derive(Debug)]
pub(crate) enum Turn {
    Now,
    /// The service has finished waiting. The next decision creates its tasks.
    Next,
    /// The service waits for this reason. Its slots keep their last good version, or have pending tasks.
    Later(String),
    /// The service needs no task until it is due.
    Idle,
    /// The service is a job that has completed with this version before.
    Done,
    /// The service waits, and keeps running this former version.
    AsBefore(Box<Service>),
}

pub(crate) fn turn(service: &Service, tasks: &[TaskView<'_>], state: &State, draft: &mut Draft) -> Turn {
    if service.has_completed_before() {
        return Turn::Done;
    }
    if service.rests() {
        return Turn::Idle;
    }
    if service.waits_for_its_time() {
        return former(service, tasks).map_or(Turn::Idle, |former| Turn::AsBefore(Box::new(former)));
    }
    if service.awaits.is_empty() {
        return Turn::Now;
    }
    let Some(why) = waits_for(service, state) else {
        draft.push(TaskChange::Begin { service: service.id, version: service.version });
        return Turn::Next;
    };
    // The slots of a server know their last good version.
    match former(service, tasks).filter(|_| service.spec.job.is_some()) {
        Some(former) => Turn::AsBefore(Box::new(former)),
        None => Turn::Later(why),
    }
}

/// Says what the service waits for, as in `waits for db to be healthy`. `None` if it waits for nothing.
pub fn waits_for(service: &Service, state: &State) -> Option<String> {
    let missing = service.awaits.iter().filter_map(|(id, until)| {
        let other = state.services.get(id).filter(|other| !has_come(other, *until, state))?;
        let what = match until {
            Milestone::Started => "start",
            Milestone::Healthy => "be healthy",
            Milestone::Completed => "complete",
        };
        Some(format!("{} to {what}", other.spec.name))
    });
    let missing: Vec<String> = missing.collect();
    (!missing.is_empty()).then(|| format!("waits for {}", missing.join(" and ")))
}

fn has_come(service: &Service, until: Milestone, state: &State) -> bool {
    if !service.awaits.is_empty() {
        return false;
    }
    if service.has_completed_before() {
        return true;
    }
    // Nothing would end the wait for a stopped server. But a stopped migration may have done only half of its work.
    if service.spec.is_stopped() {
        return until != Milestone::Completed;
    }
    let wanted = match service.spec.mode {
        Mode::Replicated { replicas } => replicas as usize,
        Mode::Global => 1,
    };
    let is_current = |task: &&Task| task.spec_version == service.spec_version;
    let newest: BTreeMap<Slot, &Task> =
        state.tasks_of_service(service.id).filter(is_current).map(|task| (task.slot, task)).collect();
    let in_state = |states: &[TaskState]| newest.values().filter(|task| states.contains(&task.status.state)).count();
    match until {
        Milestone::Started => {
            in_state(&[TaskState::Starting, TaskState::Running, TaskState::Complete]) >= wanted.min(1)
                || newest.values().any(|task| task.may_recover)
        }
        Milestone::Healthy => in_state(&[TaskState::Running]) >= wanted.min(1),
        Milestone::Completed => {
            let complete = in_state(&[TaskState::Complete]);
            complete >= wanted && complete == newest.len()
        }
    }
}

/// The service at the version of its existing tasks.
fn former(service: &Service, tasks: &[TaskView<'_>]) -> Option<Service> {
    let newest = tasks.iter().filter(|view| view.task.node.is_some()).max_by_key(|view| view.task.id)?;
    let earlier = service.earlier.iter().find(|earlier| earlier.spec_version == newest.task.spec_version)?;
    Some(Service { update: None, ..at_version(service, earlier.spec_version, &earlier.spec) })
}
