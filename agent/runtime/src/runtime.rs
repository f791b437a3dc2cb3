//! The daemon's side: starts supervisors, keeps the state of all containers, and adopts those that an earlier daemon
//! started.

mod adopt;
mod copies;
mod disk;
mod exits;
mod fetched;
mod files;
mod hosts;
mod leases;
mod mirror;
mod notice;
mod pause;
mod remove;
mod sessions;
mod shutdown;
mod sockets;
mod start;
mod unnamed;
mod volumes;

use futures::stream::BoxStream;
use parking_lot::{Mutex, MutexGuard};
use shoal_common::{data::VolumeInstanceId, name::Labels};
use shoal_image::ids::Ids;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    future::Future,
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;

use crate::{
    ContainerState, ContainerStatus, Error, Images, LogLine, LogOptions, RuntimeConfig, SetAside,
    cgroup::{self, Cgroups},
    config::Exit,
    container::record::{Dir, Record},
    log::reader,
    process,
    volumes::Volumes,
};
use exits::{Exits, Locks};

pub use disk::ContainerUsage;
pub use mirror::Mirror;
use notice::notice;
pub use shutdown::Running;
pub use sockets::Socket;
pub use unnamed::{Keep, WritableMounts};
pub use volumes::Export;

const SIGKILL: i32 = nix::libc::SIGKILL;

/// How long to wait for a killed process. It ends in milliseconds. If it hangs in the kernel, the caller gets an error.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for a start. It takes milliseconds. If the disk or the kernel hangs, the caller gets an error.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A handle on the containers and images of one host. Clones share the same runtime.
#[derive(Debug, Clone)]
pub struct Runtime(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: RuntimeConfig,
    cgroups: Cgroups,
    images: Images,
    locks: Locks,
    containers: Mutex<BTreeMap<String, Entry>>,
    /// Containers whose files could not be read when this process started, by ID.
    set_aside: Mutex<BTreeMap<String, SetAside>>,
    /// What is recorded about each volume. Locked while volumes are created or removed.
    volumes: Mutex<watch::Sender<Arc<Volumes>>>,
    /// The volume instances that users have removed recently. This is updated before `volumes`.
    removed_instances: watch::Sender<Vec<VolumeInstanceId>>,
    /// For each volume, the number of container starts for which this process has mounted it.
    mounted: Mutex<BTreeMap<String, u64>>,
    /// For each volume, the value of `mounted` when it was last exported for a move.
    moving: Mutex<BTreeMap<String, u64>>,
    /// See [`Runtime::rename_failures`].
    rename_failures: Mutex<BTreeMap<String, String>>,
    /// See [`Runtime::snapshot_bytes`].
    snapshot_bytes: Mutex<BTreeMap<String, u64>>,
    /// Locked while a user's pause begins or ends, and during the pause of a snapshot.
    freezer: tokio::sync::Mutex<()>,
    /// The containers that are frozen for a snapshot.
    held: watch::Sender<BTreeSet<String>>,
    /// Counts changes. Subscribers check the containers again when it changes.
    changes: watch::Sender<u64>,
    noticing: Mutex<Option<tokio::task::AbortHandle>>,
    fatal: shoal_rt::Fatal,
}

#[derive(Debug)]
struct Entry {
    record: Arc<Record>,
    /// Why the record cannot be read from the disk at the moment. Meanwhile, `record` has only what can be derived from the ID.
    unread: Option<String>,
    state: ContainerState,
    started_at_ms: Option<u64>,
    /// Whether the state is final: the container has ended, and its supervisor too.
    ended: watch::Sender<bool>,
    busy: Busy,
    /// When this process last renewed a lease that had run out, or ended the pause of a snapshot.
    thawed: Option<Instant>,
}

/// The operation that is in progress on a container. Until it has finished, nothing else may change the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Busy {
    No,
    /// The supervisor has not reported the start yet.
    Starting,
    /// The container's files are being deleted.
    Removing,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(task) = self.noticing.lock().take() {
            task.abort();
        }
    }
}

impl Runtime {
    /// Opens the store, and adopts the containers of an earlier daemon: running ones, and those that have ended since.
    /// Must be called inside a tokio runtime. It sets the umask of this process to 022, as dockerd does, because containers inherit
    /// that and must be able to read the files that are made for them.
    pub async fn open(config: RuntimeConfig) -> Result<Runtime, Error> {
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        // The paths must be absolute, because the supervisor has another working directory.
        let absolute = |path: &PathBuf| std::path::absolute(path).map_err(Error::file("resolve", path));
        let config =
            RuntimeConfig { data_dir: absolute(&config.data_dir)?, run_dir: absolute(&config.run_dir)?, ..config };
        let locks = Locks(config.run_dir.join("live"));
        let containers_dir = config.data_dir.join("containers");
        let (attach, exec) = (config.run_dir.join("attach"), config.run_dir.join(sessions::EXEC_DIR));
        for dir in [&containers_dir, &locks.0, &attach, &exec, &config.data_dir.join("removing")] {
            fs::create_dir_all(dir).map_err(Error::file("create the directory", dir))?;
        }
        // A process that connects to a socket in these directories can type into a container.
        for dir in [&attach, &exec] {
            fs::set_permissions(dir, fs::Permissions::from_mode(0o700)).map_err(Error::file("protect", dir))?;
        }
        let ids = Ids::read().map_err(Error::file("read", "/proc/self/uid_map"))?;
        let aside = config.data_dir.join("set-aside").join("images");
        let store = config.data_dir.join("images");
        crate::container::rootfs::make_mount_points(&store).map_err(Error::file("create mount points in", &store))?;
        let images = Images::open(store, &aside, ids)?;
        let volumes = crate::volumes::open(&config.data_dir.join("volumes"))?;
        let removed_instances = watch::Sender::new(crate::volumes::removed(&config.data_dir.join("volumes")));
        let cgroups = Cgroups::of_host();
        if cgroups == Cgroups::None {
            tracing::warn!("this host has no cgroups: containers with limits are refused");
        }
        // Start watching before the first check, so that an end between the two is not missed.
        let exits = Exits::watch(&locks.0).map_err(Error::file("watch", &locks.0))?;
        let runtime = Runtime(Arc::new(Inner {
            config,
            cgroups,
            images,
            locks,
            containers: Mutex::default(),
            set_aside: Mutex::default(),
            removed_instances,
            volumes: Mutex::new(watch::Sender::new(Arc::new(volumes))),
            mounted: Mutex::default(),
            moving: Mutex::default(),
            rename_failures: Mutex::default(),
            snapshot_bytes: Mutex::default(),
            freezer: tokio::sync::Mutex::default(),
            held: watch::Sender::default(),
            changes: watch::Sender::new(0),
            noticing: Mutex::default(),
            fatal: shoal_rt::Fatal::default(),
        }));
        runtime.thaw_left_over();
        let adopting = runtime.clone();
        blocking("adopt containers", move || adopting.adopt()).await?;
        let (noticing, fatal) = (notice(Arc::downgrade(&runtime.0), exits), runtime.0.fatal.clone());
        let task = tokio::spawn(async move {
            if let Err(panic) = shoal_rt::tasks::caught(noticing).await {
                fatal.report(format!("the task \"ends of containers\" has ended: {panic}"));
            }
        });
        *runtime.0.noticing.lock() = Some(task.abort_handle());
        let unsettled: Vec<String> =
            runtime.containers().values().filter(|e| e.is_unsettled()).map(|e| e.record.id.clone()).collect();
        for id in unsettled {
            tokio::spawn(runtime.clone().see_it_run(id));
        }
        Ok(runtime)
    }

    /// Returns the reason once the runtime can no longer detect that containers end. The daemon must then exit.
    pub async fn failed(&self) -> String {
        self.0.fatal.reported().await
    }

    pub fn images(&self) -> &Images {
        &self.0.images
    }

    /// Removes a name of an image. With the last name, the image goes too; that is refused while a container of it exists.
    pub async fn remove_image(&self, reference: &str) -> Result<(), Error> {
        let (this, reference) = (self.clone(), reference.to_owned());
        blocking("remove an image", move || {
            let swept = {
                // While the lock is held, no container of this image can be started.
                let containers = this.containers();
                this.0.images.remove(&reference, &used(&containers))?
            };
            drop(swept);
            Ok(())
        })
        .await
    }

    pub fn list(&self) -> Vec<ContainerStatus> {
        self.containers().values().map(Entry::status).collect()
    }

    /// Calls `pick` with each container's ID, state and labels. It is called often, so nothing else is copied. `pick`
    /// must not call this runtime, which would deadlock.
    pub fn pick<T>(&self, pick: impl Fn(&str, &ContainerState, &Labels) -> Option<T>) -> Vec<T> {
        self.containers().values().filter_map(|e| pick(&e.record.id, &e.state, &e.record.labels)).collect()
    }

    /// Calls `read` with a container's labels. `None` if there is no such container.
    pub fn labels<T>(&self, id: &str, read: impl FnOnce(&Labels) -> T) -> Option<T> {
        self.containers().get(id).map(|entry| read(&entry.record.labels))
    }

    /// The file of the network namespace that a container was started in.
    pub fn netns(&self, id: &str) -> Option<PathBuf> {
        self.containers().get(id).map(|entry| entry.record.netns.clone())
    }

    pub fn status(&self, id: &str) -> Result<ContainerStatus, Error> {
        self.containers().get(id).map(Entry::status).ok_or_else(|| Error::NoSuchContainer(id.to_owned()))
    }

    /// The arguments and the environment that a container's first process was started with.
    pub fn command(&self, id: &str) -> Result<(Vec<String>, Vec<String>), Error> {
        self.record(id).map(|record| (record.args.clone(), record.env.clone()))
    }

    /// The image that a container was created from, even if its name now belongs to another image.
    pub fn image_of(&self, id: &str) -> Result<crate::Image, Error> {
        Ok(self.0.images.image(&self.record(id)?.image_id)?)
    }

    /// Changes when the state of a container has changed; then call `list`. Several changes may be merged into one.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Waits for the end of a container.
    pub async fn wait(&self, id: &str) -> Result<Exit, Error> {
        let gone = || Error::NoSuchContainer(id.to_owned());
        let mut ended = self.containers().get(id).ok_or_else(gone)?.ended.subscribe();
        // The sender is dropped with the entry when the container is removed.
        ended.wait_for(|ended| *ended).await.map_err(|_| gone())?;
        match self.status(id)?.state {
            ContainerState::Exited(exit) => Ok(exit),
            ContainerState::Created | ContainerState::Running { .. } => Err(gone()),
        }
    }

    /// Sends the container its stop signal, and kills it if it has not ended after `grace`. With a `grace` of zero,
    /// or if its lease has run out, kills it at once. Does nothing if it has ended.
    pub async fn stop(&self, id: &str, grace: Duration) -> Result<Exit, Error> {
        let signal = self.record(id)?.stop_signal;
        let grace = if self.is_fenced(id) { Duration::ZERO } else { grace };
        if !grace.is_zero() {
            // A shutdown of the host must not repeat the signal.
            if let Some(started_at_ms) = self.containers().get(id).and_then(|entry| entry.started_at_ms) {
                shutdown::note_stop(&self.attach_dir().join(id), started_at_ms, crate::BootTime::now().after(grace));
            }
            self.kill(id, signal).await?;
        }
        if let Ok(exit) = tokio::time::timeout(grace, self.wait(id)).await {
            return exit;
        }
        self.kill(id, SIGKILL).await?;
        tokio::time::timeout(KILL_TIMEOUT, self.wait(id)).await.map_err(|_| Error::WontDie(id.to_owned()))?
    }

    /// Sends a signal to the first process. Does nothing if the container has ended.
    pub async fn kill(&self, id: &str, signal: i32) -> Result<(), Error> {
        let record = self.record(id)?;
        let dir = self.dir(&record.id);
        let (this, container) = (self.clone(), id.to_owned());
        blocking("send a signal", move || {
            let Some(started) = dir.started()? else {
                return Ok(());
            };
            process::signal(&started, signal).map_err(|source| Error::Signal { container, signal, source })?;
            match this.is_fenced(&record.id) {
                true if signal == SIGKILL => leases::kill_fenced(&record, &this.lease_path(&record.id))?,
                false if [SIGKILL, record.stop_signal].contains(&signal) => cgroup::thaw(&record.cgroup),
                true | false => {}
            }
            Ok(())
        })
        .await
    }

    fn removing_dir(&self) -> PathBuf {
        self.0.config.data_dir.join("removing")
    }

    /// Where the files of this container were moved, if they were unreadable.
    pub fn set_aside(&self, id: &str) -> Option<SetAside> {
        self.0.set_aside.lock().get(id).cloned()
    }

    fn attach_dir(&self) -> PathBuf {
        self.0.config.run_dir.join("attach")
    }

    fn volumes_dir(&self) -> PathBuf {
        self.0.config.data_dir.join("volumes")
    }

    /// The output of a container, oldest line first.
    pub fn logs(&self, id: &str, options: LogOptions) -> Result<BoxStream<'static, Result<LogLine, Error>>, Error> {
        let containers = self.containers();
        let entry = containers.get(id).ok_or_else(|| Error::NoSuchContainer(id.to_owned()))?;
        Ok(reader::read(self.dir(id).0, options, entry.ended.subscribe()))
    }

    fn changed(&self) {
        self.0.changes.send_modify(|n| *n += 1);
    }

    fn containers(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.0.containers.lock()
    }

    fn running(&self, id: &str) -> Result<Arc<Record>, Error> {
        let containers = self.containers();
        let entry = containers.get(id).ok_or_else(|| Error::NoSuchContainer(id.to_owned()))?;
        match entry.state {
            ContainerState::Running { .. } => entry.whole().cloned(),
            ContainerState::Created | ContainerState::Exited(_) => Err(Error::NotRunning(id.to_owned())),
        }
    }

    fn record(&self, id: &str) -> Result<Arc<Record>, Error> {
        let containers = self.containers();
        containers.get(id).map(|e| Arc::clone(&e.record)).ok_or_else(|| Error::NoSuchContainer(id.to_owned()))
    }

    fn dir(&self, id: &str) -> Dir {
        Dir(self.0.config.data_dir.join("containers").join(id))
    }
}

impl Entry {
    fn new(record: Arc<Record>) -> Self {
        Self {
            record,
            unread: None,
            state: ContainerState::Created,
            started_at_ms: None,
            ended: watch::Sender::new(false),
            busy: Busy::No,
            thawed: None,
        }
    }

    /// Whether the container is neither running nor finally ended. It must then be polled, because inotify reports only ends.
    fn is_unsettled(&self) -> bool {
        match self.state {
            ContainerState::Created => true,
            ContainerState::Running { .. } => false,
            ContainerState::Exited(_) => !*self.ended.borrow(),
        }
    }

    fn status(&self) -> ContainerStatus {
        ContainerStatus {
            id: self.record.id.clone(),
            image: self.record.image.clone(),
            state: self.state.clone(),
            labels: self.record.labels.clone(),
            hostname: self.record.hostname.clone(),
            options: self.record.options.clone(),
            created_at_ms: self.record.created_at_ms,
            started_at_ms: self.started_at_ms,
            probe: self.record.probe.clone(),
        }
    }
}

/// Maps the ID of each image that has containers to one of those containers.
fn used(containers: &BTreeMap<String, Entry>) -> BTreeMap<String, String> {
    let of = |e: &Entry| Vec::from_iter(e.record.images().map(|image| (image.clone(), e.record.id.clone())));
    containers.values().flat_map(of).collect()
}

fn remove_file(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|e| if e.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(e) })
}

fn remove_all(dir: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(dir) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::file("remove", dir)(e)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> impl Future<Output = Result<T, Error>> {
    let work: Box<dyn FnOnce() -> Result<T, Error> + Send> = Box::new(work);
    let task = tokio::task::spawn_blocking(work);
    async move { task.await.map_err(|_| Error::Worker(what))? }
}
