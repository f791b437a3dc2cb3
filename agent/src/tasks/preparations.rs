//! Prepares for the tasks that will replace others: gets their images, and runs those checks of a start that disturb no
//! running task. The managers end the old task only after the report that this is done.
//!
//! Of sidecars, only the images are checked.

use shoal_common::{
    WorkloadId,
    assignment::{Assignment, PreparationAssignment, TaskAssignment},
    chain,
    preparation::PreparationStatus,
    service::Mount,
};
use shoal_plan::Ns;
use shoal_proto::convert::{PreparationReport, Report};
use shoal_rt::tasks::caught;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet, spawn_blocking},
    time::sleep,
};

use super::{
    config::{self, HostFiles},
    socket, template, volumes,
};
use crate::{Host, containers, copies, files::Files, pulls::Pulls, resolver, session::report::Reports};

/// The pauses before the retries of a pull that failed with a transient error. Each pull also retries its own requests.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(8)];
/// More than a start writes for a container.
const START_BYTES: usize = 256 << 10;

#[derive(Debug, Clone)]
pub(super) struct Preparations {
    pub(super) host: Host,
    pub(super) assignment: watch::Receiver<Arc<Assignment>>,
    pub(super) pulls: Pulls,
    pub(super) files: Files,
    pub(super) reports: Reports,
}

impl Preparations {
    /// Never returns. A preparation that is no longer assigned is abandoned.
    pub(super) async fn run(mut self) {
        let (mut work, mut begun) = (JoinSet::new(), BTreeMap::<WorkloadId, AbortHandle>::new());
        loop {
            let assigned = self.assignment.borrow_and_update().preparations.clone();
            begun.extract_if(.., |id, _| !assigned.contains_key(id)).for_each(|(_, preparation)| preparation.abort());
            while work.try_join_next().is_some() {}
            for (id, preparation) in assigned {
                begun.entry(id).or_insert_with(|| work.spawn(self.clone().report_on(id, preparation)));
            }
            if self.assignment.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    async fn report_on(self, id: WorkloadId, preparation: PreparationAssignment) {
        let status = match caught(self.prepare(id, &preparation)).await {
            Ok(Ok(())) => PreparationStatus::Done,
            Ok(Err(why)) => PreparationStatus::Failed(why),
            Err(panic) => PreparationStatus::Failed(format!("a defect of shoal: {panic}")),
        };
        self.say(id, status);
    }

    fn say(&self, id: WorkloadId, status: PreparationStatus) {
        self.reports.record(Report::Preparation(PreparationReport { pull: id, status }));
    }

    async fn prepare(&self, id: WorkloadId, preparation: &PreparationAssignment) -> Result<(), String> {
        let say = |progress| self.say(id, PreparationStatus::UnderWay(progress));
        for image in &preparation.images {
            let mut pauses = PAUSES.into_iter();
            while let Err(error) = self.pulls.ensure_for(preparation.task.as_deref(), image, say).await {
                let pause = pauses.next().filter(|_| error.is_transient()).ok_or_else(|| chain(&error))?;
                say(format!("about to pull again: {}", chain(&error)));
                sleep(pause).await;
            }
        }
        let store = self.host.store().clone();
        let written = spawn_blocking(move || store.try_write(START_BYTES)).await.map_err(|error| error.to_string())?;
        written.map_err(|error| format!("cannot write in its data directory: {error}"))?;
        match &preparation.task {
            Some(task) => self.check(id, task).await,
            None => Ok(()),
        }
    }

    async fn check(&self, id: WorkloadId, task: &TaskAssignment) -> Result<(), String> {
        let assignment = self.assignment.borrow().clone();
        let node = assignment.node.as_ref().ok_or("this host has no assignment")?;
        let filled = template::filled(id, task, node)?;
        let mut config = config::task(id, &filled, self.host.kernel().netns_path(Ns::Task(id)), &HostFiles::default());
        socket::choose(&mut config).await;
        volumes::check_directories(&mut config, &task.container, &task.directories).await?;
        volumes::check_new_image(self.host.runtime(), task).await?;
        for volume in BTreeSet::from_iter(config.spec.mounts.iter().filter_map(Mount::kept_source)) {
            copies::check(&self.host, volume).await?;
        }
        self.files.check(id, &config.spec, &Some(template::facts_of(id, task, node))).await?;
        self.host.runtime().check(config).await.map_err(|error| chain(&error))?;
        self.check_ports(task, &assignment).await
    }

    /// Fails if another program has one of the task's ports. A task of its own service will have ended by its start.
    async fn check_ports(&self, task: &TaskAssignment, assignment: &Assignment) -> Result<(), String> {
        if task.ports.is_empty() {
            return Ok(());
        }
        let mut ending = Vec::new();
        for (id, _) in assignment.tasks.iter().filter(|(_, other)| other.service == task.service) {
            ending.extend(self.host.runtime().processes(&containers::id(*id)).await.unwrap_or_default());
        }
        let (run_dir, ports) = (self.host.run_dir().to_owned(), task.ports.clone());
        let checked = spawn_blocking(move || resolver::check_ports(&run_dir, &ports, &ending)).await;
        checked.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}
