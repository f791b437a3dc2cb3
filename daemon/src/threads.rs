//! The async runtimes of a daemon. [`shoal_rt::apart`] says why there are several.
//!
//! - `main` runs users' commands, handshakes, the leader's loops and the local agent.
//! - `raft` runs Raft, and relays heartbeats to the leader. A higher priority would lower the rate of writes.
//! - `hosts` serves the calls of other hosts, and their streams of assignments.
//! - `heartbeats` answers the heartbeats of hosts, at a higher priority.

use shoal_rt::apart::Threads;
use std::{
    cell::Cell,
    io,
    time::{Duration, Instant},
};
use tokio::runtime::{Builder, Runtime};

/// How often a thread that has nothing to do returns its free memory.
const RELEASE_EVERY: Duration = Duration::from_secs(5);
/// How long a thread for blocking work waits for more. Periodic jobs go to these threads in turn, so with tokio's default
/// of 10 s, twenty of them would outlive a burst for good, each with its own heap.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// How long each runtime waits for its blocking work at the end.
const END_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Runtimes {
    pub(crate) main: Runtime,
    raft: Runtime,
    hosts: Runtime,
    heartbeats: Runtime,
}

impl Runtimes {
    /// `release` returns the free memory of the calling thread to the kernel.
    pub(crate) fn start(release: fn()) -> io::Result<Self> {
        let builder = || {
            let mut builder = Builder::new_multi_thread();
            builder.enable_all().thread_keep_alive(KEEP_ALIVE).on_thread_park(move || now_and_then(release));
            builder
        };
        // A second thread would not help: waking tasks across threads costs more than the work of one write.
        let single = |name| builder().thread_name(name).worker_threads(1).build();
        let heartbeats = single("heartbeats")?;
        heartbeats.spawn(async { prefer_this_thread() });
        Ok(Self {
            main: builder().build()?,
            raft: single("raft")?,
            hosts: builder().thread_name("hosts").build()?,
            heartbeats,
        })
    }

    pub(crate) fn threads(&self) -> Threads {
        let [raft, hosts, heartbeats] = [&self.raft, &self.hosts, &self.heartbeats].map(|it| it.handle().clone());
        Threads { raft, hosts, heartbeats }
    }

    pub(crate) fn end(self) {
        for runtime in [self.heartbeats, self.hosts, self.main, self.raft] {
            runtime.shutdown_timeout(END_TIMEOUT);
        }
    }
}

fn now_and_then(release: fn()) {
    thread_local! {
        static RELEASED: Cell<Instant> = Cell::new(Instant::now());
    }
    if RELEASED.get().elapsed() >= RELEASE_EVERY {
        release();
        RELEASED.set(Instant::now());
    }
}

/// Raises this thread's priority, so that a manager that is short of CPU answers heartbeats first. Otherwise its hosts
/// reconnect, which costs even more.
fn prefer_this_thread() {
    // On Linux, each thread has its own nice value (setpriority(2)). Lowering it fails in a lab without root.
    if let Err(error) = rustix::process::setpriority_process(None, -10) {
        tracing::debug!(%error, "cannot raise the priority of heartbeats");
    }
}
