//! `shoal daemon --shutdown`, which systemd runs before the host is switched off.
//!
//! A running daemon tells the managers, stops the containers, and ends. This process then does the same for the containers that
//! the daemon has not begun to stop, because the daemon may hang.

use futures::future::{FusedFuture as _, FutureExt as _};
use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{fs::File, path::Path, time::Duration};
use tokio::{
    net::UnixStream,
    time::{sleep, timeout},
};

use crate::{LOCK, OWN_PROGRAM, config::Config};

/// Asks a daemon to stop its containers, and then to end. A daemon of an earlier release ends at once.
pub(super) const SIGNAL: Signal = Signal::SIGUSR1;

/// The pause between two checks whether the daemon has ended.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// A daemon waits 2 s for the managers before it stops the containers.
const HEAD_START: Duration = Duration::from_millis(2_500);
/// After the containers have ended, a daemon waits 2 s for the managers again.
const END_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) async fn run(config: &Config) -> anyhow::Result<()> {
    // The lock keeps a new daemon from starting the containers again.
    let mut lock = None;
    let mut daemon = std::pin::pin!(end_daemon(config, &mut lock).fuse());
    let _ = timeout(HEAD_START, &mut daemon).await;
    let stop = shoal_agent::shut_down_without_daemon(&config.data_dir, &config.run_dir, Path::new(OWN_PROGRAM));
    let mut stop = std::pin::pin!(stop);
    let stopped = tokio::select! {
        stopped = &mut stop => stopped,
        () = &mut daemon => stop.await,
    };
    if !daemon.is_terminated() && timeout(END_TIMEOUT, daemon).await.is_err() {
        tracing::warn!("the daemon does not end; the shutdown goes on without it");
    }
    Ok(stopped?)
}

/// Asks the daemon to shut the host down, and returns when there is none.
async fn end_daemon(config: &Config, lock: &mut Option<Flock<File>>) {
    let mut asked = None;
    while let Ok(file) = File::open(config.data_dir.join(LOCK))
        && let Err((_, Errno::EWOULDBLOCK)) =
            Flock::lock(file, FlockArg::LockExclusiveNonblock).map(|it| lock.replace(it))
    {
        // A daemon that is just starting has no socket yet.
        if let Some(daemon) = listener(&config.socket).await.filter(|daemon| asked != Some(*daemon)) {
            asked = Some(daemon);
            if let Err(error) = kill(daemon, SIGNAL) {
                tracing::warn!(%error, "cannot send {SIGNAL} to the daemon, process {daemon}");
            }
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// The process that listens at a socket.
async fn listener(socket: &Path) -> Option<Pid> {
    let pid = UnixStream::connect(socket).await.ok()?.peer_cred().ok()?.pid()?;
    // The kernel reports 0 for a process outside our pid namespace. A signal to 0 would go to our own group.
    (pid > 0).then(|| Pid::from_raw(pid))
}
