//! What is wrong with the slots of one service. A slot has at most one fault, and slots with the same fault share a
//! finding.

use shoal_common::{
    TaskId, Timestamp,
    finding::{Code, Severity},
    node::{Availability, Liveness},
    service::Mode,
    task::{DesiredState, Slot, TaskState},
};
use shoal_control::{Reason, SlotState, explain, meets_constraints, slot_states, uneven, wanted_slots};
use shoal_proto::pb;
use shoal_state::{Data, Service, State, Task};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::show::host_name;

/// This many failures in a row are a crash loop.
pub(crate) const CRASH_LOOP_FAILURES: u32 = 3;
/// A crash loop is over once the replacement has run for this long.
pub(crate) const STEADY: Duration = Duration::from_secs(60);
/// How long a failure is shown after its task was replaced.
const RECENT: Duration = Duration::from_secs(300);
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);
const RUN_TIMEOUT: Duration = Duration::from_secs(300);

struct Fault {
    code: Code,
    host: String,
    message: String,
    task: Option<TaskId>,
}

impl Fault {
    fn of(code: Code, task: &Task, state: &State, what: &str) -> Self {
        let message = format!("{} {}", task.name(), what.trim_end_matches([':', ' ']));
        Self { code, host: host_name(state, task.node), message, task: Some(task.id) }
    }
}

/// `are_most_silent` says that one finding covers the tasks of all silent hosts.
pub(crate) fn findings(state: &State, service: &Service, now: Timestamp, are_most_silent: bool) -> Vec<pb::Finding> {
    let mut alike: BTreeMap<Code, Vec<Fault>> = BTreeMap::new();
    for fault in faults(state, service, now, are_most_silent).into_values().chain(on_one_host(state, service)) {
        alike.entry(fault.code).or_default().push(fault);
    }
    if alike.contains_key(&Code::CrashLoop) {
        alike.remove(&Code::TaskFailed);
    }
    // Slots that do not serve use the budget up, and so hold the others back.
    if alike.keys().any(|code| code.severity() == Severity::Error) {
        alike.remove(&Code::TaskBlocked);
    }
    let finding = |faults: &Vec<Fault>| {
        let (Fault { code, host, message, task }, others) = faults.split_first()?;
        let others = match others.len() {
            0 => String::new(),
            1 => " (and 1 more slot)".to_owned(),
            more => format!(" (and {more} more slots)"),
        };
        let workload = task.filter(|_| [Code::CrashLoop, Code::TaskGivenUp].contains(code));
        let finding = pb::Finding::new(code.as_str(), host, service.spec.name.as_str(), format!("{message}{others}"));
        let slot = task.and_then(|id| state.tasks.get(&id)).map(|task| task.slot_name());
        let is_inactive =
            || state.find_node(host).is_some_and(|it| state.is_up(it.id) && it.availability != Availability::Active);
        let remedy = match slot.filter(|slot| *code == Code::DataUnavailable && state.may_have_snapshots(slot)) {
            _ if *code == Code::DataUnavailable && is_inactive() => format!(
                "let {host} take tasks again with 'shoal node update --availability active {host}'; or take a volume off \
                 it with 'shoal volume move'"
            ),
            Some(slot) if state.is_lost_with_cluster(&slot) && !state.is_loss_confirmed() => {
                "join all hosts that are left, and their replacements. If the others are lost: shoal snapshot recover"
                    .to_owned()
            }
            Some(slot) => {
                format!("make {host} and its data available again. If it is lost: shoal snapshot restore {slot}")
            }
            None => finding.remedy.clone(),
        };
        Some(pb::Finding { remedy, workload: workload.map(|id| id.to_string()).unwrap_or_default(), ..finding })
    };
    alike.values().filter_map(finding).collect()
}

/// Runs do not overlap, so one that hangs stops all later ones.
pub(crate) fn overdue(state: &State, service: &Service, due: Timestamp, now: Timestamp) -> Option<pb::Finding> {
    let is_late = now.since(due) >= RUN_TIMEOUT && !service.rests();
    let task = state.tasks_of_service(service.id).find(|task| is_late && task.is_live() && task.has_run())?;
    let (name, minutes) = (service.spec.name.as_str(), now.since(due).as_secs() / 60);
    let message =
        format!("the next run of {name} has waited for {minutes} minutes, because {} still runs", task.name());
    let remedy = format!("read 'shoal service logs {name}'; 'shoal service update --force {name}' begins another run");
    Some(pb::Finding {
        remedy,
        ..pb::Finding::new(Code::TaskStuck.as_str(), &host_name(state, task.node), name, message)
    })
}

/// The fault of each slot that has one. The first that is found counts, so the gravest come first.
fn faults(state: &State, service: &Service, now: Timestamp, are_most_silent: bool) -> BTreeMap<Slot, Fault> {
    let reasons: BTreeMap<TaskId, Reason> = explain(service, state, now);
    let blocked = |task: &Task| reasons.get(&task.id).filter(|it| it.is_blocked).map(|it| it.text.as_str());
    // Each task costs a lookup in a large table, so they are read only once.
    let tasks: Vec<&Task> = state.tasks_of_service(service.id).collect();
    let (silent, known): (Vec<&Task>, Vec<&Task>) = tasks.iter().partition(|task| state.silent_node(task).is_some());
    let states = slot_states(service, state, &reasons);
    let mut found = BTreeMap::new();
    let mut add = |task: &Task, fault: Option<Fault>| {
        if let Some(fault) = fault {
            found.entry(task.slot).or_insert(fault);
        }
    };
    // The task of a global service belongs to its host, which has a finding of its own.
    for task in silent.iter().filter(|it| !are_most_silent && it.is_live() && matches!(it.slot, Slot::Replica(_))) {
        let unknown = |why| Fault::of(Code::TaskUnknown, task, state, &format!("is not replaced: {why}"));
        add(task, without_data(state, service, task).or_else(|| blocked(task).map(unknown)));
    }
    for task in &known {
        // A failed job leaves no slot empty that should serve, so it counts as any other failure.
        let is_given_up = service.spec.job.is_none() && states.get(&task.id) == Some(&SlotState::Ended);
        add(task, if is_given_up { Some(given_up(state, task)) } else { waiting(state, service, task, now) });
    }
    // A paused update has a finding of its own, which covers the slots that are back at their last good version.
    let is_paused = service.update.as_ref().is_some_and(|update| update.state.is_paused());
    let is_back = |task: &&&Task| is_paused && task.is_live() && task.spec_version != service.spec_version;
    let back: BTreeSet<Slot> = known.iter().chain(&silent).filter(is_back).map(|task| task.slot).collect();
    let mut failing = failing_among(tasks.into_iter(), state, service, now);
    failing.retain(|(task, _)| task.spec_version != service.spec_version || !back.contains(&task.slot));
    let (loops, failures): (Vec<_>, Vec<_>) = failing.into_iter().partition(|(_, is_loop)| *is_loop);
    let failed = |code, task: &Task| {
        Fault::of(code, task, state, &format!("has failed{}: {}", in_a_row(task), task.status.message))
    };
    loops.iter().for_each(|(task, _)| add(task, Some(failed(Code::CrashLoop, task))));
    for task in known.iter().filter(|task| task.is_live()) {
        add(task, blocked(task).map(|why| Fault::of(Code::TaskBlocked, task, state, why)));
    }
    failures.iter().for_each(|(task, _)| add(task, Some(failed(Code::TaskFailed, task))));
    known.iter().for_each(|task| add(task, without_lease(state, service, task)));
    found
}

fn in_a_row(task: &Task) -> String {
    task.failures.filter(|n| *n > 1).map(|n| format!(" {n} times in a row")).unwrap_or_default()
}

fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}

fn given_up(state: &State, task: &Task) -> Fault {
    let end = if has_failed(task) { format!("has failed{}", in_a_row(task)) } else { "has ended".to_owned() };
    Fault::of(Code::TaskGivenUp, task, state, &format!("{end}, and is not restarted: {}", task.status.message))
}

/// The fault of a task that does not run yet.
fn waiting(state: &State, service: &Service, task: &Task, now: Timestamp) -> Option<Fault> {
    if !task.is_live() || task.status.state >= TaskState::Running {
        return None;
    }
    let is_pending = task.status.state == TaskState::Pending;
    let is_stuck = now.since(task.created) >= if is_pending { PLACEMENT_TIMEOUT } else { RUN_TIMEOUT };
    let stuck = || {
        let what = format!("is {}: {}", task.status.state.to_string().to_lowercase(), task.status.message);
        Fault::of(Code::TaskStuck, task, state, &what)
    };
    is_pending.then(|| without_data(state, service, task)).flatten().or_else(|| is_stuck.then(stuck))
}

/// The fault of a slot whose next task could not run where its data is.
fn without_data(state: &State, service: &Service, task: &Task) -> Option<Fault> {
    let spec = service.spec_at(task.spec_version).unwrap_or(&service.spec);
    let obstacle = |data: &Data| match state.nodes.get(&data.node).filter(|node| !node.left) {
        None if state.has_host_named(&data.host) => Some("was replaced by a new node of that name"),
        None => Some("is not in the cluster"),
        Some(node) if node.liveness == Liveness::Down => Some("is down"),
        Some(_) if !state.is_present(data) => Some("does not report it"),
        Some(node) => match node.availability {
            Availability::Drain => Some("is drained"),
            Availability::Pause => Some("is paused"),
            Availability::Active => {
                (!meets_constraints(node, &spec.placement)).then_some("does not meet the constraints")
            }
        },
    };
    let mut resting = state.data_of(task.slot_name(), spec).filter(|data| data.lease.is_none());
    let (data, why) = resting.find_map(|data| Some((data, obstacle(data)?)))?;
    let message = format!("{} needs {} on {}, which {why}", task.name(), data.storage.described(), data.host);
    Some(Fault { code: Code::DataUnavailable, host: data.host.clone(), message, task: Some(task.id) })
}

/// The fault of a single writer that has no lease, although the next task of its slot would get one.
fn without_lease(state: &State, service: &Service, task: &Task) -> Option<Fault> {
    let node = task.node.filter(|_| task.is_serving() && task.lease.is_none() && service.spec.job.is_none())?;
    let gets_lease = service.unfinished_update().is_none() && state.lease_for(task, node).is_some();
    // A path counts as shared until the host has checked it.
    let is_checked = || state.local_directories(node, task.spec.mounts()).is_some();
    let what = "writes to shared storage without a lease, so it is not replaced if its host falls silent";
    (gets_lease && is_checked()).then(|| Fault::of(Code::LeaseMissing, task, state, what))
}

/// The fault of a service whose replicas all serve on one host, although a rebalance would move one.
fn on_one_host(state: &State, service: &Service) -> Option<Fault> {
    let Mode::Replicated { replicas: replicas @ 2.. } = service.spec.mode else { return None };
    let is_at_rest = service.rebalances_after.is_none() && service.unfinished_update().is_none();
    let live = || state.tasks_of_service(service.id).filter(|task| task.is_live());
    let node = live().next().filter(|_| is_at_rest && service.spec.job.is_none())?.node?;
    // The first test usually ends at the second task, and the other reads them all.
    if !live().all(|task| task.is_serving() && task.node == Some(node)) || live().count() != replicas as usize {
        return None;
    }
    let (host, other) = (state.hostname(node), state.hostname(uneven::steps(service, state).first()?.to));
    let message = format!("all {replicas} replicas run on {host}, although {other} would take one");
    Some(Fault { code: Code::OnOneHost, host, message, task: None })
}

/// Returns the last failed task of each failing slot, and whether that slot is in a crash loop.
pub fn failing_slots<'a>(state: &'a State, service: &Service, now: Timestamp) -> Vec<(&'a Task, bool)> {
    failing_among(state.tasks_of_service(service.id), state, service, now)
}

fn failing_among<'a>(
    tasks: impl Iterator<Item = &'a Task>,
    state: &State,
    service: &Service,
    now: Timestamp,
) -> Vec<(&'a Task, bool)> {
    let is_in_use =
        |task: &&Task| task.spec_version == service.spec_version || service.former.contains_key(&task.spec_version);
    let mut slots: BTreeMap<Slot, (&Task, Vec<&Task>)> = BTreeMap::new();
    for task in tasks.filter(is_in_use) {
        if has_failed(task) {
            slots.insert(task.slot, (task, Vec::new()));
        } else if let Some((_, later)) = slots.get_mut(&task.slot) {
            later.push(task);
        }
    }
    let failing = |(failed, later): (&'a Task, Vec<&'a Task>)| {
        // The task that holds the slot now: the replacement, or the failed task if it has none. Skip the slot if the
        // replacement is no longer wanted, as after a scale-down.
        let holder = later.last().copied().unwrap_or(failed);
        let is_replaced = holder.spec_version != failed.spec_version;
        if (holder.desired != DesiredState::Running && !later.is_empty())
            || (is_replaced && failed.spec_version != service.spec_version)
        {
            return None;
        }
        // An end that is no failure, as by a reboot, breaks the row of failures. So does another version.
        let is_over = is_replaced || later.iter().any(|task| task.status.state.is_terminal() && task.has_run());
        let runs = holder.status.state == TaskState::Running;
        let is_open = holder.desired == DesiredState::Running && !runs && !is_over;
        let is_steady = is_over || (runs && now.since(holder.status.since) >= STEADY);
        (is_open || now.since(failed.status.since) < RECENT)
            .then_some((failed, !is_steady && failed.failures.is_some_and(|n| n >= CRASH_LOOP_FAILURES)))
    };
    let is_wanted = |slots: &Vec<_>| !slots.is_empty() && wanted_slots(state, service) > 0;
    Some(slots.into_values().filter_map(failing).collect()).filter(is_wanted).unwrap_or_default()
}

#[cfg(test)]
mod tests;
