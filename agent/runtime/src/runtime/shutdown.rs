//! Stops containers because their host shuts down. The daemon and `shoal daemon --shutdown` both do that, since the daemon may
//! hang. So this needs no [`Runtime`](super::Runtime), and no thread of it writes to the data directory, whose disk may hang too.
//!
//! The end is marked, because the exit code cannot show its cause: a job that exits with 0 on its stop signal has not done its work.

use shoal_common::{name::Labels, service::ContainerSpec};
use shoal_rt::json;
use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt as _,
    process::Command,
    time::{sleep, timeout},
};

use super::{SIGKILL, blocking, exits::Locks, leases, remove_file};
use crate::{
    BootTime, Error, cgroup,
    config::Exit,
    container::record::{Dir, Record, Started},
    lease::Lease,
    process,
};

/// How long a stop signal waits for the disk.
const MARK_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for a killed process, and then for its supervisor. Each takes milliseconds, unless it hangs in the kernel.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a disk that does not even answer reads.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// The file in a container's directory with the start time of the run that a shutdown has ended. It is separate from
/// the exit status, because that is written by the supervisor, which may be of an earlier release.
const MARK: &str = "shutdown.json";

impl Exit {
    /// The exit reason of a container that was stopped because its host shut down. It is stored, so it must not change.
    pub const SHUTDOWN: &str = "its host was shut down";
    /// The exit reason of a container whose end no supervisor has recorded. It is stored, so it must not change.
    pub const LOST: &str = "its supervisor died, or the host was restarted";
    /// The exit reason of a container that ran when its host lost power or crashed. It is stored, so it must not change.
    pub const REBOOTED: &str = "its host was restarted";
    /// The exit reason of a container that could not be frozen. It is stored, so it must not change.
    pub const FENCED: &str = "its lease ran out, and this host cannot freeze containers";

    pub fn is_by_shutdown(&self) -> bool {
        self.reason.as_deref() == Some(Self::SHUTDOWN)
    }

    pub fn is_by_reboot(&self) -> bool {
        self.reason.as_deref() == Some(Self::REBOOTED)
    }

    /// Whether the container was ended by its host (a shutdown or a power cut), and not by its own program.
    pub fn is_by_host(&self) -> bool {
        self.is_by_shutdown() || self.is_by_reboot() || self.reason.as_deref() == Some(Self::LOST)
    }
}

/// A container that ran when it was listed.
#[derive(Debug)]
pub struct Running {
    record: Record,
    started: Started,
    dir: Dir,
    locks: Locks,
    attach: PathBuf,
}

impl Running {
    /// The running containers of the runtime with these directories. One that cannot be read does not hide the others.
    pub async fn all(data_dir: &Path, run_dir: &Path) -> Result<Vec<Result<Self, Error>>, Error> {
        let (containers, run_dir) = (data_dir.join("containers"), run_dir.to_owned());
        let list = blocking("list the containers", move || {
            let locks = Locks(run_dir.join("live"));
            let entries = match fs::read_dir(&locks.0) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                entries => entries.map_err(Error::file("read", &locks.0))?,
            };
            let read = |id: &str| {
                let (dir, attach) = (Dir(containers.join(id)), run_dir.join("attach").join(id));
                // `stop` reports a process that cannot be opened.
                let runs =
                    |it: &Started| process::open(it).map_or(true, |it| it.is_some_and(|it| !process::is_over(&it)));
                let Some(started) = dir.started()?.filter(runs) else { return Ok(None) };
                Ok(dir.record()?.map(|record| Self { record, started, dir, locks: locks.clone(), attach }))
            };
            let ids = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
            Ok(ids.filter_map(|id| read(&id).transpose()).collect())
        });
        timeout(LIST_TIMEOUT, list).await.map_err(|_| Error::file("read", data_dir)(io::ErrorKind::TimedOut.into()))?
    }

    pub fn id(&self) -> &str {
        &self.record.id
    }

    pub fn labels(&self) -> &Labels {
        &self.record.labels
    }

    /// Sends the stop signal unless the container has got it, and SIGKILL at the end of the grace period that began with it.
    /// A container whose lease has run out is killed at once. The reason of the exit is [`Exit::SHUTDOWN`].
    pub async fn stop(&self) -> Result<(), Error> {
        let Self { record, started, .. } = self;
        let failed = |signal| move |source| Error::Signal { container: record.id.clone(), signal, source };
        let Some(process) = process::open(started).map_err(failed(record.stop_signal))? else { return Ok(()) };
        let has_ended = || process::is_over(&process);
        if !matches!(timeout(MARK_TIMEOUT, self.mark()).await, Ok(Ok(true))) {
            tracing::warn!(container = record.id, "cannot record in time why a container is stopped");
        }
        let (lease, grace) =
            (Lease::path(&self.attach), record.stop_grace.unwrap_or(ContainerSpec::DEFAULT_STOP_GRACE));
        let is_fenced = || leases::deadline(&lease).is_some_and(BootTime::has_passed);
        if !is_fenced() && !grace.is_zero() {
            let own = BootTime::now().after(grace);
            let earlier = note_stop(&self.attach, started.started_at_ms, own);
            if earlier.is_none() {
                process::signal(started, record.stop_signal).map_err(failed(record.stop_signal))?;
                cgroup::thaw(&record.cgroup);
            }
            until(|| has_ended() || earlier.unwrap_or(own).has_passed()).await;
        }
        if !has_ended() {
            process::signal(started, SIGKILL).map_err(failed(SIGKILL))?;
            if is_fenced() {
                leases::kill_fenced(record, &lease)?
            } else {
                cgroup::thaw(&record.cgroup)
            }
            timeout(END_TIMEOUT, until(has_ended)).await.map_err(|_| Error::WontDie(record.id.clone()))?;
        }
        // The supervisor still stores and forwards the last output.
        let _ = timeout(END_TIMEOUT, until(|| !self.locks.is_held(&record.id).unwrap_or(false))).await;
        Ok(())
    }

    /// Another process writes the mark: a thread that waits for a disk would keep this one from ending. It overwrites in place,
    /// so that a second writer never empties the file.
    async fn mark(&self) -> io::Result<bool> {
        let mut to = std::ffi::OsString::from("of=");
        to.push(self.dir.at(MARK));
        let mut dd = Command::new("dd");
        dd.arg(to).arg("conv=notrunc,fsync").stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut dd = dd.spawn()?;
        if let Some(mut input) = dd.stdin.take() {
            input.write_all(self.started.started_at_ms.to_string().as_bytes()).await?;
        }
        Ok(dd.wait().await?.success())
    }
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        sleep(LOOK_AGAIN).await;
    }
}

/// The record that a container has got its stop signal. It is beside the container's socket for clients that attach.
pub(super) fn stop_path(attach: &Path) -> PathBuf {
    attach.with_added_extension("stop")
}

/// Records that this start gets its stop signal now, and SIGKILL at `deadline`. Returns the deadline of an earlier signal instead.
/// The record is a symbolic link, because that is created with its content in one step, and needs no lock that a hung process could hold.
pub(super) fn note_stop(attach: &Path, started_at_ms: u64, deadline: BootTime) -> Option<BootTime> {
    let (path, text) = (stop_path(attach), serde_json::to_string(&(started_at_ms, deadline)).ok()?);
    symlink(&text, &path).err()?;
    let (start, earlier): (u64, BootTime) = serde_json::from_str(fs::read_link(&path).ok()?.to_str()?).ok()?;
    if start == started_at_ms {
        return Some(earlier);
    }
    // Without a record, the container may get its signal twice. That is better than none.
    let _ = remove_file(&path).and_then(|()| symlink(&text, &path));
    None
}

/// Adds the reason to the exit status, if a shutdown has ended this start.
pub(super) fn explain(exit: Exit, started: Option<&Started>, dir: &Dir) -> Exit {
    let marked: Option<u64> = json::read(&dir.at(MARK), "the mark of a shutdown").ok().flatten();
    match started {
        Some(started) if marked == Some(started.started_at_ms) => {
            Exit { reason: Some(Exit::SHUTDOWN.to_owned()), ..exit }
        }
        Some(_) | None => exit,
    }
}
