//! How the start and the end of a container affect the others that share its network stack.
//!
//! The end of a task is reported only after the end of everything that uses its addresses.

use shoal_common::{Name, WorkloadId, assignment::Assignment, container::Kind, health::Health};
use shoal_runtime::ContainerState;
use std::collections::BTreeMap;

use super::{
    assigned::Assigned,
    life::{End, Life, Tie},
    step::{Goal, Image, Restart},
};
use crate::containers::{Containers, is_alive};

/// For each owner of a network stack, the containers that share it.
pub(super) type Sharing = BTreeMap<WorkloadId, Vec<WorkloadId>>;

pub(super) fn sharing(assignment: &Assignment) -> Sharing {
    let mut all = Sharing::new();
    for (owner, id) in assignment.sharing() {
        all.entry(owner).or_default().push(id);
    }
    all
}

/// The current state from which a [`Tie`] is computed.
pub(super) struct Group<'a> {
    pub(super) assignment: &'a Assignment,
    pub(super) containers: &'a Containers,
    pub(super) lives: &'a BTreeMap<WorkloadId, Life>,
    pub(super) sharing: &'a Sharing,
}

impl Group<'_> {
    pub(super) fn tie(&self, id: WorkloadId) -> Tie {
        let Some(others) = self.sharing.get(&id) else {
            return Tie { end: self.end(id), waits_for: self.awaited_member(id), ..Tie::default() };
        };
        let sidecars = || others.iter().filter_map(|id| Some((*id, self.sidecar(*id)?)));
        Tie {
            end: None,
            waits_for: sidecars().find(|(id, _)| !self.is_ready(*id) && self.last_exit(*id) != Some(0)).map(
                |(id, name)| match self.sidecar_problem(id) {
                    Some(why) => format!("{name}, which {why}"),
                    None => name.to_string(),
                },
            ),
            sidecar_problem: sidecars()
                .find_map(|(id, name)| Some(format!("its sidecar {name} {}", self.sidecar_problem(id)?))),
            failure: self.failure(id),
            is_in_use: others.iter().any(|id| self.is_alive(*id)),
        }
    }

    /// The first sidecar that this member of a group waits for. So it starts, also again, only behind a VPN that works.
    fn awaited_member(&self, id: WorkloadId) -> Option<String> {
        let after = self.assignment.containers.get(&id)?.after.as_ref()?;
        let others = self.sharing.get(&self.assignment.netns_owner(id))?.iter().filter(|other| !self.is_ready(**other));
        others.filter_map(|other| self.sidecar(*other)).find(|name| after.contains(name)).map(ToString::to_string)
    }

    /// The exit code of a sidecar that its restart policy does not start again.
    fn last_exit(&self, id: WorkloadId) -> Option<i32> {
        let ContainerState::Exited(exit) = self.containers.get(&id)? else { return None };
        let restart = Restart {
            mode: self.assignment.containers.get(&id)?.spec.restart,
            count: self.lives.get(&id)?.run.restarts,
        };
        (!restart.follows_exit(exit)).then_some(exit.code)
    }

    /// Why a sidecar of this task cannot start.
    fn failure(&self, id: WorkloadId) -> Option<String> {
        let why = |id: &WorkloadId| {
            let (name, life) = (self.sidecar(*id)?, self.lives.get(id)?);
            let is_needed =
                || self.assignment.containers.get(id).is_some_and(|it| it.after.as_ref().is_some_and(Vec::is_empty));
            if let Some(code) = self.last_exit(*id).filter(|code| *code != 0 || is_needed()) {
                return Some(format!("its sidecar {name} has ended with {code}"));
            }
            let why = match (&life.failure, &life.image) {
                (Some(failure), _) => &failure.why,
                (None, Image::Missing(why)) => why,
                (None, Image::Unknown | Image::Here) => return None,
            };
            Some(format!("its sidecar {name} cannot start: {why}"))
        };
        self.sharing.get(&id)?.iter().find_map(why)
    }

    /// Why a sidecar does not stay up.
    fn sidecar_problem(&self, id: WorkloadId) -> Option<String> {
        let life = self.lives.get(&id)?;
        if life.watch().is_some_and(|watch| watch.health() == Health::Unhealthy) {
            return Some("is not healthy".to_owned());
        }
        life.run.keeps_ending().then(|| "ends again and again".to_owned())
    }

    /// Whether a sidecar runs, and is healthy if it has a health check.
    fn is_ready(&self, id: WorkloadId) -> bool {
        let Some(ContainerState::Running { started_at_ms, .. }) = self.containers.get(&id) else { return false };
        let checks = self.lives.get(&id).and_then(|life| life.health.as_ref());
        let checks = checks.filter(|checks| checks.started_at_ms == *started_at_ms);
        checks.is_some_and(|checks| checks.watch.as_ref().is_none_or(|watch| watch.health() == Health::Healthy))
    }

    fn sidecar(&self, id: WorkloadId) -> Option<&Name> {
        let spec = &self.assignment.containers.get(&id)?.spec;
        (spec.kind == Kind::Sidecar).then_some(&spec.name)
    }

    fn is_alive(&self, id: WorkloadId) -> bool {
        self.containers.get(&id).is_some_and(is_alive)
    }

    /// Whether a container that shares the stack of another one has to end.
    fn end(&self, id: WorkloadId) -> Option<End> {
        let owner = self.assignment.netns_owner(id);
        if owner == id {
            return None;
        }
        match (Assigned::find(self.assignment, owner), self.sidecar(id)) {
            // A sidecar ends after the task's own container.
            (Some(task), Some(_)) => {
                let is_over = self.is_over(owner, task) && !self.is_alive(owner);
                is_over.then_some(End::Over { by_itself: task.shall_run() })
            }
            (Some(task @ Assigned::Task(_)), None) => self.is_over(owner, task).then_some(End::CutOff),
            (Some(container), None) => (!container.keeps_network()).then_some(End::CutOff),
            (None, _) => Some(End::CutOff),
        }
    }

    /// Whether a task will not run any more.
    fn is_over(&self, id: WorkloadId, task: Assigned<'_>) -> bool {
        let container = self.containers.get(&id);
        let resumes = self.lives.get(&id).is_some_and(|life| life.resumes);
        let has_ended =
            !resumes && !task.is_between_starts(container) && matches!(container, Some(ContainerState::Exited(_)));
        let cannot_start = |life: &Life| life.failure.is_some() || matches!(life.image, Image::Missing(_));
        let failure = || self.lives.get(&id).is_some_and(cannot_start) || self.failure(id).is_some();
        let has_failed = container.is_none() && failure();
        has_ended || has_failed || !matches!(task.goal(container), Goal::Run(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture,
        tasks::{health::HealthMonitor, life::Checks, step::Unstarted},
    };
    use shoal_common::{
        assignment::ContainerAssignment,
        container::{Networking, Wanted},
        task::DesiredState,
    };
    use shoal_runtime::Exit;
    use std::sync::Arc;

    const TASK: WorkloadId = WorkloadId(1);
    const BESIDE: WorkloadId = WorkloadId(2);
    const RUNNING: ContainerState = ContainerState::Running { pid: 1, started_at_ms: 1 };

    fn exited() -> ContainerState {
        ContainerState::Exited(Exit { code: 0, signal: None, oom: false, finished_at_ms: 1, reason: None })
    }

    /// The task `web.1`, and a container of this kind with its network.
    fn assignment(kind: Kind) -> Assignment {
        let mut beside = ContainerAssignment { endpoints: vec![], ..fixture::container(BESIDE.0) };
        (beside.spec.kind, beside.spec.networking) = (kind, Networking::Of(TASK));
        Assignment { containers: [(BESIDE, Arc::new(beside))].into(), ..fixture::assignment(1, &[TASK.0]) }
    }

    fn tie(assignment: &Assignment, there: &[(WorkloadId, ContainerState)], beside: Life, id: WorkloadId) -> Tie {
        let containers = there.iter().cloned().collect();
        let (lives, sharing) = ([(BESIDE, beside)].into(), sharing(assignment));
        Group { assignment, containers: &containers, lives: &lives, sharing: &sharing }.tie(id)
    }

    fn checked(watch: Option<HealthMonitor>) -> Life {
        Life { health: Some(Checks { started_at_ms: 1, watch }), ..Life::default() }
    }

    #[test]
    fn a_task_starts_after_its_sidecars_and_ends_before_them() {
        let running = assignment(Kind::Sidecar);
        let waits = |there: &[_], beside| tie(&running, there, beside, TASK).waits_for.is_some();
        assert!(waits(&[], Life::default()));
        assert!(waits(&[(BESIDE, RUNNING)], Life::default()), "its health is not known yet");
        assert!(!waits(&[(BESIDE, RUNNING)], checked(None)));

        let end = |assignment: &Assignment, there: &[_]| tie(assignment, there, checked(None), BESIDE).end;
        assert_eq!(end(&running, &[(BESIDE, RUNNING)]), None, "the task starts now");
        assert_eq!(end(&running, &[(TASK, RUNNING), (BESIDE, RUNNING)]), None);
        assert_eq!(end(&running, &[(TASK, exited()), (BESIDE, RUNNING)]), Some(End::Over { by_itself: true }));
        let mut ending = running.clone();
        Arc::make_mut(ending.tasks.get_mut(&TASK).unwrap()).desired = DesiredState::Shutdown;
        assert_eq!(end(&ending, &[(TASK, RUNNING), (BESIDE, RUNNING)]), None);
        assert_eq!(end(&ending, &[(BESIDE, RUNNING)]), Some(End::Over { by_itself: false }));
        assert!(tie(&ending, &[(BESIDE, RUNNING)], checked(None), TASK).is_in_use);
        assert!(!tie(&ending, &[(BESIDE, exited())], checked(None), TASK).is_in_use);
    }

    #[test]
    fn a_task_fails_with_a_sidecar_that_cannot_start() {
        let running = assignment(Kind::Sidecar);
        let failed = || Life { failure: Some(Unstarted::other("no such program")), ..Life::default() };
        let failure = tie(&running, &[], failed(), TASK).failure;
        assert_eq!(failure.as_deref(), Some("its sidecar db cannot start: no such program"));
        let missing = Life { image: Image::Missing("no such image".to_owned()), ..Life::default() };
        assert!(tie(&running, &[], missing, TASK).failure.is_some());
        // A task whose own image is missing ends its sidecars, and then itself.
        let containers = [(BESIDE, RUNNING)].into();
        let lives = [(TASK, Life { image: Image::Missing("no such image".to_owned()), ..Life::default() })].into();
        let group = Group { assignment: &running, containers: &containers, lives: &lives, sharing: &sharing(&running) };
        assert_eq!(group.tie(BESIDE).end, Some(End::Over { by_itself: true }));
        // The other sidecars of the task end too.
        assert_eq!(tie(&running, &[], failed(), BESIDE).end, Some(End::Over { by_itself: true }));
    }

    #[test]
    fn a_container_ends_with_the_network_that_it_shares() {
        let debug = assignment(Kind::Container);
        let end = |assignment: &Assignment, there: &[_]| tie(assignment, there, Life::default(), BESIDE).end;
        assert_eq!(end(&debug, &[(TASK, RUNNING)]), None);
        assert_eq!(end(&debug, &[(TASK, exited())]), Some(End::CutOff));
        assert_eq!(end(&Assignment { tasks: [].into(), ..debug.clone() }, &[]), Some(End::CutOff));
        assert_eq!(tie(&debug, &[], Life::default(), TASK).waits_for, None, "it is no sidecar");

        let with_owner = |wanted| {
            let owner = ContainerAssignment { wanted, ..fixture::container(TASK.0) };
            let containers = debug.containers.clone().into_iter().chain([(TASK, Arc::new(owner))]).collect();
            Assignment { tasks: [].into(), containers, ..debug.clone() }
        };
        assert_eq!(end(&with_owner(Wanted::Stopped), &[(TASK, exited())]), None, "the network stays");
        assert_eq!(end(&with_owner(Wanted::Removed), &[(TASK, exited())]), Some(End::CutOff));
    }
}
