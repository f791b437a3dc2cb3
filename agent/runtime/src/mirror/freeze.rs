//! Freezes the containers of a snapshot. A thread of its own thaws them, and ends the process, if the daemon goes away or
//! the time is up. It does so even while the copy hangs in the kernel.

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::{Deserialize, Serialize};
use std::{
    io, process,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use crate::cgroup;

/// The pause between two checks whether the kernel has stopped all processes.
const POLL: Duration = Duration::from_micros(500);

/// The cgroups of the containers that have one of the volumes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Cgroups {
    pub(crate) running: Vec<String>,
    /// These stay frozen, because their user has paused them.
    pub(crate) paused: Vec<String>,
}

impl Cgroups {
    pub(super) fn have_stopped(&self) -> bool {
        self.running.iter().chain(&self.paused).all(|it| cgroup::has_stopped(it))
    }

    pub(crate) fn thaw(&self) {
        self.running.iter().for_each(|it| cgroup::thaw(it));
    }
}

#[derive(Debug)]
pub(super) struct Freezer {
    /// What is frozen. Only the holder of the lock freezes, so nothing is frozen after the thread's last thaw.
    frozen: Arc<Mutex<Cgroups>>,
    asked: mpsc::Receiver<Cgroups>,
}

impl Freezer {
    /// `on_timeout` is called if the containers are still frozen `limit` after the daemon has named them.
    pub(super) fn start(limit: Duration, on_timeout: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        let (frozen, (ask, asked)) = (Arc::<Mutex<Cgroups>>::default(), mpsc::sync_channel(1));
        let own = Arc::clone(&frozen);
        thread::Builder::new().name("thaw".to_owned()).spawn(move || {
            let (stdin, mut line) = (io::stdin(), String::new());
            let named = stdin.read_line(&mut line).ok().and_then(|_| serde_json::from_str(&line).ok());
            let is_late = named.is_some_and(|cgroups| {
                let limit = Timespec::try_from(limit).ok();
                ask.send(cgroups).is_ok() && poll(&mut [PollFd::new(&stdin, PollFlags::IN)], limit.as_ref()) == Ok(0)
            });
            let frozen = own.lock();
            frozen.thaw();
            if is_late {
                on_timeout();
            }
            process::exit(1);
        })?;
        Ok(Self { frozen, asked })
    }

    /// Waits until the daemon has named the cgroups.
    pub(super) fn cgroups(&self) -> io::Result<Cgroups> {
        self.asked.recv().map_err(io::Error::other)
    }

    /// Returns when all processes have stopped.
    pub(super) fn freeze(&self, cgroups: &Cgroups) -> io::Result<()> {
        loop {
            let mut frozen = self.frozen.lock();
            frozen.running.clone_from(&cgroups.running);
            // On cgroup v1, a freeze may miss a process that forks, and has to be repeated.
            for it in cgroups.running.iter().filter(|it| !cgroup::has_stopped(it)) {
                cgroup::freeze(it, true)?;
            }
            drop(frozen);
            if cgroups.have_stopped() {
                return Ok(());
            }
            if !cgroups.paused.iter().all(|it| cgroup::is_frozen(it)) {
                return Err(io::ErrorKind::NotFound.into());
            }
            thread::sleep(POLL);
        }
    }

    pub(super) fn thaw(&self) {
        std::mem::take(&mut *self.frozen.lock()).thaw();
    }
}
