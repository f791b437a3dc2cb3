//! `shoal daemon --shutdown`, which systemd runs before the host is switched off.
//!
//! A running daemon stops the containers itself, so that other hosts keep their routes to them meanwhile. Then it ends.
//! This process stops what is left: all containers, if there was no daemon.

use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{fs::File, path::Path, time::Duration};
use tokio::net::UnixStream;

use crate::{LOCK, config::Config, open};

/// Asks a daemon to stop its containers, and then to end. A daemon of an earlier release ends at once.
pub(super) const SIGNAL: Signal = Signal::SIGUSR1;

/// The pause between two checks whether the daemon has ended.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

pub(super) async fn run(config: &Config) -> anyhow::Result<()> {
    let mut asked = None;
    // A daemon that is just starting has no socket yet.
    while is_locked(&config.data_dir.join(LOCK)) {
        if let Some(daemon) = listener(&config.socket).await.filter(|daemon| asked != Some(*daemon)) {
            match kill(daemon, SIGNAL) {
                Ok(()) | Err(Errno::ESRCH) => asked = Some(daemon),
                Err(error) => anyhow::bail!("cannot send {SIGNAL} to the daemon, process {daemon}: {error}"),
            }
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    let (host, _lock) = open(config).await?;
    Ok(host.shut_down().await?)
}

fn is_locked(path: &Path) -> bool {
    let lock = |file| Flock::lock(file, FlockArg::LockExclusiveNonblock);
    File::open(path).is_ok_and(|file| matches!(lock(file), Err((_, Errno::EWOULDBLOCK))))
}

/// The process that listens at a socket.
async fn listener(socket: &Path) -> Option<Pid> {
    let pid = UnixStream::connect(socket).await.ok()?.peer_cred().ok()?.pid()?;
    // The kernel reports 0 for a process outside our pid namespace. A signal to 0 would go to our own group.
    (pid > 0).then(|| Pid::from_raw(pid))
}
