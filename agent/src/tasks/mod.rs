//! The loop that brings the containers to what the assignment asks for.
//!
//! Whatever has happened, each pass checks every task and does its next [`step`]. Steps take time and run beside the
//! loop, one at a time for each task.

mod activity;
mod advance;
mod assigned;
mod config;
mod create;
mod disks;
mod drain;
mod health;
mod life;
mod links;
mod mounts;
mod names;
mod one_off;
mod preparations;
mod resume;
mod routed;
mod shared;
mod sidecar;
mod socket;
mod status;
mod step;
mod template;
mod vanished;
mod volumes;
mod wait;
mod work;
mod working;

use shoal_common::{
    WorkloadId,
    assignment::{Assignment, ContainerAssignment, TaskAssignment},
    health::Health,
    task::DesiredState,
};
use shoal_rt::{clock::tick, tasks::caught};
use shoal_runtime::ContainerState;
use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, watch},
    task::{JoinError, JoinSet},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    Host,
    containers::{self, Containers},
    files::Files,
    leases::Leases,
    network::progress::Converged,
    pulls::Pulls,
    session::{SessionState, departures::Departures, report::Reports},
    volumes::MadeMounts,
};
use assigned::Assigned;
use health::{HealthMonitor, Probed};
use life::{Checks, Life, Steady};
pub(crate) use mounts::slot_volumes;
pub(crate) use names::{HOST, Names, Serving};
use preparations::Preparations;
pub(crate) use resume::BlockedTasks;
use routed::Reached;
use step::{Image, Unstarted};
use vanished::Vanished;
use work::Outcome;

/// The most containers that start at once. More would only slow each other down.
const MAX_STARTS: usize = 8;
/// How many containers of ended tasks are kept for inspection, and for how long. Only containers that ended by
/// themselves are kept, because somebody will want to know why.
const KEPT: usize = 10;
const KEPT_FOR: Duration = Duration::from_secs(300);

/// The result of one check of a container.
enum Checked {
    /// `None` if the container was frozen.
    Health(Option<Probed>),
    Routes(Reached),
}

pub(crate) struct Tasks {
    host: Host,
    names: Names,
    assignment: watch::Receiver<Arc<Assignment>>,
    converged: watch::Receiver<Converged>,
    reports: Reports,
    departures: Departures,
    files: Files,
    session_state: watch::Receiver<SessionState>,
    waiting: watch::Sender<BlockedTasks>,
    mounts: watch::Sender<MadeMounts>,
    lives: BTreeMap<WorkloadId, Life>,
    /// When the last pass began. That pass has handled all earlier deadlines.
    last_pass_at: Instant,
    work: JoinSet<(WorkloadId, Outcome)>,
    /// The running health checks, each with the start time of its container.
    probes: JoinSet<(WorkloadId, u64, Checked)>,
    pulls: Pulls,
    leases: Leases,
    vanished: Vanished,
    starts: Arc<Semaphore>,
}

impl Tasks {
    pub(crate) fn new(
        host: Host,
        assignment: watch::Receiver<Arc<Assignment>>,
        converged: watch::Receiver<Converged>,
        reports: Reports,
        departures: Departures,
        files: Files,
        session_state: watch::Receiver<SessionState>,
    ) -> Self {
        Self {
            names: Names::new(host.resolver().clone()),
            pulls: Pulls::new(host.runtime().images().clone()),
            leases: Leases::new(host.runtime().clone(), assignment.clone()),
            host,
            assignment,
            converged,
            reports,
            departures,
            files,
            session_state,
            waiting: watch::Sender::default(),
            mounts: watch::Sender::default(),
            lives: BTreeMap::new(),
            last_pass_at: Instant::now(),
            work: JoinSet::new(),
            probes: JoinSet::new(),
            vanished: Vanished::default(),
            starts: Arc::new(Semaphore::new(MAX_STARTS)),
        }
    }

    pub(crate) fn names(&self) -> &Names {
        &self.names
    }

    pub(crate) fn waiting(&self) -> watch::Receiver<BlockedTasks> {
        self.waiting.subscribe()
    }

    pub(crate) fn mounts(&self) -> watch::Receiver<MadeMounts> {
        self.mounts.subscribe()
    }

    pub(crate) fn pulls(&self) -> &Pulls {
        &self.pulls
    }

    pub(crate) fn leases(&self) -> &Leases {
        &self.leases
    }

    /// Works on the assigned preparations, beside [`Self::run`]. Never returns.
    pub(crate) fn prepare(&self) -> impl Future<Output = ()> + Send + 'static {
        Preparations {
            host: self.host.clone(),
            assignment: self.assignment.clone(),
            pulls: self.pulls.clone(),
            files: self.files.clone(),
            reports: self.reports.clone(),
        }
        .run()
    }

    /// Keeps the resolver running and up to date, beside [`Self::run`].
    pub(crate) fn supervise_resolver(&self, shutdown: CancellationToken) -> impl Future<Output = ()> + Send + 'static {
        let names = self.names.clone();
        async move { shutdown.run_until_cancelled(names.run()).await.unwrap_or(()) }
    }

    /// Runs until `shutdown`. Leaves the containers as they are then.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let mut containers = self.host.runtime().changes();
        let mut resolver_ended = self.names.ended.clone();
        let mut confirmations = self.departures.confirmations();
        let mut paths = self.host.paths().subscribe();
        self.assignment.mark_changed();
        loop {
            let wake = self.wake_at();
            let rested = async {
                match wake {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = shutdown.cancelled() => return,
                changed = self.assignment.changed() => if changed.is_err() { return },
                changed = containers.changed() => if changed.is_err() { return },
                changed = self.converged.changed() => if changed.is_err() { return },
                Ok(()) = self.session_state.changed() => {}
                Some(done) = self.work.join_next() => self.note(done),
                Some(done) = self.probes.join_next() => self.note_probe(done),
                changed = resolver_ended.changed() => if changed.is_err() { return },
                changed = confirmations.changed() => if changed.is_err() { return },
                () = rested => {}
                _ = paths.changed() => {}
                () = tick(vanished::PERIOD) => if !(self.find_vanished() | self.find_abandoned()) {
                    // A supervisor freezes a task without a word.
                    self.note_working();
                    continue;
                },
            }
            // Collect all finished steps, so that one pass handles them together.
            while let Some(done) = self.work.try_join_next() {
                self.note(done);
            }
            self.pass();
            self.note_working();
            self.reports.mark_complete();
        }
    }

    fn wake_at(&self) -> Option<Instant> {
        // A busy task is checked when its step is done, or to report what takes so long.
        let now = Instant::now();
        let explains = self.lives.values().filter_map(|l| l.explains_at(now));
        let due = self.lives.values().filter(|life| !life.busy).filter_map(Life::due);
        // An ended task needs more passes: those that may restart it without a manager, and one that deletes its files.
        let after_end = self.lives.values().flat_map(|life| [life.resumes_at, life.ended_at.map(|at| at + KEPT_FOR)]);
        let after_end = after_end.flatten().filter(|at| *at > self.last_pass_at);
        due.chain(explains).chain(after_end).min()
    }

    fn note(&mut self, done: Result<(WorkloadId, Outcome), JoinError>) {
        // Steps catch their own panics, so this fails only when the runtime shuts down.
        let Ok((task, outcome)) = done else { return };
        let runs = matches!(
            containers::of(self.host.runtime()).get(&task),
            Some(ContainerState::Created | ContainerState::Running { .. })
        );
        let Some(life) = self.lives.get_mut(&task) else { return };
        (life.busy, life.steady) = (false, None);
        let failed = match outcome {
            Outcome::Image(Ok(())) => {
                life.image = Image::Here;
                None
            }
            Outcome::Image(Err(why)) => {
                life.image = Image::Missing(why);
                None
            }
            Outcome::Started(Ok(())) | Outcome::Done(Ok(())) | Outcome::Skipped => None,
            Outcome::Started(Err(why)) => {
                life.failure = Some(why);
                None
            }
            Outcome::Serving(Ok(serving)) => {
                life.serving = Some(serving);
                None
            }
            Outcome::Hosts(started_at_ms, lines, Ok(())) => {
                life.run.hosts = Some((started_at_ms, lines));
                None
            }
            Outcome::Examined(stage, Ok((mounts, took))) => {
                life.examined.note(stage, Ok(took));
                self.mounts.send_if_modified(|all| all.insert(task, mounts.clone()).as_ref() != Some(&mounts));
                None
            }
            Outcome::Examined(stage, Err(why)) => {
                tracing::warn!(%task, "{why}");
                life.examined.note(stage, Err(()));
                self.reports.warn(task, &why);
                None
            }
            Outcome::Serving(Err(why)) | Outcome::Done(Err(why)) | Outcome::Hosts(.., Err(why)) => Some(why),
            Outcome::Panicked(panic) => {
                let why = format!("a defect of shoal: {} failed: {panic}", life.activity.get());
                if !runs && life.failure.is_none() {
                    life.failure = Some(Unstarted::other(why.clone()));
                }
                Some(why)
            }
        };
        match failed {
            None => life.backoff.reset(),
            Some(why) => {
                tracing::warn!(%task, "a step failed and will be retried: {why}");
                life.retry_at = Some(Instant::now() + life.backoff.delay());
                life.last_error = why;
            }
        }
    }

    fn note_probe(&mut self, done: Result<(WorkloadId, u64, Checked), JoinError>) {
        let Ok((task, started_at_ms, probed)) = done else { return };
        let Some(life) = self.lives.get_mut(&task) else { return };
        life.steady = None;
        let checks = life.health.as_mut().filter(|checks| checks.started_at_ms == started_at_ms);
        let watch = checks.and_then(|checks| checks.watch.as_mut());
        // If there is no monitor, the probed container has ended since.
        match (watch, probed) {
            (Some(watch), Checked::Health(Some(probed))) => watch.note(Instant::now(), probed),
            (Some(watch), Checked::Health(None)) => watch.note_frozen(Instant::now()),
            (Some(watch), Checked::Routes(reached)) => watch.note_routes(Instant::now(), reached),
            (None, _) => {}
        }
    }

    /// Starts the container's next health check, if it is due. `wanted` is the health that the managers have on record,
    /// or `None` if the container is to stop.
    fn check(&mut self, id: WorkloadId, container: Option<&ContainerState>, wanted: Option<Health>) {
        let Some(life) = self.lives.get_mut(&id) else { return };
        let (Some(&ContainerState::Running { started_at_ms, .. }), Some(known)) = (container, wanted) else {
            if let Some(checks) = &mut life.health {
                checks.watch = None;
            } else if matches!(container, Some(ContainerState::Exited(_))) {
                // The managers' record is of the process that has ended, so the next one has to pass its own checks.
                life.health = Some(Checks { started_at_ms: 0, watch: None });
            }
            return;
        };
        let now = Instant::now();
        if life.health.as_ref().is_none_or(|checks| checks.started_at_ms != started_at_ms) {
            // The managers' record applies only to a container that already ran when this daemon started.
            let known = if life.health.is_none() { known } else { Health::Starting };
            let probe = self.host.runtime().status(&containers::id(id)).ok().and_then(|status| status.probe);
            let started = health::started(started_at_ms, now);
            let watch = match self.assignment.borrow().tasks.get(&id) {
                Some(task) => HealthMonitor::of_task(task, probe, started, now, known),
                None => probe.map(|probe| HealthMonitor::new(probe, started, now, known)),
            };
            life.health = Some(Checks { started_at_ms, watch });
        }
        let Some(watch) = life.health.as_mut().and_then(|checks| checks.watch.as_mut()) else { return };
        // The managers lengthen it when they learn that the task has a database.
        watch.grace = self.assignment.borrow().tasks.get(&id).map_or(watch.grace, |task| task.start_checks.grace);
        if let Some(probe) = watch.begin(now) {
            let probing = caught(health::probe(self.host.runtime().clone(), containers::id(id), probe));
            self.probes.spawn(async move {
                (id, started_at_ms, Checked::Health(probing.await.unwrap_or_else(|panic| Some(Err(panic.to_string())))))
            });
        }
        if watch.begin_routes(now) {
            let attempt = caught(routed::attempt(self.host.clone(), id));
            self.probes.spawn(async move {
                (
                    id,
                    started_at_ms,
                    Checked::Routes(attempt.await.unwrap_or_else(|panic| Reached::Not(panic.to_string()))),
                )
            });
        }
    }

    /// Does the next step of each task that has one.
    fn pass(&mut self) {
        self.last_pass_at = Instant::now();
        let assignment = self.assignment.borrow().clone();
        if assignment.node.is_none() {
            // Without an assignment, running containers are left alone.
            return;
        }
        let containers = containers::of(self.host.runtime());
        let assigned = assignment.tasks.keys().chain(assignment.containers.keys());
        let all: BTreeSet<WorkloadId> = assigned.chain(containers.keys()).chain(self.lives.keys()).copied().collect();
        let kept = self.kept();
        let sharing = shared::sharing(&assignment);
        let (now, is_quiet) = (Instant::now(), self.converged.borrow().is_quiet());
        self.resume(&assignment, &containers, &sharing, now);
        // Go from high ids to low, so that sidecars come before the tasks that wait for them.
        for id in all.into_iter().rev() {
            // A task with sidecars is never skipped, because it reports their problems.
            let steady = self.steady(id, &assignment, &containers).filter(|_| !sharing.contains_key(&id));
            if let (Some(steady), Some(life), true) = (&steady, self.lives.get(&id), is_quiet)
                && life.is_steady(steady, now)
            {
                continue;
            }
            self.advance(id, &assignment, &containers, &sharing, kept.contains(&id));
            self.explain(id, &assignment, containers.get(&id));
            self.report_sidecars(id, &assignment, &containers, &sharing);
            if let Some(life) = self.lives.get_mut(&id) {
                life.steady = steady.filter(|_| is_quiet && life.waits && !life.run.is_renamed);
            }
        }
        // This also stops serving containers that were served by an earlier daemon and have ended since.
        let alive = containers.iter().filter(|(_, state)| !matches!(state, ContainerState::Exited(_)));
        let prepared = self.lives.iter().filter(|(_, life)| life.busy || life.serving.is_some());
        let shall_run = |id| Assigned::find(&assignment, id).is_some_and(Assigned::shall_run);
        self.files.retain(|id| shall_run(id) || containers.get(&id).is_some_and(containers::is_alive));
        let outside = self.host.dns_listen().map(|_| HOST);
        let guests: Vec<WorkloadId> = self.converged.borrow().present(&assignment).chain(outside).collect();
        let served = alive.map(|(id, _)| *id).chain(prepared.map(|(id, _)| *id)).map(|id| assignment.netns_owner(id));
        self.names.retain(served.chain(guests).collect());
    }

    /// The state that must stay the same for passes to skip a container. `None` unless it runs and is assigned.
    fn steady(&self, id: WorkloadId, assignment: &Assignment, containers: &Containers) -> Option<Steady> {
        let Some(&ContainerState::Running { started_at_ms, .. }) = containers.get(&id) else { return None };
        let row = |id: WorkloadId| -> Option<Arc<dyn Any + Send + Sync>> {
            match (assignment.tasks.get(&id), assignment.containers.get(&id)) {
                (Some(task), _) => Some(Arc::<TaskAssignment>::clone(task)),
                (None, Some(container)) => Some(Arc::<ContainerAssignment>::clone(container)),
                (None, None) => None,
            }
        };
        let owner = assignment.netns_owner(id);
        let owner_runs = containers.get(&owner).is_some_and(containers::is_alive);
        if !owner_runs && Assigned::find(assignment, id).is_some_and(Assigned::is_sidecar) {
            // Do not skip a sidecar before its task runs: the task may still fail to start.
            return None;
        }
        Some(Steady {
            assigned: [row(id)?, row(owner)?],
            started_at_ms,
            owner_runs,
            resolvers: *self.names.ended.borrow(),
        })
    }

    fn kept(&self) -> BTreeSet<WorkloadId> {
        let mut ended: Vec<_> = self.lives.iter().filter_map(|(id, l)| Some((l.ended_at?, *id))).collect();
        ended.sort_unstable();
        let newest = ended.into_iter().rev().take(KEPT);
        newest.filter(|(at, _)| at.elapsed() < KEPT_FOR).map(|(_, id)| id).collect()
    }

    /// Reports what a task that should run waits for.
    fn explain(&mut self, id: WorkloadId, assignment: &Assignment, container: Option<&ContainerState>) {
        let Some(life) = self.lives.get_mut(&id) else { return };
        let wanted = assignment.tasks.get(&id).is_some_and(|t| t.desired == DesiredState::Running);
        let unready = match container {
            None | Some(ContainerState::Created) => true,
            Some(ContainerState::Running { .. }) => {
                life.watch().is_some_and(|watch| watch.health() == Health::Starting)
            }
            Some(ContainerState::Exited(_)) => false,
        };
        let now = Instant::now();
        life.note_unready(wanted && unready, now);
        let converged = self.converged.borrow();
        let failure = converged.failure(assignment, id);
        let seen = wait::Readiness {
            container,
            wired: converged.wired.contains_key(&id),
            network: failure.as_ref().map(|failure| failure.why.as_str()),
        };
        if let Some(why) = life.reason(seen, now) {
            self.reports.explain(id, &why);
        }
    }

    /// Whether the runtime cannot read the container's record at the moment. The record has the number of its start and
    /// its health check, so a container that should run is left alone without it.
    fn is_unread(&self, id: WorkloadId) -> bool {
        self.host.runtime().unread(&containers::id(id)).is_some()
    }
}
