//! Freezes a container when its lease runs out, and thaws it on a renewal. This needs no daemon. It has its own thread,
//! because the supervisor's main loop may block on the disk of the log.

use std::{
    io,
    os::fd::OwnedFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use crate::{
    cgroup,
    container::record::Record,
    lease::{BootTime, Lease},
    process,
};

/// How often the supervisor of a frozen container checks for a renewal.
const POLL: Duration = Duration::from_millis(100);
/// How often the supervisor checks whether a lease that was waived binds again. It is far below the shortest lease.
const WAIVED_POLL: Duration = Duration::from_secs(1);

/// Enforces a lease until it is dropped.
#[derive(Debug)]
pub(super) struct Fence(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_dropped: AtomicBool,
    has_killed: AtomicBool,
}

impl Fence {
    /// `None` if the container has no lease. Fails if the lease has run out, so the first process must still wait.
    pub(super) fn of(record: &Record, pidfd: &OwnedFd) -> io::Result<Option<Self>> {
        if record.options.lease.is_none() {
            return Ok(None);
        }
        let lease = Lease::open(&Lease::path(&record.attach))?;
        let deadline = lease.read()?;
        if deadline.has_passed() {
            return Err(io::Error::other("it has run out during the start"));
        }
        let fence = Self(Arc::default());
        let (shared, cgroup, pidfd) = (Arc::clone(&fence.0), record.cgroup.clone(), pidfd.try_clone()?);
        thread::Builder::new().name("fence".into()).spawn(move || shared.enforce(&lease, deadline, &cgroup, &pidfd))?;
        Ok(Some(fence))
    }

    /// Whether the container was killed because it could not be frozen.
    pub(super) fn has_killed(&self) -> bool {
        self.0.has_killed.load(Ordering::SeqCst)
    }
}

impl Drop for Fence {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Ordering::SeqCst);
    }
}

impl Shared {
    fn enforce(&self, lease: &Lease, mut deadline: BootTime, cgroup: &str, pidfd: &OwnedFd) {
        // A container that its user has paused stays paused after a renewal.
        let mut has_frozen = false;
        while !self.is_dropped.load(Ordering::SeqCst) {
            deadline = lease.read().unwrap_or(deadline);
            if !deadline.has_passed() {
                if std::mem::take(&mut has_frozen) {
                    cgroup::thaw(cgroup);
                }
                if deadline == BootTime::NEVER {
                    return;
                }
                let next = if deadline == BootTime::WAIVED { BootTime::now().after(WAIVED_POLL) } else { deadline };
                if next.wait().is_ok() {
                    continue;
                }
            } else if !cgroup::is_frozen(cgroup) {
                has_frozen = true;
                if cgroup::freeze(cgroup, true).is_err() {
                    self.has_killed.store(true, Ordering::SeqCst);
                    // This fails only if the process has ended.
                    let _ = process::send(pidfd, nix::libc::SIGKILL);
                    return;
                }
            }
            thread::sleep(POLL);
        }
    }
}
