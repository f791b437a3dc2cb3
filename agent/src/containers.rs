//! This host's containers by task ID. Standalone containers have task IDs too.

use shoal_common::{
    WorkloadId,
    assignment::{Assignment, ContainerAssignment, TaskAssignment, offline::shared_address},
    container::{Kind, Networking, Wanted},
    guest::Wiring,
    label,
    name::Labels,
    service::RestartCondition,
    task::DesiredState,
};
use shoal_plan::Ns;
use shoal_runtime::{ContainerState, Exit, Runtime};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub(crate) type Containers = BTreeMap<WorkloadId, ContainerState>;

/// The runtime's ID of a container is that of its task, such as `task-7`.
pub(crate) fn id(task: WorkloadId) -> String {
    task.to_string()
}

/// The state of each of our containers. A container whose ID is not a task ID is not ours.
pub(crate) fn of(runtime: &Runtime) -> Containers {
    runtime.pick(|id, state, _| Some((id.parse().ok()?, state.clone()))).into_iter().collect()
}

/// Reads [`label::START`]. Returns 0 if the container has no such label, or has never run.
pub(crate) fn start(runtime: &Runtime, task: WorkloadId, state: Option<&ContainerState>) -> u64 {
    let start = |labels: &Labels| labels.get(label::START)?.parse().ok();
    runtime.labels(&id(task), start).flatten().filter(|_| !state.is_some_and(is_unstarted)).unwrap_or(0)
}

/// Whether the container has a file system, but has never run.
pub(crate) fn is_unstarted(state: &ContainerState) -> bool {
    matches!(state, ContainerState::Exited(exit) if exit.is_unstarted())
}

pub(crate) fn is_alive(state: &ContainerState) -> bool {
    match state {
        ContainerState::Created | ContainerState::Running { .. } => true,
        ContainerState::Exited(_) => false,
    }
}

/// The task of a sidecar. For any other workload, its own ID.
pub(crate) fn task_of(assignment: &Assignment, id: WorkloadId) -> WorkloadId {
    let is_sidecar = assignment.containers.get(&id).is_some_and(|container| container.spec.kind == Kind::Sidecar);
    if is_sidecar { assignment.netns_owner(id) } else { id }
}

/// The network namespace of a task, container or guest. A guest whose runtime moves the link itself has the host's.
pub(crate) fn ns(assignment: &Assignment, id: WorkloadId) -> Ns {
    match assignment.guests.get(&id).map(|guest| guest.spec.wiring) {
        None => Ns::Task(assignment.netns_owner(id)),
        Some(Wiring::Moved) => Ns::Host,
        Some(Wiring::Ours | Wiring::Theirs) => Ns::Guest(id),
    }
}

/// Whether the task has ended and should run again, while the managers have no record of its end. Either a shutdown or a
/// crash of the host has ended it, or its restart policy follows its exit.
pub(crate) fn is_down(task: &TaskAssignment, container: &ContainerState) -> bool {
    let restarts = |exit: &Exit| task.restart.is_some_and(|it| exit.code != 0 || it.condition == RestartCondition::Any);
    matches!(container, ContainerState::Exited(exit) if exit.is_by_host() || restarts(exit)) && task.should_run()
}

/// Whether the container has ended during a user's restart. If its host has ended it, the task has ended as any other would.
pub(crate) fn is_between_starts(task: &TaskAssignment, container: &ContainerState) -> bool {
    task.is_restarting() && matches!(container, ContainerState::Exited(exit) if !exit.is_by_host())
}

/// Whether an ended task keeps its network, to resume without a manager. It does only if nobody else can have its addresses.
fn keeps_network(assignment: &Assignment, task: &TaskAssignment, container: &ContainerState) -> bool {
    task.resumes && is_down(task, container) && shared_address(assignment, task).is_none()
}

/// Which tasks and containers have a network namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Namespaces {
    /// The workloads to connect to their networks: those that run or should run, and guests that exist.
    pub(crate) wanted: BTreeSet<WorkloadId>,
    /// The namespaces to leave alone: their containers still run, but the managers have removed the tasks and reassigned the
    /// addresses.
    pub(crate) held: BTreeSet<WorkloadId>,
    /// Running containers with a self-managed namespace ([`shoal_plan::SelfManaged`]). It must be repaired before their next
    /// start.
    pub(crate) self_managed: BTreeSet<WorkloadId>,
    /// The self-managed namespaces in which no container runs any more, each with the time at which its owner ended.
    pub(crate) vacated: BTreeMap<WorkloadId, u64>,
}

impl Namespaces {
    /// `guests` lists the guests that exist.
    pub(crate) fn of(assignment: &Assignment, containers: &Containers, guests: &BTreeSet<WorkloadId>) -> Self {
        let runs = |id: &WorkloadId| containers.get(id).is_some_and(is_alive);
        // A shared network namespace stays while any container uses it, even if its owner has ended.
        let uses = |(id, c): &(&WorkloadId, &Arc<ContainerAssignment>)| {
            runs(id) || (c.wanted == Wanted::Running && c.spec.kind != Kind::Sidecar)
        };
        let sharing = assignment.containers.iter().filter(uses);
        let shared: BTreeSet<WorkloadId> = sharing.filter_map(|(_, c)| c.spec.networking.shared()).collect();
        let wanted = assignment.tasks.iter().filter(|(id, task)| match containers.get(id) {
            _ if task.container.tuning.host.network => false,
            Some(container) if is_between_starts(task, container) => true,
            Some(container) => is_alive(container) || shared.contains(id) || keeps_network(assignment, task, container),
            None => task.desired == DesiredState::Running || shared.contains(id),
        });
        // A standalone container that has ended may be started again.
        let standalone = assignment.containers.iter().filter(|(id, c)| {
            c.spec.networking != Networking::Host && (c.wanted == Wanted::Running || runs(id) || shared.contains(id))
        });
        let known = |id: &WorkloadId| assignment.tasks.contains_key(id) || assignment.containers.contains_key(id);
        let held = containers.iter().filter(|(id, c)| is_alive(c) && !known(id));
        let wanted = wanted.map(|(id, _)| *id).chain(standalone.map(|(id, _)| *id)).chain(guests.iter().copied());
        let mut all = Self { wanted: wanted.collect(), held: held.map(|(id, _)| *id).collect(), ..Self::default() };
        let tasks = assignment.tasks.iter().map(|(id, task)| (id, &*task.container));
        let owners = assignment.containers.iter().filter(|(id, _)| assignment.netns_owner(**id) == **id);
        let specs = tasks.chain(owners.map(|(id, container)| (id, &container.spec.container)));
        for (id, _) in specs.filter(|(id, spec)| spec.privileges.administers_network() && all.wanted.contains(id)) {
            let is_shared = || assignment.sharing().any(|(owner, other)| owner == *id && runs(&other));
            match containers.get(id) {
                Some(ContainerState::Running { .. }) => drop(all.self_managed.insert(*id)),
                Some(ContainerState::Exited(exit)) if !is_shared() => {
                    all.vacated.insert(*id, exit.finished_at_ms);
                }
                Some(ContainerState::Exited(_) | ContainerState::Created) | None => {}
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    #[test]
    fn a_shared_namespace_lives_until_all_its_containers_have_ended() {
        let owner = ContainerAssignment { wanted: Wanted::Stopped, ..fixture::container(1) };
        let mut other = ContainerAssignment { wanted: Wanted::Running, endpoints: vec![], ..fixture::container(2) };
        other.spec.networking = Networking::Of(WorkloadId(1));
        let with = |other: ContainerAssignment| Assignment {
            containers: [(WorkloadId(1), Arc::new(owner.clone())), (WorkloadId(2), Arc::new(other))].into(),
            ..fixture::assignment(1, &[])
        };
        let running = ContainerState::Running { pid: 1, started_at_ms: 1 };
        let wanted =
            |other, there: &[_]| Namespaces::of(&with(other), &there.iter().cloned().collect(), &[].into()).wanted;
        assert_eq!(wanted(other.clone(), &[]), [1, 2].map(WorkloadId).into());
        other.wanted = Wanted::Stopped;
        assert_eq!(wanted(other.clone(), &[(WorkloadId(2), running)]), [1, 2].map(WorkloadId).into());
        assert!(wanted(other, &[]).is_empty());
    }

    #[test]
    fn a_namespace_lives_until_its_container_has_ended() {
        let mut assignment = fixture::assignment(1, &[1, 2, 3, 4, 5]);
        for ending in [4, 5] {
            Arc::make_mut(assignment.tasks.get_mut(&WorkloadId(ending)).unwrap()).desired = DesiredState::Shutdown;
        }
        let running = ContainerState::Running { pid: 1, started_at_ms: 1 };
        let exited =
            ContainerState::Exited(Exit { code: 0, signal: None, oom: false, finished_at_ms: 1, reason: None });
        let containers = [
            (WorkloadId(2), running.clone()),
            (WorkloadId(3), exited.clone()),
            (WorkloadId(4), running.clone()),
            (WorkloadId(8), ContainerState::Created),
            (WorkloadId(10), exited),
        ];
        let got = Namespaces::of(&assignment, &containers.into(), &[WorkloadId(9)].into());
        // 1 shall start, 2 runs, 3 has ended, 4 is ending, 5 never started. 8 and 10 are no longer assigned. 9 is a
        // guest.
        assert_eq!(got.wanted, [1, 2, 4, 9].map(WorkloadId).into());
        assert_eq!(got.held, [WorkloadId(8)].into());
    }

    #[test]
    fn a_task_keeps_its_namespace_while_it_is_restarted() {
        use shoal_common::task::TaskState;
        for (known, reason, keeps) in [
            (TaskState::Assigned, None, true),
            (TaskState::Assigned, Some(Exit::REBOOTED.to_owned()), false),
            (TaskState::Running, None, false),
        ] {
            let mut assignment = fixture::assignment(1, &[1]);
            let task = Arc::make_mut(assignment.tasks.get_mut(&WorkloadId(1)).unwrap());
            (task.start.number, task.known, task.resumes) = (7, known, false);
            let exited = ContainerState::Exited(Exit { code: 0, signal: None, oom: false, finished_at_ms: 1, reason });
            let got = Namespaces::of(&assignment, &[(WorkloadId(1), exited)].into(), &[].into());
            assert_eq!(got.wanted.contains(&WorkloadId(1)), keeps, "{known}");
        }
    }
}
