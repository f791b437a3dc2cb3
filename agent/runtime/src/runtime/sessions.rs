//! Clients that attach to a container, and exec processes.

use bytes::BytesMut;
use std::{fs, io, io::Write as _, os::fd::OwnedFd, os::unix::fs::OpenOptionsExt as _, process::Stdio};
use tokio::net::UnixStream;

use super::{Runtime, START_TIMEOUT, blocking};
use crate::{
    ContainerConfig, ContainerStatus, Error, ExecConfig, Fault, Session, Stats,
    cgroup::stats,
    process::ends,
    session::{self, frame::Frame},
    supervisor::exec,
};

/// The directory, in the run directory, of exec processes that are starting. They must start on a full disk too.
pub(super) const EXEC_DIR: &str = "exec";

impl Runtime {
    /// Like `start`, but attached before the first process runs, so that no output is missed.
    pub async fn start_attached(&self, config: ContainerConfig) -> Result<(ContainerStatus, Session), Error> {
        let (id, this) = (config.id.clone(), self.clone());
        let (socket, theirs) = socket_pair(&id)?;
        let status = tokio::spawn(async move { this.start_whole(config, theirs.into()).await })
            .await
            .map_err(|_| Error::Worker("start a container"))??;
        Ok((status, self.session(id, socket)))
    }

    /// Attaches to the first process of a container: returns its output from now on, and writes to its standard input
    /// if that is open. Also works for a container that an earlier daemon started.
    pub async fn attach(&self, id: &str) -> Result<Session, Error> {
        let record = self.running(id)?;
        let socket = blocking("attach to a container", move || match ends::connect(&record.attach) {
            // The container has just ended.
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
                Err(Error::NotRunning(record.id.clone()))
            }
            connected => connected.map_err(|source| Error::Attach { container: record.id.clone(), source }),
        });
        let socket = for_tokio(socket.await?).map_err(|source| Error::Attach { container: id.to_owned(), source })?;
        Ok(self.session(id.to_owned(), socket))
    }

    fn session(&self, id: String, socket: UnixStream) -> Session {
        // Subscribe now to the end of this run, because the container may have been restarted by the time the session
        // ends.
        let ended = self.containers().get(&id).map(|entry| entry.ended.subscribe());
        Session::over(socket, BytesMut::new(), async move |told| {
            // The exit code is the last frame. Without it, output may be missing too.
            let code = told.ok_or(Error::CutOff(id))?;
            // Wait for the container's end first, because the caller may start it again at once.
            if let Some(mut ended) = ended {
                let _ = ended.wait_for(|ended| *ended).await;
            }
            Ok(code)
        })
    }

    /// Runs a process in a running container: in its namespaces, under its limits, and with the same restrictions.
    pub async fn exec(&self, id: &str, config: ExecConfig) -> Result<Session, Error> {
        let lost = Error::Lost { container: id.to_owned(), command: config.args.join(" ") };
        let (socket, read) = self.add_process(id, config, false).await?;
        Ok(Session::over(socket, read, async move |told| told.ok_or(lost)))
    }

    /// Like [`Self::exec`], but without a session.
    pub async fn exec_detached(&self, id: &str, config: ExecConfig) -> Result<(), Error> {
        let config = ExecConfig { stdin: false, ..config };
        self.add_process(id, config, true).await.map(drop)
    }

    async fn add_process(&self, id: &str, config: ExecConfig, detached: bool) -> Result<(UnixStream, BytesMut), Error> {
        self.released(id).await;
        let record = self.running(id)?;
        if self.is_fenced(id) {
            return Err(Error::Fenced(id.to_owned()));
        }
        if self.is_paused(id) {
            return Err(Error::Paused(id.to_owned()));
        }
        let command = config.args.join(" ");
        let refused = |fault, reason| Error::Exec { container: id.to_owned(), command: command.clone(), reason, fault };
        let failed = |reason: String| refused(Fault::Other, reason);
        if config.args.first().is_none_or(String::is_empty) {
            return Err(failed("no program was given".to_owned()));
        }
        let (container, root) = (self.dir(&record.id), self.0.config.run_dir.join(EXEC_DIR));
        let dir = blocking("prepare a process", move || {
            let dir = tempfile::tempdir_in(&root).map_err(Error::file("create a directory in", root))?;
            let request = exec::Request { config, container: container.0, detached };
            // No process outlives a power cut, so this is not synced. Each health check would cost two syncs.
            let (file, bytes) =
                (dir.path().join(exec::REQUEST), serde_json::to_vec(&request).map_err(std::io::Error::other));
            let write = |bytes: Vec<u8>| {
                fs::File::options().write(true).create_new(true).mode(0o600).open(&file)?.write_all(&bytes)
            };
            bytes.and_then(write).map_err(Error::file("write", &file))?;
            Ok(dir)
        });
        let mut dir = dir.await?;
        let (mut socket, theirs) = socket_pair(id)?;
        let program = &self.0.config.supervisor;
        let supervisor = program.path();
        let mut child = program
            .command(dir.path())
            .and_then(|mut command| command.stdin(theirs).stdout(Stdio::null()).stderr(Stdio::null()).spawn())
            .map_err(Error::file("run", supervisor))?;
        let mut read = BytesMut::new();
        // The supervisor goes on if this future is dropped. Without the directory, it could not tell its process to start, which
        // would stay in the container with descriptors of the host.
        dir.disable_cleanup(true);
        let report = tokio::time::timeout(START_TIMEOUT, session::next(&mut socket, &mut read)).await;
        dir.disable_cleanup(false);
        match report {
            Ok(Some(Frame::Running)) => Ok((socket, read)),
            Ok(Some(Frame::Failed(fault, reason))) => Err(refused(fault, reason)),
            Ok(_) => Err(failed(format!("its supervisor {} ended without a report", supervisor.display()))),
            Err(_) => {
                child.kill().await.map_err(Error::file("kill", supervisor))?;
                Err(failed(format!("it did not start within {} s", START_TIMEOUT.as_secs())))
            }
        }
    }

    /// The resource usage of a running container.
    pub async fn stats(&self, id: &str) -> Result<Stats, Error> {
        let record = self.running(id)?;
        blocking("read the resource usage of a container", move || {
            stats::of(&record.cgroup).ok_or_else(|| Error::NotRunning(record.id.clone()))
        })
        .await
    }

    /// How many processes of a running container the kernel has killed for lack of memory.
    pub fn oom_kills(&self, id: &str) -> u64 {
        self.running(id).map_or(0, |record| crate::cgroup::oom_kills(&record.cgroup))
    }

    /// Whether journald or syslog has not taken a line of the container within this time.
    pub fn has_undelivered_logs(&self, id: &str, within: std::time::Duration) -> bool {
        crate::log::forward::has_lost_lines(self.dir(id).path(), within)
    }

    /// The pids of a container's processes on this host, sorted.
    pub async fn processes(&self, id: &str) -> Result<Vec<i32>, Error> {
        let record = self.running(id)?;
        blocking("list the processes of a container", move || {
            Ok(stats::processes(&record.cgroup).into_iter().collect())
        })
        .await
    }
}

/// Our end of a connection to a supervisor, and the end that the supervisor inherits.
fn socket_pair(id: &str) -> Result<(UnixStream, OwnedFd), Error> {
    let pair = std::os::unix::net::UnixStream::pair().and_then(|(ours, theirs)| Ok((for_tokio(ours)?, theirs.into())));
    pair.map_err(|source| Error::Attach { container: id.to_owned(), source })
}

fn for_tokio(socket: std::os::unix::net::UnixStream) -> io::Result<UnixStream> {
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}
