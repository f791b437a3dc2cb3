//! The lease of a container: the time until which it may run. The daemon writes it to a file in the run directory, and
//! the container's supervisor enforces it.

use nix::{
    sys::time::TimeSpec,
    time::{ClockId, ClockNanosleepFlags, clock_gettime, clock_nanosleep},
};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

/// How often a read is tried. It fails only if it meets a write.
const READ_TRIES: usize = 8;

/// A time on `CLOCK_BOOTTIME`, in milliseconds. That clock never jumps, and runs on while the host is suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BootTime(u64);

impl BootTime {
    /// The deadline of a container that needs no lease any more.
    pub const NEVER: Self = Self(u64::MAX);

    /// The deadline of a container that needs no lease for now. Its supervisor keeps watching for an earlier one.
    pub const WAIVED: Self = Self(u64::MAX - 1);

    pub fn now() -> Self {
        let now = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has CLOCK_BOOTTIME");
        Self(0).after(now.into())
    }

    pub fn after(self, time: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)))
    }

    pub fn has_passed(self) -> bool {
        self <= Self::now()
    }

    /// Zero if this time has not come yet.
    pub fn elapsed(self) -> Duration {
        Duration::from_millis(Self::now().0.saturating_sub(self.0))
    }

    /// Blocks the thread until this time.
    pub(crate) fn wait(self) -> io::Result<()> {
        let at = TimeSpec::from(Duration::from_millis(self.0));
        clock_nanosleep(ClockId::CLOCK_BOOTTIME, ClockNanosleepFlags::TIMER_ABSTIME, &at)?;
        Ok(())
    }
}

/// The file with a container's deadline. It is overwritten in place, which works on a full disk. It has the deadline
/// twice, so that a reader notices a half-written one without a lock that a hung daemon could hold.
#[derive(Debug)]
pub(crate) struct Lease(File);

impl Lease {
    /// The file is beside the container's socket for clients that attach.
    pub(crate) fn path(attach: &Path) -> PathBuf {
        let mut path = attach.as_os_str().to_owned();
        path.push(".lease");
        path.into()
    }

    pub(crate) fn create(path: &Path, deadline: BootTime) -> io::Result<()> {
        Self(File::options().write(true).create(true).truncate(false).open(path)?).write(deadline)
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        File::options().read(true).write(true).open(path).map(Self)
    }

    pub(crate) fn read(&self) -> io::Result<BootTime> {
        let mut copies = [[0; 8]; 2];
        for _ in 0..READ_TRIES {
            self.0.read_exact_at(copies.as_flattened_mut(), 0)?;
            if copies[0] == copies[1] {
                return Ok(BootTime(u64::from_le_bytes(copies[0])));
            }
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, "the two copies of the deadline differ"))
    }

    pub(crate) fn write(&self, deadline: BootTime) -> io::Result<()> {
        self.0.write_all_at([deadline.0.to_le_bytes(); 2].as_flattened(), 0)
    }
}
