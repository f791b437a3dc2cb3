//! The steps of tasks. They take time, so they run beside the loop. A panic in a step fails only that task.

use shoal_common::{
    WorkloadId,
    assignment::{Assignment, ContainerAssignment, TaskAssignment},
    chain,
    container::{Kind, Networking},
    service::{ContainerSpec, VolumeName},
    unnamed::Holds,
    writable::{MountKind, WritableMount},
};
use shoal_dns::Scope;
use shoal_plan::Ns;
use shoal_rt::tasks::{Panicked, caught};
use shoal_runtime::{ContainerConfig, ContainerState, Error};
use std::time::Duration;
use tokio::time::Instant;

use super::{
    MAX_STARTS, Tasks,
    activity::Activity,
    assigned::Assigned,
    config::{self, HostFiles},
    disks, links,
    mounts::{self, Stage},
    names::Serving,
    step::Unstarted,
    template, volumes,
};
use crate::{attach::Waiter, containers, files::Facts, resolver::ListenAddress, unnamed, uploads};

/// The result of a step.
#[derive(Debug)]
pub(super) enum Outcome {
    Image(Result<(), String>),
    Serving(Result<Serving, String>),
    Started(Result<(), Unstarted>),
    Hosts(u64, Vec<String>, Result<(), String>),
    /// The container's writable mounts at this stage, and how long it took to find a volume still unchanged.
    Examined(Stage, Result<(Vec<WritableMount>, Option<Duration>), String>),
    /// The container was stopped or removed. The runtime has its new state.
    Done(Result<(), String>),
    /// The container was no longer wanted when the step's turn came.
    Skipped,
    Panicked(Panicked),
}

impl Tasks {
    fn begin(&mut self, task: WorkloadId, activity: Activity, step: impl Future<Output = Outcome> + Send + 'static) {
        let span = tracing::debug_span!("step", %task, index = self.assignment.borrow().generation.0);
        span.in_scope(|| tracing::debug!("{}", activity.get()));
        if let Some(life) = self.lives.get_mut(&task) {
            life.busy = true;
            life.activity = activity;
        }
        let step = async move {
            let outcome = caught(step).await.unwrap_or_else(Outcome::Panicked);
            tracing::debug!(?outcome, "ended");
            (task, outcome)
        };
        self.work.spawn(tracing::Instrument::instrument(step, span));
    }

    pub(super) fn fetch(&mut self, id: WorkloadId, image: String) {
        let (pulls, mut assignment) = (self.pulls.clone(), self.assignment.clone());
        let task = assignment.borrow().tasks.get(&id).cloned();
        let activity = Activity::new(format!("fetching the image {image}"));
        self.begin(id, activity.clone(), async move {
            // The slot's next task may wait for the end of this one, so a stop does not wait for the pull.
            let unwanted = async { drop(assignment.wait_for(|assignment| !shall_run(assignment, id)).await) };
            tokio::select! {
                biased;
                () = unwanted => Outcome::Skipped,
                pulled = pulls.ensure_for(task.as_deref(), &image, |it| activity.set(it)) => {
                    Outcome::Image(pulled.map_err(|e| chain(&e)))
                }
            }
        });
    }

    /// Makes the resolver listen for a container. `stack` is the owner of its network stack.
    pub(super) fn serve_names(&mut self, id: WorkloadId, stack: WorkloadId, scope: Scope) {
        let names = self.names.clone();
        let activity = Activity::new("waiting for this host's resolver to listen for it");
        self.begin(id, activity, async move {
            Outcome::Serving(
                names.serve(ListenAddress::inside(Ns::Task(stack)), stack, scope).await.map_err(|e| chain(&e)),
            )
        });
    }

    pub(super) fn write_hosts(&mut self, id: WorkloadId, started_at_ms: u64, lines: Vec<String>) {
        let runtime = self.host.runtime().clone();
        self.begin(id, Activity::new("writing its /etc/hosts"), async move {
            let written = runtime.set_hosts(&containers::id(id), lines.clone()).await;
            Outcome::Hosts(started_at_ms, lines, written.map_err(|e| chain(&e)))
        });
    }

    /// Starts a container. `stack` is the owner of its network stack, which is usually the container itself.
    pub(super) fn start(&mut self, id: WorkloadId, assigned: Assigned<'_>, stack: (WorkloadId, Assigned<'_>)) {
        match assigned {
            Assigned::Task(task) => self.start_task(id, task),
            Assigned::Container(container) => self.start_standalone(id, container, stack),
        }
    }

    fn start_task(&mut self, id: WorkloadId, task: &TaskAssignment) {
        let netns =
            self.host.kernel().netns_path(if task.container.tuning.host.network { Ns::Host } else { Ns::Task(id) });
        let host = self.host_files();
        let (facts, task) = self.filled(id, task);
        self.start_container(id, facts, async move { Ok(config::task(id, &task?, netns, &host.await)) });
    }

    fn host_files(&self) -> impl Future<Output = HostFiles> + use<> {
        let (names, gateways) = (self.names.clone(), config::gateways(&self.assignment.borrow()));
        let outgoing_ipv6 = config::outgoing_ipv6(&self.assignment.borrow());
        async move {
            HostFiles {
                hostname: nix::unistd::gethostname().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default(),
                resolv_conf: names.host_resolv_conf().await.unwrap_or_default(),
                gateways,
                outgoing_ipv6,
                ..HostFiles::default()
            }
        }
    }

    /// The values that templates may use, and the task with its templates filled in.
    fn filled(&self, id: WorkloadId, task: &TaskAssignment) -> (Facts, Result<TaskAssignment, String>) {
        match &self.assignment.borrow().node {
            Some(node) => (Some(template::facts_of(id, task, node)), template::filled(id, task, node)),
            None => (None, Err("this host has no assignment".to_owned())),
        }
    }

    /// Gives a running container the new versions of its secrets and configs.
    pub(super) fn renew_files(&mut self, id: WorkloadId, of: Assigned<'_>) {
        let (facts, spec) = match of {
            Assigned::Task(task) => {
                let (facts, filled) = self.filled(id, task);
                (facts, filled.map(|task| (*task.container).clone()))
            }
            Assigned::Container(container) => (None, Ok(container.spec.container.clone())),
        };
        let (files, runtime) = (self.files.clone(), self.host.runtime().clone());
        let renewed = async move {
            let renewed = files.renew(id, &spec?, &facts).await?;
            for signal in &renewed.signals {
                let number =
                    shoal_common::signal::number(signal).ok_or_else(|| format!("there is no signal {signal}"))?;
                runtime.kill(&containers::id(id), number).await.map_err(|e| chain(&e))?;
            }
            files.has_renewed(id, renewed)
        };
        let activity = Activity::new("getting new versions of its secrets and configs");
        self.begin(id, activity, async move { Outcome::Done(renewed.await) });
    }

    fn start_standalone(&mut self, id: WorkloadId, container: &ContainerAssignment, stack: (WorkloadId, Assigned<'_>)) {
        let is_hosts = container.spec.networking == Networking::Host;
        let netns = self.host.kernel().netns_path(if is_hosts { Ns::Host } else { Ns::Task(stack.0) });
        let identity = stack.1.identity();
        let of_task = match stack.1 {
            Assigned::Task(task) if container.spec.kind == Kind::Sidecar => Some(config::sidecar_labels(task)),
            Assigned::Task(_) | Assigned::Container(_) => None,
        };
        let (host, runtime, container) = (self.host_files(), self.host.runtime().clone(), container.clone());
        self.start_container(id, None, async move {
            let files = HostFiles { images: links::images(runtime.images(), &container.links), ..host.await };
            let identity = identity(&files);
            let mut config = config::standalone(id, &container, netns, &files, identity);
            config.labels.extend(of_task.unwrap_or_default());
            Ok(config)
        });
    }

    fn start_container(
        &mut self,
        id: WorkloadId,
        facts: Facts,
        config: impl Future<Output = Result<ContainerConfig, String>> + Send + 'static,
    ) {
        let (runtime, waiting) = (self.host.runtime().clone(), self.host.waiting().clone());
        let (turn, wanted, files) = (self.starts.clone(), self.still_wanted(id), self.files.clone());
        let (assignment, leases, pulls) = (self.assignment.clone(), self.leases.clone(), self.pulls.clone());
        let (host, activity) = (self.host.clone(), Activity::new("preparing its container"));
        self.begin(id, activity.clone(), async move {
            let mut config = match config.await {
                Ok(config) => config,
                Err(why) => return Outcome::Started(Err(Unstarted::other(why))),
            };
            super::socket::choose(&mut config).await;
            if !config.spec.files.is_empty() {
                activity.set("waiting for a manager to send its secrets and configs");
            }
            match files.provide(id, &config.spec, &facts, &wanted).await {
                Ok(mounts) => config.options.mounts.extend(mounts),
                Err(why) => return Outcome::Started(Err(Unstarted::other(why))),
            }
            if let Err(why) = uploads::mount_sent(&host, &pulls, &mut config, |it| activity.set(it)).await {
                return Outcome::Started(Err(Unstarted::other(why)));
            }
            activity.set("preparing its container");
            if let Err(why) = disks::wait_for_data(&runtime, id, &mut config, &assignment, &wanted, &activity).await {
                return Outcome::Started(Err(Unstarted::other(why)));
            }
            let present = assignment.borrow().clone();
            if let Err(why) = volumes::check_data(&runtime, id, &mut config, &present).await {
                return Outcome::Started(Err(Unstarted::other(why)));
            }
            if let Err(error) = unnamed::keep_mounted(&runtime, &config).await {
                return Outcome::Started(Err(Unstarted::other(chain(&error))));
            }
            volumes::wait_until_free(&runtime, &config, &assignment, &wanted, &activity).await;
            if config.spec.needs_client() {
                activity.set("waiting for its client");
                if let Err(why) = super::one_off::wait_for_client(&waiting, id, &wanted).await {
                    return Outcome::Started(Err(Unstarted::other(why)));
                }
            }
            activity.set("merging the sent files into its volumes");
            if let Err(why) = uploads::merge_sent(&host, &config).await {
                return Outcome::Started(Err(Unstarted::other(why)));
            }
            activity.set("waiting for the managers to confirm its lease");
            leases.wait_for_start(id, &wanted).await;
            activity.set(format!("waiting to start its container: {MAX_STARTS} others are starting"));
            let Ok(_turn) = turn.acquire().await else { return Outcome::Skipped };
            // If the lease has run short meanwhile, the next pass begins this step again.
            let (Ok(lease), true) = (leases.for_start(id), wanted()) else { return Outcome::Skipped };
            config.options.lease = lease;
            activity.set("starting its container");
            let started = match waiting.take(id) {
                None => runtime.start(config).await.map(drop),
                // If the client has gone meanwhile, the session is simply dropped.
                Some(Waiter { session: waiter, size }) => {
                    config.options.size = size;
                    runtime.start_attached(config).await.map(|(_, session)| drop(waiter.send(session)))
                }
            };
            Outcome::Started(started.map_err(|e| Unstarted { why: chain(&e), fault: e.fault(), unwired: false }))
        });
    }

    /// Examines the writable mounts of a task or a sidecar, if that is due. Returns whether all else has to wait for it.
    pub(super) fn examine(
        &mut self,
        id: WorkloadId,
        assignment: &Assignment,
        container: Option<&ContainerState>,
    ) -> bool {
        let (task, now) = (assignment.tasks.get(&containers::task_of(assignment, id)), Instant::now());
        let Some(life) = self.lives.get_mut(&id) else { return false };
        let Some(stage) = Stage::of(container, task.map(AsRef::as_ref)) else {
            life.examined = Default::default();
            return false;
        };
        if !life.examined.is_due(stage, now) {
            return life.examined.holds_back();
        }
        let runtime = self.host.runtime().clone();
        let made = runtime.writable_mounts(&containers::id(id));
        let is_standalone = task.is_none() && assignment.containers.contains_key(&id);
        if is_standalone || (made.named.is_empty() && made.unnamed.is_empty()) {
            life.examined.note(stage, Ok(None));
            return false;
        }
        let (of_slot, assignment) = (mounts::slot_volumes(&runtime, assignment, id), self.assignment.borrow().clone());
        let examined = async move {
            let is_unchanged = match &of_slot {
                Some(of_slot) => of_slot.keep_written(&runtime, id).await?,
                None => false,
            };
            let found = mounts::describe(&runtime, &assignment, id).await?;
            let is_open = |mount: &WritableMount| {
                mount.behind == MountKind::Unnamed
                    && !matches!(mount.holds, None | Some(Holds::Sqlite | Holds::Database))
            };
            let may_change = of_slot.is_some_and(|it| it.depend_on_content()) && found.iter().any(is_open);
            let took = now.elapsed();
            let again = (is_unchanged || may_change).then_some(took).or(stage.awaits_database(&found, took));
            Ok((found, again))
        };
        self.begin(id, Activity::new("examining its volumes"), async move { Outcome::Examined(stage, examined.await) });
        true
    }

    pub(super) fn stop(&mut self, id: WorkloadId) {
        let runtime = self.host.runtime().clone();
        let grace = self.lives.get(&id).map_or(ContainerSpec::DEFAULT_STOP_GRACE, |l| l.grace);
        self.begin(id, Activity::new("stopping its container"), async move {
            Outcome::Done(runtime.stop(&containers::id(id), grace).await.map(|_| ()).map_err(|e| chain(&e)))
        });
    }

    /// Removes a container and its anonymous volumes. If a volume cannot be removed, that is only logged, so that the
    /// step is not repeated for ever.
    pub(super) fn remove(&mut self, id: WorkloadId, volumes: Vec<VolumeName>) {
        let runtime = self.host.runtime().clone();
        let (logs, assignment) = (self.host.kept_logs().clone(), self.assignment.borrow().clone());
        let by_itself = self.lives.get(&id).is_some_and(|life| life.ended_at.is_some());
        self.begin(id, Activity::new("removing its container"), async move {
            logs.keep(&assignment, &containers::id(id), by_itself).await;
            let removed = match assignment.containers.get(&id).is_some_and(|it| unnamed::is_disposable(&it.spec)) {
                true => runtime.remove(&containers::id(id)).await,
                false => unnamed::remove_container(&runtime, &containers::id(id)).await,
            };
            let removed = removed.map_err(|e| chain(&e));
            for volume in volumes.iter().filter(|_| removed.is_ok()) {
                match runtime.remove_volume(volume.as_str()).await {
                    Ok(()) | Err(Error::NoSuchVolume(_)) => {}
                    Err(e) => tracing::warn!(container = %id, %volume, error = chain(&e), "cannot remove a volume"),
                }
            }
            Outcome::Done(removed)
        });
    }

    /// Returns a function that tells whether the task should still run. A step calls it after waiting for its turn.
    fn still_wanted(&self, id: WorkloadId) -> impl Fn() -> bool + Send + Sync + 'static {
        let assignment = self.assignment.clone();
        move || shall_run(&assignment.borrow(), id)
    }
}

fn shall_run(assignment: &Assignment, id: WorkloadId) -> bool {
    Assigned::find(assignment, id).is_some_and(Assigned::shall_run)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Host, HostConfig, files::Files, network::progress::Converged, session::report::Reports, tasks::KEPT_FOR,
    };
    use std::{path::PathBuf, sync::Arc};
    use tempfile::TempDir;
    use tokio::{sync::watch, time::Instant};

    /// A host's directory, below which the host mounts file systems.
    struct Dir(TempDir);

    impl Dir {
        fn new() -> Self {
            Self(tempfile::tempdir().unwrap())
        }

        fn join(&self, below: &str) -> PathBuf {
            self.0.path().join(below)
        }
    }

    impl Drop for Dir {
        fn drop(&mut self) {
            nix::mount::umount(&self.join("run/netns")).unwrap();
        }
    }

    async fn tasks(dir: &Dir) -> Tasks {
        let config = HostConfig {
            snapshot_pause_max: std::time::Duration::from_secs(10),
            data_dir: dir.join("data"),
            run_dir: dir.join("run"),
            cgroup_parent: "none".to_owned(),
            program: "/bin/false".into(),
            supervisor: std::path::PathBuf::from("/bin/false").into(),
            proxy_memory_bytes: None,
            host_ns: None,
            resolv_conf: "/etc/resolv.conf".into(),
            dns_listen: None,
        };
        let host = Host::open(config).await.unwrap();
        let (_told, assignment) = watch::channel(Arc::new(Assignment::default()));
        let (_seen, converged) = watch::channel(Converged::default());
        let files = Files::new(&dir.join("run"), watch::channel(None).1);
        Tasks::new(
            host,
            assignment,
            converged,
            Reports::default(),
            Default::default(),
            files,
            watch::channel(Default::default()).1,
        )
    }

    /// On a quiet host, no other event may wake the daemon for days.
    #[tokio::test]
    async fn the_files_of_an_ended_task_are_deleted_even_if_nothing_else_happens() {
        let dir = Dir::new();
        let mut tasks = tasks(&dir).await;
        assert_eq!(tasks.wake_at(), None);
        let ended = Instant::now();
        tasks.lives.entry(WorkloadId(1)).or_default().ended_at = Some(ended);
        tasks.last_pass_at = ended + KEPT_FOR / 2;
        assert_eq!(tasks.wake_at(), Some(ended + KEPT_FOR));
        assert_eq!(tasks.kept(), [WorkloadId(1)].into());
    }

    #[tokio::test]
    async fn a_step_that_panics_fails_its_task_and_nothing_else() {
        let dir = Dir::new();
        let mut tasks = tasks(&dir).await;
        let (broken, fine) = (WorkloadId(1), WorkloadId(2));
        for id in [broken, fine] {
            tasks.lives.entry(id).or_default();
        }
        let slice = |text: &'static str| async move {
            assert!(text.len() > 3, "a short id");
            Outcome::Image(Ok(()))
        };
        tasks.begin(broken, Activity::new("fetching the image web:1"), slice("abc"));
        tasks.begin(fine, Activity::new("fetching the image web:2"), slice("abcd"));
        for _ in 0..2 {
            let done = tasks.work.join_next().await.unwrap();
            tasks.note(done);
        }
        let life = &tasks.lives[&broken];
        let why = life.failure.as_ref().map(|failure| failure.why.as_str());
        assert_eq!(why, Some("a defect of shoal: fetching the image web:1 failed: it panicked: a short id"));
        assert!(!life.busy && life.retry_at.is_some());
        let life = &tasks.lives[&fine];
        assert!(!life.busy && life.failure.is_none() && life.image == crate::tasks::Image::Here);
    }
}
