//! The laws. They judge by the log and by the processes of the hosts, and use none of the orchestrator's code.
//!
//! - **A.** No decision takes the serving replicas below `replicas - parallelism`, or below `replicas` with start-first.
//!   Stateless replicas without a host that answers do not count, as long as another one serves.
//! - **B.** No slot gets a failed version outside an update that is under way.
//! - **C.** A stop-first slot with data never has two running processes on that data.
//! - **D.** A slot never starts on other data than its own.
//! - **E.** At rest, each slot has reached its goal or says why not. Once all is repaired, each has reached it.
//! - **J.** A slot of a job without restarts gives a host one task, until a user changes the job.
//!
//! The tasks that a drain names or forces end by the user's command, and not by a decision.

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{
    LogIndex, ServiceId, TaskId, Timestamp,
    data::SlotName,
    node::{Availability, Liveness},
    service::{Mode, RestartCondition, UpdateOrder, UpdateState},
    task::{Slot, TaskState},
};
use shoal_control::explain;
use shoal_state::{Service, State, Task};

use super::{facts, host::Host};

/// What the laws remember of a history.
#[derive(Debug, Clone, Default)]
pub(super) struct Ledger {
    /// The services that had a working version when their unfinished update began.
    have_worked: BTreeSet<ServiceId>,
    /// The versions that have served in a slot for the monitor time.
    passed: BTreeSet<(ServiceId, Slot, LogIndex)>,
    /// The versions whose update has been paused or rolled back, and has not completed since.
    failed: BTreeSet<(ServiceId, LogIndex)>,
    /// The data with which each slot has served.
    data: BTreeMap<SlotName, u64>,
    /// The data that users have given up, oldest first, each with the newest task of that time. A host may start such a task
    /// before it hears of that.
    abandoned: Vec<(SlotName, TaskId, Option<u64>)>,
    /// The services that have asked the user to choose their data, after all was repaired.
    awaits_choice: BTreeSet<ServiceId>,
    /// The tasks of which a drain has told its user that they stop.
    pub(super) listed: BTreeSet<TaskId>,
    /// The slots of jobs without restarts in which a task has got a host.
    started: BTreeSet<(ServiceId, Slot, LogIndex)>,
    /// How many tasks decisions have ended.
    pub(super) ended: usize,
}

fn serves(task: &Task, state: &State) -> bool {
    let is_heard = task.node.and_then(|node| state.nodes.get(&node)).is_some_and(|it| it.liveness != Liveness::Down);
    task.is_live() && task.status.state == TaskState::Running && is_heard
}

fn serving(service: &Service, state: &State) -> usize {
    let tasks = state.tasks_of_service(service.id).filter(|task| serves(task, state));
    tasks.map(|task| task.slot).collect::<BTreeSet<_>>().len()
}

fn update_state(service: &Service) -> Option<UpdateState> {
    service.update.as_ref().map(|update| update.state)
}

impl Ledger {
    /// Called before a user changes a service.
    pub(super) fn note_update(&mut self, state: &State, id: ServiceId) {
        self.started.retain(|(service, ..)| *service != id);
        let service = &state.services[&id];
        if service.unfinished_update().is_none() {
            match service.update.is_some() || serving(service, state) > 0 {
                true => self.have_worked.insert(id),
                false => self.have_worked.remove(&id),
            };
        }
    }

    pub(super) fn observe(&mut self, state: &State, now: Timestamp) {
        for task in state.tasks.values().filter(|task| serves(task, state)) {
            let monitor = state.services[&task.service].spec.update.monitor;
            if task.started.is_some_and(|started| now.since(started) >= monitor) {
                self.passed.insert((task.service, task.slot, task.spec_version));
            }
        }
    }

    pub(super) fn check_decision(&mut self, before: &State, after: &State) -> Result<(), String> {
        let runs_once = |it: &&Service| it.spec.job.is_some() && it.spec.restart.condition == RestartCondition::None;
        for task in before.services.values().filter(runs_once).flat_map(|job| after.tasks_of_service(job.id)) {
            let is_placed = task.node.is_some() && before.tasks.get(&task.id).is_none_or(|it| it.node.is_none());
            if is_placed && !self.started.insert((task.service, task.slot, task.spec_version)) {
                return Err(format!("law J: {} starts a second time", task.name()));
            }
        }
        for service in before.services.values().filter(|service| service.spec.job.is_none()) {
            let name = &service.spec.name;
            let (had, has) = (serving(service, before), serving(service, after));
            self.ended += had.saturating_sub(has);
            if let Mode::Replicated { replicas } = service.spec.mode {
                let policy = if update_state(service) == Some(UpdateState::RollbackStarted) {
                    service.spec.rollback
                } else {
                    service.spec.update
                };
                let spare = if policy.order == UpdateOrder::StartFirst { 0 } else { policy.parallelism };
                let slots = |test: &dyn Fn(&Task) -> bool| {
                    BTreeSet::from_iter(
                        before.tasks_of_service(service.id).filter(|it| it.is_live() && test(it)).map(|it| it.slot),
                    )
                };
                let is_stalled =
                    |task: &Task| task.status.state < TaskState::Running && facts::is_on_stalled_host(task, before);
                let has_host =
                    |task: &Task| task.node.is_some() && !facts::is_on_silent_host(task, before) && !is_stalled(task);
                let lost = slots(&|_| true).difference(&slots(&has_host)).count();
                let excused = if has > 0 && service.spec.container.mounts.is_empty() { lost } else { 0 };
                let is_listed = |task: &&Task| serves(task, before) && self.listed.contains(&task.id);
                let listed = before.tasks_of_service(service.id).filter(is_listed);
                let stopped = listed.filter(|task| after.tasks.get(&task.id).is_none_or(|it| !it.is_live())).count();
                if has + stopped < had && has + stopped + excused < replicas.saturating_sub(spare) as usize {
                    return Err(format!("law A: a decision leaves {has} of {replicas} replicas of {name}"));
                }
            }
            let is_under_way = update_state(service).is_some_and(UpdateState::is_under_way);
            let mut created = after.tasks_of_service(service.id).filter(|task| !before.tasks.contains_key(&task.id));
            let has_failed = |task: &&Task| {
                self.failed.contains(&(service.id, task.spec_version))
                    && !self.passed.contains(&(service.id, task.slot, task.spec_version))
            };
            if let Some(task) =
                created.find(has_failed).filter(|_| !is_under_way && self.have_worked.contains(&service.id))
            {
                return Err(format!("law B: {} gets the failed version {}", task.name(), task.spec.container.image));
            }
            let now = &after.services[&service.id];
            match update_state(now) {
                Some(UpdateState::Completed | UpdateState::RollbackCompleted) => {
                    self.failed.remove(&(now.id, now.spec_version))
                }
                // A return to the last good version may fail too. There is no better one then.
                _ if now.update.as_ref().is_some_and(|update| update.good == Some(service.spec_version)) => false,
                Some(state) if state.is_paused() || now.version != service.version => {
                    self.failed.insert((now.id, service.spec_version))
                }
                Some(_) | None => false,
            };
        }
        Ok(())
    }

    /// Records the data of a task that its host reports as running.
    pub(super) fn note_data(&mut self, task: &Task, data: Option<u64>) {
        self.data.extend(data.map(|data| (task.slot_name(), data)));
    }

    pub(super) fn abandon(&mut self, slot: &SlotName, state: &State) {
        let data = self.data.remove(slot);
        self.abandoned.extend(state.tasks.keys().max().map(|newest| (slot.clone(), *newest, data)));
    }

    pub(super) fn check_start(&self, task: &Task, data: u64) -> Result<(), String> {
        let slot = task.slot_name();
        let abandoned = self.abandoned.iter().find(|(of, newest, _)| *of == slot && task.id <= *newest);
        match self.data.get(&slot) {
            Some(_) if abandoned.is_some_and(|(_, _, former)| *former == Some(data)) => Ok(()),
            Some(own) if *own != data => Err(format!("law D: {} of {} starts on other data", task.id, task.name())),
            Some(_) | None => Ok(()),
        }
    }
}

pub(super) fn data_has_one_writer(hosts: &[Host], clock: u64) -> Result<(), String> {
    let writers =
        || hosts.iter().flat_map(|host| host.processes.values()).filter(|it| it.data.is_some() && it.runs(clock));
    for (nth, one) in writers().enumerate() {
        if let Some(other) = writers().skip(nth + 1).find(|other| other.data == one.data) {
            return Err(format!(
                "law C: {} and {} of {} write to the same data",
                one.task.id,
                other.task.id,
                one.task.name()
            ));
        }
    }
    Ok(())
}

/// Whether a live task is where it should be, and has the version that it should have.
fn is_right(task: &Task, service: &Service, state: &State) -> bool {
    let Some(node) = task.node.and_then(|node| state.nodes.get(&node)) else { return false };
    let is_paused = update_state(service).is_some_and(UpdateState::is_paused);
    // A global service leaves its task on a paused host alone.
    let is_left = service.spec.mode == Mode::Global && node.availability == Availability::Pause;
    node.liveness != Liveness::Down
        && node.availability != Availability::Drain
        && service.spec_at(task.spec_version).map_or(service.is_scheduled(), |spec| facts::suits(node, spec))
        && (task.spec_version == service.spec_version
            || is_paused
            || is_left
            || service.is_scheduled()
            || service.unfinished_update().is_some())
}

pub(super) fn each_slot_is_at_its_goal_or_says_why(state: &State, now: Timestamp) -> Result<(), String> {
    for service in state.services.values() {
        let (reasons, tasks) = (explain(service, state, now), || state.tasks_of_service(service.id));
        let is_explained = |task: &&Task| match task.status.state {
            TaskState::Pending => !task.status.message.is_empty(),
            TaskState::Complete => true,
            _ => reasons.contains_key(&task.id) || (task.is_live() && is_right(task, service, state)),
        };
        let explained: BTreeSet<Slot> = tasks().filter(is_explained).map(|task| task.slot).collect();
        if let Some(task) = tasks().find(|task| task.is_live() && !explained.contains(&task.slot)) {
            return Err(format!("law E: {} of {} is not at its goal, and does not say why", task.id, task.name()));
        }
        let is_replicated = service.spec.mode != Mode::Global && service.spec.job.is_none();
        if is_replicated && explained.len() < facts::scale(service, state) {
            return Err(format!("law E: {} lacks a task, and does not say why", service.spec.name));
        }
    }
    Ok(())
}

impl Ledger {
    /// Whether every service has all of its replicas at its newest version. A slot may wait for the user to choose its data.
    pub(super) fn has_recovered(&mut self, state: &State, now: Timestamp) -> Result<(), String> {
        const CHOICE: &str = "waits for a choice";
        for service in state.services.values() {
            let tasks = || state.tasks_of_service(service.id).filter(|task| !task.status.state.is_terminal());
            let wanted = facts::scale(service, state);
            if tasks().any(|task| task.status.message.contains(CHOICE))
                || service.update.as_ref().is_some_and(|update| update.message.contains(CHOICE))
                || explain(service, state, now).values().any(|reason| reason.text.contains(CHOICE))
            {
                self.awaits_choice.insert(service.id);
            }
            let is_done = match service.spec.job {
                Some(_) if service.is_scheduled() => true,
                Some(_) => {
                    let newest =
                        state.tasks_of_service(service.id).filter(|it| it.spec_version == service.spec_version);
                    let complete = newest.filter(|task| task.status.state == TaskState::Complete);
                    BTreeSet::from_iter(complete.map(|task| task.slot)).len() == wanted
                }
                None if self.awaits_choice.contains(&service.id) => true,
                None => {
                    tasks().all(|task| serves(task, state) && task.spec_version == service.spec_version)
                        && tasks().count() == wanted
                        && update_state(service) == Some(UpdateState::Completed)
                        && service.spec.container.image == "good-last"
                        && (service.former.len(), service.rebalances_after) == (0, None)
                }
            };
            if !is_done {
                let tasks = Vec::from_iter(tasks().map(|task| (task.id, task.spec_version, task.node, &task.status)));
                return Err(format!("law E: {} has not recovered: {:?}, {tasks:?}", service.spec.name, service.update));
            }
        }
        match state.preparations.is_empty() {
            true => Ok(()),
            false => Err(format!("law E: preparations are left: {:?}", state.preparations)),
        }
    }
}
