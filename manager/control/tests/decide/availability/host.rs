//! A modelled host: its power, its daemon, its link, its disk and its processes.

mod reports;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use shoal_common::{
    NodeId, TaskId,
    assignment::{Assignment, LeaseTerm},
    data::VolumeInstanceId,
    directory::{DataKind, HostPath, HostPaths},
    node::Liveness,
    preparation::PreparationStatus,
    task::{DesiredState, TaskState},
};
use shoal_state::{Command, Contact, PreparationReport, State, Task, TaskChange};

use super::{Planted, World, facts};

pub(super) const VOLUME: &str = "data";
pub(super) const DIRECTORY: &str = "/srv/data";
pub(super) const SHARED: &str = "/mnt/data";
/// How long a host that shuts down waits for the successors of its tasks.
const SUCCESSORS_SECONDS: u64 = 2;

#[derive(Debug, Clone)]
pub(super) struct Host {
    /// `None` after `node rm`.
    pub(super) node: Option<NodeId>,
    /// The number in its hostname.
    pub(super) number: u64,
    pub(super) has_power: bool,
    /// The second at which an orderly shutdown is over, unless a task takes longer to stop.
    pub(super) off_at: Option<u64>,
    pub(super) has_daemon: bool,
    pub(super) has_link: bool,
    pub(super) has_registry: bool,
    /// Whether programs exit soon after their start on this host.
    pub(super) is_bad: bool,
    /// Whether the daemon still sends heartbeats and reports, but stores no assignment, so that only its network follows them.
    pub(super) is_hung: bool,
    /// The second in which the host began to hang.
    pub(super) hung_since: u64,
    /// Whether its disk is full, so that no container can be created.
    pub(super) is_full: bool,
    pub(super) has_address: bool,
    /// Whether it has carried out the takeover that its last assignment asks for.
    pub(super) has_taken_over: bool,
    /// The second in which it last reached a manager.
    pub(super) heard_at: u64,
    /// The second in which a task of the scheduled job last started here.
    pub(super) ran_job_at: Option<u64>,
    /// Whether the packets of overlays pass between this host and others.
    pub(super) has_data_path: bool,
    /// Whether the daemon has described the host to a manager since its start.
    pub(super) has_session: bool,
    pub(super) boots: u64,
    pub(super) images: BTreeSet<String>,
    /// The identity of the data in its volume, and that volume's instance.
    pub(super) volume: Option<(u64, VolumeInstanceId)>,
    /// The identity of the data in its directory.
    pub(super) directory: Option<u64>,
    /// The state from which its last stored assignment is.
    pub(super) seen: State,
    /// The state that its network follows, if it has hung since it has stored one.
    pub(super) unstored: Option<State>,
    /// The tasks of that assignment.
    pub(super) assigned: BTreeMap<TaskId, Arc<Task>>,
    pub(super) processes: BTreeMap<TaskId, Process>,
    /// Whether the managers may lack something that the host would report.
    pub(super) has_news: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) task: Arc<Task>,
    pub(super) phase: Phase,
    /// The second in which the phase began.
    since: u64,
    /// How many seconds each of its start and its stop takes.
    slowness: u64,
    /// When the lease runs out.
    deadline: Option<u64>,
    /// The identity of the data that it writes to.
    pub(super) data: Option<u64>,
    /// Whether it has started on a bad host.
    pub(super) is_doomed: bool,
    /// Whether it fails its health checks until it is restarted.
    pub(super) is_deadlocked: bool,
    pub(super) is_end_reported: bool,
    pub(super) has_container: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The program runs, and is not healthy yet.
    Starting,
    Running,
    Stopping,
    Ended(TaskState),
}

impl Process {
    fn is_frozen(&self, clock: u64) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= clock)
    }

    pub(super) fn runs(&self, clock: u64) -> bool {
        !matches!(self.phase, Phase::Ended(_)) && !self.is_frozen(clock)
    }

    pub(super) fn start_again(&mut self, clock: u64, is_doomed: bool) {
        (self.phase, self.since, self.is_doomed, self.is_deadlocked) = (Phase::Starting, clock, is_doomed, false);
    }

    /// Whether its health check asks the dependency that all replicas share.
    fn is_checked(&self) -> bool {
        matches!(self.task.service_name.as_str(), "web" | "global")
    }

    pub(super) fn is_healthy(&self, is_dependency_away: bool) -> bool {
        !(self.is_deadlocked || (is_dependency_away && self.is_checked()))
    }

    /// What the program does by itself. The name of its image says how it behaves.
    fn next_phase(&self, clock: u64) -> Phase {
        let (age, failed) = (clock - self.since, Phase::Ended(TaskState::Failed));
        match (self.phase, self.task.spec.container.image.split('-').next().unwrap()) {
            (Phase::Starting, "broken") => failed,
            (Phase::Starting, "hanging") => Phase::Starting,
            (Phase::Starting, _) if age >= self.slowness => Phase::Running,
            (Phase::Running, _) if self.is_doomed => failed,
            (Phase::Running, "brief") if age >= 2 => failed,
            (Phase::Running, "late") if age >= 12 => failed,
            (Phase::Running, _) if age >= 6 && matches!(self.task.service_name.as_str(), "job" | "cron") => {
                Phase::Ended(TaskState::Complete)
            }
            (Phase::Stopping, _) if age >= self.slowness => Phase::Ended(TaskState::Shutdown),
            (phase, _) => phase,
        }
    }
}

impl Host {
    pub(super) fn new(node: NodeId, number: u64) -> Self {
        Self {
            node: Some(node),
            number,
            has_power: true,
            off_at: None,
            has_daemon: true,
            has_link: true,
            has_registry: true,
            is_bad: false,
            is_hung: false,
            hung_since: 0,
            is_full: false,
            has_address: false,
            has_taken_over: false,
            heard_at: 0,
            ran_job_at: None,
            seen: State::default(),
            unstored: None,
            has_data_path: true,
            has_session: false,
            boots: 0,
            images: BTreeSet::new(),
            volume: None,
            directory: None,
            assigned: Default::default(),
            processes: BTreeMap::new(),
            has_news: true,
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.has_power && self.has_daemon && self.has_link
    }

    pub(super) fn received(&self) -> &State {
        self.unstored.as_ref().unwrap_or(&self.seen)
    }

    pub(super) fn assignment(&self) -> Option<Assignment> {
        shoal_state::assignment(self.received(), self.node?)
    }

    pub(super) fn paths(&self, planted: Option<Planted>) -> HostPaths {
        let kind = if planted == Some(Planted::DirectoriesHoldNoData) { DataKind::None } else { DataKind::Local };
        let (own, shared) =
            (HostPath { exists: self.directory.is_some(), kind }, HostPath { exists: true, kind: DataKind::Shared });
        HostPaths::from([(DIRECTORY.to_owned(), own), (SHARED.to_owned(), shared)])
    }

    pub(super) fn crash(&mut self) {
        let running = self.processes.values_mut().filter(|process| process.phase == Phase::Running);
        running.take(1).for_each(|process| process.phase = Phase::Ended(TaskState::Failed));
        self.has_news = true;
    }

    pub(super) fn uses_volume(&self) -> bool {
        let mut processes = self.processes.values().filter(|process| !matches!(process.phase, Phase::Ended(_)));
        processes.any(|process| process.task.spec.mounts().any(|mount| mount.claimed_source() == Some(VOLUME)))
    }

    pub(super) fn power_off(&mut self) {
        (self.has_power, self.has_session, self.has_news) = (false, false, true);
        (self.boots, self.off_at, self.unstored) = (self.boots + 1, None, None);
        for process in self.processes.values_mut().filter(|process| !matches!(process.phase, Phase::Ended(_))) {
            process.phase = Phase::Ended(TaskState::Shutdown);
        }
    }

    /// Begins an orderly shutdown, which takes at least this long.
    pub(super) fn shut_down(&mut self, clock: u64, seconds: u64) {
        self.off_at = self.has_power.then_some(clock + seconds);
        for process in self.processes.values_mut().filter(|process| !matches!(process.phase, Phase::Ended(_))) {
            // A frozen task is killed.
            let phase = if process.is_frozen(clock) { Phase::Ended(TaskState::Shutdown) } else { Phase::Stopping };
            (process.phase, process.since, self.has_news) = (phase, clock, true);
        }
    }

    fn fetch(&mut self, image: &str) -> bool {
        if self.has_registry && !self.is_full && !image.starts_with("missing") && !self.images.contains(image) {
            self.images.insert(image.to_owned());
        }
        self.images.contains(image)
    }

    /// The data that a task finds on this host. `Err` if that is not the data which its slot has claimed.
    fn mount(&mut self, task: &Task, new: u64) -> Result<Option<u64>, ()> {
        match task.spec.mounts().next().and_then(|mount| mount.claimed_source()) {
            Some(VOLUME) if task.instances.values().any(|it| self.volume.is_none_or(|(_, own)| own != *it)) => Err(()),
            Some(VOLUME) => Ok(Some(self.volume.get_or_insert((new, VolumeInstanceId(new))).0)),
            Some(DIRECTORY) if !task.directories.is_empty() && self.directory.is_none() => Err(()),
            Some(DIRECTORY) => Ok(Some(*self.directory.get_or_insert(new))),
            Some(_) => Ok(Some(0)),
            None => Ok(None),
        }
    }

    /// Whether an ending task still uses the task's local data. The host then waits with its start.
    fn is_busy(&self, task: &Task) -> bool {
        let is_local = task.spec.mounts().any(|mount| mount.claimed_source() != Some(SHARED));
        let has_it = |other: &Process| other.phase == Phase::Stopping && other.task.service_name == task.service_name;
        is_local && self.processes.values().any(has_it)
    }
}

impl World {
    /// One second of a host.
    pub(super) fn work(&mut self, index: usize) -> Result<(), String> {
        let (clock, has_leader, is_dependency_away) = (self.clock, self.has_leader(), self.is_dependency_away());
        let host = &mut self.hosts[index];
        if host.processes.values().any(|process| process.runs(clock)) {
            host.off_at = host.off_at.map(|at| at.max(clock + SUCCESSORS_SECONDS));
        } else if host.off_at.is_some_and(|at| at <= clock) {
            host.power_off();
        }
        for process in host.processes.values_mut().filter(|process| process.runs(clock)) {
            let next = match process.phase {
                Phase::Starting if is_dependency_away && process.is_checked() => Phase::Ended(TaskState::Failed),
                _ => process.next_phase(clock),
            };
            if next != process.phase {
                (process.phase, process.since, host.has_news) = (next, clock, true);
            }
        }
        let Some(node) = host.node.filter(|_| host.is_connected() && has_leader) else {
            if host.is_connected() && clock >= self.elected_at {
                self.follow_stuck_leader(index);
            }
            return self.work_alone(index);
        };
        host.heard_at = clock;
        if !std::mem::replace(&mut host.has_session, true) {
            let boot_id = Some(host.boots);
            self.lab.describe(node.0, |description| description.boot_id = boot_id);
        }
        let is_hung = self.hosts[index].is_hung;
        let follows = is_hung && self.planted != Some(Planted::NetworksWaitForTheDisk);
        self.hosts[index].unstored = follows.then(|| self.lab.state.clone());
        if !is_hung {
            self.follow_assignment(index, node)?;
        }
        // The host confirms only the ends that its assignment has, and not those that it is about to report.
        let has_ends = |state: &State| state.reservations.unconfirmed.values().any(|end| end.node == node);
        if !is_hung && has_ends(&self.lab.state) {
            self.lab.confirm_ends(node);
        }
        self.confirm_subnet(index, node);
        self.report_surroundings(index, node);
        self.report(index, node);
        if self.planted == Some(Planted::AddressesPassWithoutConfirmation) {
            self.lab.confirm_ends(node);
        }
        if self.clock.is_multiple_of(4) {
            self.probe(index, node);
        }
        if !is_hung && self.hosts[index].off_at.is_none() {
            self.prepare(index, node);
        }
        self.liveness.heard(node, None, self.steady());
        Ok(())
    }

    /// A leader that cannot write renews the leases that its log allows.
    fn follow_stuck_leader(&mut self, index: usize) {
        let (clock, state, host) = (self.clock, &self.lab.state, &mut self.hosts[index]);
        let Some(node) = host.node else { return };
        if self.planted == Some(Planted::StuckLeaderCountsAsManager) {
            host.heard_at = clock;
        }
        let is_ready = state.nodes[&node].liveness == Liveness::Ready && !host.is_hung;
        for (id, process) in host.processes.iter_mut().filter(|(_, it)| is_ready && it.deadline.is_some()) {
            let task = state.tasks.get(id).filter(|task| !task.status.state.is_terminal());
            process.deadline = task.and_then(|task| task.lease).map(|it| clock + it.as_secs()).or(process.deadline);
        }
    }

    fn follow_assignment(&mut self, index: usize, node: NodeId) -> Result<(), String> {
        let (clock, state, host) = (self.clock, &self.lab.state, &mut self.hosts[index]);
        if host.seen.applied != state.applied {
            let tasks = state.tasks_of_node(node).filter(|task| !task.status.state.is_terminal());
            host.assigned = tasks.map(|task| (task.id, Arc::clone(&state.tasks[&task.id]))).collect();
            host.seen = state.clone();
        }
        let is_ready = state.nodes[&node].liveness == Liveness::Ready;
        let freezes = self.planted != Some(Planted::SupervisorsDoNotFreeze);
        let deadline = |task: &Task| task.lease.filter(|_| freezes).map(|lease| clock + lease.as_secs());
        let mut accepted = Vec::new();
        host.processes.retain(|id, process| {
            let task = host.assigned.get(id);
            if let Some(task) = task.filter(|task| is_ready || task.lease.is_none()) {
                process.deadline = deadline(task).filter(|_| task.lease_term != LeaseTerm::Waived);
                if let LeaseTerm::Offered(offer) = task.lease_term {
                    accepted.push(TaskChange::AcceptLease { task: *id, offer });
                }
            }
            let is_ended = |task: &Arc<Task>| task.status.state == TaskState::Unhealthy && !task.may_recover;
            if process.phase == Phase::Running && task.is_some_and(is_ended) {
                (process.phase, host.has_news) = (Phase::Ended(TaskState::Failed), true);
            }
            let is_up = matches!(process.phase, Phase::Starting | Phase::Running);
            if is_up && task.is_none_or(|task| task.desired == DesiredState::Shutdown) {
                (process.phase, process.since) = (Phase::Stopping, clock);
            }
            // A task with a lease that the managers have given up is killed.
            task.is_some() || (process.runs(clock) && process.deadline.is_none())
        });
        if !accepted.is_empty() {
            self.lab.propose(Command::Orchestrate { changes: accepted }).unwrap();
        }
        self.start_tasks(index, is_ready)
    }

    /// Starts the assigned tasks that the host has not started yet.
    pub(super) fn start_tasks(&mut self, index: usize, gets_leases: bool) -> Result<(), String> {
        let (clock, host) = (self.clock, &mut self.hosts[index]);
        let freezes = self.planted != Some(Planted::SupervisorsDoNotFreeze);
        let deadline = |task: &Task| task.lease.filter(|_| freezes).map(|lease| clock + lease.as_secs());
        let new = host.assigned.values().filter(|task| !host.processes.contains_key(&task.id));
        for task in new.filter(|task| gets_leases || task.lease.is_none()).cloned().collect::<Vec<_>>() {
            let (phase, data) = match task.desired {
                DesiredState::Shutdown => (Phase::Ended(TaskState::Shutdown), None),
                DesiredState::Running if host.is_busy(&task) || host.off_at.is_some() => continue,
                DesiredState::Running if !host.fetch(&task.spec.container.image) => {
                    (Phase::Ended(TaskState::Rejected), None)
                }
                DesiredState::Running if host.is_full => (Phase::Ended(TaskState::Failed), None),
                DesiredState::Running => match host.mount(&task, self.random.next()) {
                    Ok(data) => (Phase::Starting, data),
                    Err(()) => (Phase::Ended(TaskState::Failed), None),
                },
            };
            data.map_or(Ok(()), |data| self.ledger.check_start(&task, data))?;
            let (slowness, deadline) = ([0, 1, 1, 3, 8][self.random.below(5)], deadline(&task));
            if task.service_name.as_str() == "cron" && phase == Phase::Starting {
                host.ran_job_at = Some(clock);
            }
            let (is_doomed, is_deadlocked, is_end_reported) = (host.is_bad, false, false);
            let process = Process {
                task,
                phase,
                since: clock,
                slowness,
                deadline,
                data,
                is_doomed,
                is_deadlocked,
                is_end_reported,
                has_container: phase == Phase::Starting,
            };
            host.processes.insert(process.task.id, process);
            host.has_news = true;
        }
        Ok(())
    }

    /// Whether a workload of the host is on the overlay.
    pub(super) fn is_on_overlay(&self, host: &Host) -> bool {
        let is_web = |task: &Task| task.service_name.as_str() == "web" && task.contact != Contact::Unknown;
        let serves = |id| self.lab.state.tasks.get(id).is_some_and(|task| facts::is_running(task) && is_web(task));
        host.processes.iter().any(|(id, process)| process.runs(self.clock) && serves(id))
    }

    fn prepare(&mut self, index: usize, node: NodeId) {
        let asked = self.lab.state.preparations.values().filter(|it| it.node == node && it.status.is_under_way());
        let mut reports = Vec::new();
        for preparation in asked.filter(|_| self.random.below(3) > 0) {
            let status = match preparation.assigned.images.iter().all(|image| self.hosts[index].fetch(image)) {
                _ if self.hosts[index].is_full => PreparationStatus::Failed("no space".to_owned()),
                true => PreparationStatus::Done,
                false => PreparationStatus::Failed("no such image".to_owned()),
            };
            reports.push(PreparationReport { node, pull: preparation.id, status });
        }
        if !reports.is_empty() {
            self.note(|| format!("  {reports:?}"));
            self.lab.propose(Command::ReportPreparations { reports }).unwrap();
        }
    }
}
