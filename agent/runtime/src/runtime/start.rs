//! Starts containers, for the first time or again.

use shoal_common::service::{Resources, Tuning};
use shoal_rt::durable;
use std::{fs, process::Stdio, sync::Arc};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::watch,
};

use super::{Busy, Entry, KILL_TIMEOUT, Runtime, START_TIMEOUT, blocking, files::make_files};
use crate::{
    ContainerConfig, ContainerState, ContainerStatus, Error, Fault, Image,
    cgroup::{self, Cgroups},
    container::{
        record::{Dir, Record, now_ms},
        rootfs::{self, inside},
    },
    spec::{
        apparmor, capabilities,
        merge::{self, Origin},
        mounts,
    },
    supervisor::Report,
};

impl Runtime {
    /// Starts a container, and pulls its image if it is not on this host. Returns when its first process runs.
    ///
    /// A container that exists and has ended is restarted in place: on the image that it was created from, with the
    /// files that it wrote and with its log. Everything else follows `config`. Until it runs, it keeps its last exit
    /// status.
    pub async fn start(&self, config: ContainerConfig) -> Result<ContainerStatus, Error> {
        // The start runs on a separate task, so that a cancelled caller does not leave it half done.
        let this = self.clone();
        tokio::spawn(async move { this.start_whole(config, Stdio::null()).await })
            .await
            .map_err(|_| Error::Worker("start a container"))?
    }

    pub(super) async fn start_whole(&self, config: ContainerConfig, client: Stdio) -> Result<ContainerStatus, Error> {
        self.check_new(&config.id)?;
        self.containers().get(&config.id).map_or(Ok(()), |earlier| earlier.whole().map(drop))?;
        let earlier = self.at_rest(&config.id).await?;
        let image = match &earlier {
            None => self.0.images.ensure(&config.spec.image).await?,
            Some(earlier) if earlier.image != config.spec.image => {
                return Err(Error::OtherImage {
                    container: config.id,
                    made_from: earlier.image.clone(),
                    wanted: config.spec.image,
                });
            }
            // A restart uses the image's ID, because the name may belong to another image by now.
            Some(earlier) => self.0.images.image(&earlier.image_id)?,
        };
        let id = config.id.clone();
        let this = self.clone();
        let again = earlier.is_some();
        let before = Arc::clone(&self.known_volumes().borrow());
        let (dir, lock) = blocking("prepare a container", move || this.prepare(config, &image, earlier)).await?;
        let started = self.launch(&id, &dir, lock, client).await;
        let failed = match started {
            Ok(Report::Running(_)) => None,
            Ok(Report::Failed { fault, reason }) => Some(Error::Start { container: id.clone(), reason, fault }),
            Err(e) => Some(e),
        };
        self.end_start(&id).await?;
        if let Some(error) = failed {
            if again {
                return Err(error);
            }
            // Remove the container. If that fails, the next daemon adopts it as an ended one.
            let mounted = self.record(&id).map(|record| mounts::volumes(&record)).unwrap_or_default();
            if let Err(e) = self.remove(&id).await {
                tracing::warn!(container = id, error = %e, "a container that did not start could not be removed");
            }
            self.remove_unwritten(mounted.iter().filter(|volume| !before.contains_key(*volume))).await;
            return Err(error);
        }
        self.status(&id)
    }

    /// Gives a container its files and volumes without starting it. It then counts as ended, with the reason
    /// [`crate::Exit::UNSTARTED`], so its first start keeps its files like any restart. Does nothing if it exists.
    pub async fn create(&self, config: ContainerConfig) -> Result<(), Error> {
        self.check_new(&config.id)?;
        if self.status(&config.id).is_ok() {
            return Ok(());
        }
        let (this, image) = (self.clone(), self.0.images.inspect(&config.spec.image)?);
        // The work runs on a separate task, so that a cancelled caller does not leave it half done.
        let whole = tokio::spawn(async move {
            let (id, runtime) = (config.id.clone(), this.clone());
            let (dir, lock) = blocking("prepare a container", move || runtime.prepare(config, &image, None)).await?;
            let record = this.record(&id)?;
            let made = blocking("create a container", move || make_files(&record, &dir)).await;
            drop(lock);
            this.end_start(&id).await?;
            if made.is_err() {
                this.remove(&id).await?;
            }
            made
        });
        whole.await.map_err(|_| Error::Worker("create a container"))?
    }

    /// Fails if a start would, as far as that shows without creating anything. The image must be on this host.
    pub async fn check(&self, config: ContainerConfig) -> Result<(), Error> {
        let (this, image) = (self.clone(), self.0.images.inspect(&config.spec.image)?);
        let checked = blocking("check a container", move || {
            let record = this.checked(config, &image, now_ms())?;
            let tried = inside(rootfs::leave_host_mounts, || Ok(mounts::try_volumes(&record)));
            tried.map_err(Error::file("try the volumes in", &record.volumes_dir))?
        });
        tokio::time::timeout(START_TIMEOUT, checked).await.map_err(|_| Error::Unanswered(START_TIMEOUT.as_secs()))?
    }

    fn check_new(&self, id: &str) -> Result<(), Error> {
        check_id(id)?;
        // A container whose files were set aside must not start: it would get an empty writable layer, and the loss
        // would go unnoticed.
        self.set_aside(id).map_or(Ok(()), |files| Err(Error::SetAside { container: id.to_owned(), files }))
    }

    /// Clears the busy mark that [`Self::prepare`] has set, and updates the container's state.
    async fn end_start(&self, id: &str) -> Result<(), Error> {
        if let Some(entry) = self.containers().get_mut(id) {
            entry.busy = Busy::No;
        }
        self.refresh(id.to_owned()).await
    }

    /// The record of a container that has ended. `None` if there is no such container.
    async fn at_rest(&self, id: &str) -> Result<Option<Arc<Record>>, Error> {
        let look =
            || self.containers().get(id).map(|e| (Arc::clone(&e.record), e.state.clone(), e.busy, *e.ended.borrow()));
        match look() {
            None => Ok(None),
            Some((record, _, Busy::No, true)) => Ok(Some(record)),
            // The container's supervisor is about to end, or is still in a start that an earlier daemon began.
            Some((record, ContainerState::Exited(_), Busy::No, false)) => {
                let end = tokio::time::timeout(KILL_TIMEOUT, self.wait(id)).await;
                end.map_err(|_| Error::Exists(id.to_owned()))??;
                Ok(Some(record))
            }
            Some(_) => Err(Error::Exists(id.to_owned())),
        }
    }

    /// Writes the files that the supervisor needs, and takes its lock.
    fn prepare(
        &self,
        mut config: ContainerConfig,
        image: &Image,
        earlier: Option<Arc<Record>>,
    ) -> Result<(Dir, fs::File), Error> {
        earlier.iter().for_each(|earlier| config.options.kept_volumes.clone_from(&earlier.options.kept_volumes));
        let created_at_ms = earlier.as_ref().map_or_else(now_ms, |earlier| earlier.created_at_ms);
        let record = Arc::new(self.checked(config, image, created_at_ms)?);
        let dir = self.dir(&record.id);
        let lock;
        {
            let mut containers = self.containers();
            // The container may have changed since it was checked.
            let present = match (containers.get(&record.id), &earlier) {
                (None, None) => false,
                (Some(entry), Some(_)) if entry.busy == Busy::No && *entry.ended.borrow() => true,
                (Some(_), _) => return Err(Error::Exists(record.id.clone())),
                (None, Some(_)) => return Err(Error::NoSuchContainer(record.id.clone())),
            };
            if !present && !self.0.images.has(&record.image_id) {
                return Err(shoal_image::Error::NoSuchImage(record.image.clone()).into());
            }
            let path = self.0.locks.path(&record.id);
            lock = self.0.locks.take(&record.id).map_err(Error::file("lock", path))?;
            if lock.is_none() {
                return Err(Error::Exists(record.id.clone()));
            }
            let entry = containers.entry(record.id.clone()).or_insert_with(|| Entry::new(Arc::clone(&record)));
            entry.record = Arc::clone(&record);
            // A new sender for this start. Dropping the old one ends the subscriptions to the last start.
            entry.ended = watch::Sender::new(false);
            entry.busy = Busy::Starting;
        }
        match (self.prepare_files(&record, &dir), lock) {
            (Ok(()), Some(lock)) => Ok((dir, lock)),
            (Err(e), _) => {
                let mut containers = self.containers();
                match (earlier, containers.get_mut(&record.id)) {
                    (Some(earlier), Some(entry)) => {
                        entry.record = earlier;
                        entry.busy = Busy::No;
                        entry.ended.send_replace(true);
                    }
                    (None, _) | (_, None) => drop(containers.remove(&record.id)),
                }
                Err(e)
            }
            (Ok(()), None) => Err(Error::Exists(record.id.clone())),
        }
    }

    /// Checks the configuration against this host and the image, and returns the container's record.
    fn checked(&self, config: ContainerConfig, image: &Image, created_at_ms: u64) -> Result<Record, Error> {
        if self.0.cgroups == Cgroups::None
            && let Some(limits) = limits(&config.resources, &config.options.tuning)
        {
            return Err(Error::NoCgroups { container: config.id, limits });
        }
        mounts::check(&config, &self.volumes_dir())?;
        capabilities::chosen(&[], &config.options, 0)?;
        let apparmor = apparmor::choose(config.options.tuning.apparmor.as_deref(), config.options.privileged)
            .map_err(|reason| Error::Start { container: config.id.clone(), reason, fault: Fault::Other })?;
        let origin = Origin {
            image_id: &image.id,
            layers: &image.layers,
            layers_dir: self.0.images.layers_dir(),
            cgroup: self.cgroup(&config.id),
            volumes_dir: self.volumes_dir(),
            attach: self.attach_dir().join(&config.id),
            created_at_ms,
        };
        Ok(Record { apparmor, ..merge::record(&image.config, config, origin)? })
    }

    pub(super) fn cgroup(&self, id: &str) -> String {
        format!("{}/{id}", self.0.config.cgroup_parent.trim_end_matches('/'))
    }

    fn prepare_files(&self, record: &Record, dir: &Dir) -> Result<(), Error> {
        self.count_mounts(record);
        self.with_volumes(|known| mounts::make_sources(record, known))?;
        durable::create_dir(dir.path()).map_err(Error::Durable)?;
        self.place_own_volumes(record, dir)?;
        mounts::make_image_volumes(record, dir)?;
        // A supervisor that died during an earlier start may have left the cgroup behind.
        cgroup::remove(&record.cgroup)?;
        self.create_lease(record)?;
        dir.write_record(record)
    }

    /// Starts the supervisor and waits for its report.
    async fn launch(&self, id: &str, dir: &Dir, lock: fs::File, client: Stdio) -> Result<Report, Error> {
        let program = &self.0.config.supervisor;
        let supervisor = program.path();
        let mut child = program
            .command(dir.path())
            .and_then(|mut command| command.stdin(lock).stdout(Stdio::piped()).stderr(client).spawn())
            .map_err(Error::file("run", supervisor))?;
        let silent = || Error::Start {
            container: id.to_owned(),
            reason: format!("its supervisor {} ended without a report", supervisor.display()),
            fault: Fault::Other,
        };
        let mut line = String::new();
        if let Some(output) = child.stdout.take() {
            let mut output = BufReader::new(output);
            match tokio::time::timeout(START_TIMEOUT, output.read_line(&mut line)).await {
                Ok(read) => drop(read.map_err(|_| silent())?),
                Err(_) => {
                    child.kill().await.map_err(Error::file("kill", supervisor))?;
                    let mut reason = format!("it did not start within {} s", START_TIMEOUT.as_secs());
                    let record = self.record(id)?;
                    if let Some(volume) = mounts::remote(&record).first() {
                        reason += &format!(": perhaps the server of volume {volume} does not answer");
                    }
                    return Err(Error::Start { container: id.to_owned(), reason, fault: Fault::Other });
                }
            }
        }
        // tokio reaps the child when it ends, if the daemon still runs then.
        drop(child);
        serde_json::from_str(&line).map_err(|_| silent())
    }
}

/// The limits that are set, as command-line flags.
fn limits(wanted: &Resources, tuning: &Tuning) -> Option<String> {
    let limits = [
        ("--limit-cpu", wanted.limits.nano_cpus > 0),
        ("--cpuset-cpus", tuning.cpuset.is_some()),
        ("--limit-memory", wanted.limits.memory_bytes > 0),
        ("--limit-pids", wanted.pids_limit > 0 && wanted.pids_limit != Resources::PIDS_UNLIMITED),
    ];
    let wanted: Vec<&str> = limits.into_iter().filter(|(_, wanted)| *wanted).map(|(flag, _)| flag).collect();
    (!wanted.is_empty()).then(|| wanted.join(" and "))
}

/// Checks an ID, which becomes part of file names and of a cgroup's name.
fn check_id(id: &str) -> Result<(), Error> {
    let fits = (1..=63).contains(&id.len())
        && !id.starts_with('.')
        && id.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
    if fits { Ok(()) } else { Err(Error::Id(id.to_owned())) }
}
