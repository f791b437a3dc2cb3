//! Identifies a process across commands. The pid is not enough, because the kernel reuses pids.

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Signal, pidfd_send_signal},
};
use shoal_runtime::{ProcessStat, boot_id, open_pid};
use std::{
    fmt, fs, io,
    os::fd::OwnedFd,
    path::Path,
    str::FromStr,
    time::{Duration, Instant},
};

/// The pid, the start time in clock ticks since boot, and the boot's id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Process {
    pid: i32,
    start: u64,
    boot: String,
}

impl Process {
    /// The process that has this pid now.
    pub(super) fn of(pid: u32) -> io::Result<Self> {
        let (_, start) = stat(pid.cast_signed())?.ok_or_else(|| io::Error::other(format!("process {pid} is gone")))?;
        Ok(Self { pid: pid.cast_signed(), start, boot: boot_id()? })
    }

    pub(super) fn pid(&self) -> i32 {
        self.pid
    }

    /// A pidfd, if the process still runs.
    pub(super) fn open(&self) -> io::Result<Option<OwnedFd>> {
        if self.boot != boot_id()? {
            return Ok(None);
        }
        // Open the pidfd before checking the start time, so that both refer to the same process.
        let Some(handle) = open_pid(self.pid)? else { return Ok(None) };
        Ok(match stat(self.pid)? {
            Some((state, start)) if start == self.start && !matches!(state, 'Z' | 'X') => Some(handle),
            Some(_) | None => None,
        })
    }

    pub(super) fn alive(&self) -> io::Result<bool> {
        Ok(self.open()?.is_some())
    }

    /// Sends the signal and waits for the process to end. False if it still runs after `within`.
    pub(super) fn end(&self, signal: Signal, within: Duration) -> io::Result<bool> {
        let Some(handle) = self.open()? else { return Ok(true) };
        match pidfd_send_signal(&handle, signal) {
            Ok(()) => {}
            Err(Errno::SRCH) => return Ok(true),
            Err(e) => return Err(e.into()),
        }
        let deadline = Instant::now() + within;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let left = Timespec::try_from(left).map_err(io::Error::other)?;
            // A pidfd becomes readable when its process ends.
            match poll(&mut [PollFd::new(&handle, PollFlags::IN)], Some(&left)) {
                Ok(0) => return Ok(false),
                Ok(_) => return Ok(true),
                Err(Errno::INTR) => {}
                Err(e) => return Err(e.into()),
            }
        }
    }

    /// Finds the process whose pid is `inner` in the PID namespace of `self`, if it still exists.
    pub(super) fn neighbour(&self, inner: i32) -> io::Result<Option<Self>> {
        let namespace = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/pid"));
        let ours = namespace(&self.pid.to_string())?;
        for entry in fs::read_dir("/proc")? {
            let name = entry?.file_name();
            let Some((name, pid)) = name.to_str().and_then(|name| Some((name, name.parse().ok()?))) else { continue };
            // An error means that the process has just ended.
            let status = fs::read_to_string(format!("/proc/{name}/status")).unwrap_or_default();
            if innermost(&status) == Some(inner) && namespace(name).is_ok_and(|theirs| theirs == ours) {
                return Ok(Self::of(pid).ok());
            }
        }
        Ok(None)
    }

    /// Reads what [`Process::write`] wrote. `None` if the file is missing or incomplete.
    pub(super) fn read(path: &Path) -> io::Result<Option<Self>> {
        match fs::read_to_string(path) {
            Ok(text) => Ok(text.parse().ok()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        let draft = path.with_extension("pid.new");
        fs::write(&draft, format!("{self}\n"))?;
        fs::rename(draft, path)
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.pid, self.start, self.boot)
    }
}

/// The text is not a process record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotARecord;

impl FromStr for Process {
    type Err = NotARecord;

    fn from_str(s: &str) -> Result<Self, NotARecord> {
        let words: Vec<&str> = s.split_whitespace().collect();
        let [pid, start, boot] = words[..] else { return Err(NotARecord) };
        let (pid, start) = (pid.parse().map_err(|_| NotARecord)?, start.parse().map_err(|_| NotARecord)?);
        Ok(Self { pid, start, boot: boot.to_owned() })
    }
}

/// The state and start time. `None` if there is no such process.
fn stat(pid: i32) -> io::Result<Option<(char, u64)>> {
    Ok(ProcessStat::read(pid)?.and_then(|stat| stat.state().zip(stat.start_ticks())))
}

/// proc(5): `NSpid` lists the pids of a process; the last one is that in its own PID namespace.
fn innermost(status: &str) -> Option<i32> {
    status.lines().find_map(|line| line.strip_prefix("NSpid:"))?.split_whitespace().last()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_process_is_found_by_its_number_in_its_own_namespace() {
        assert_eq!(innermost("Name:\tx\nNSpid:\t812\t7\nState:\tS\n"), Some(7));
        let me = Process::of(std::process::id()).unwrap();
        let own = innermost(&fs::read_to_string("/proc/self/status").unwrap()).unwrap();
        assert_eq!(me.neighbour(own).unwrap(), Some(me.clone()));
    }

    #[test]
    fn a_record_is_read_back_and_an_incomplete_one_is_ignored() {
        let me = Process::of(std::process::id()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("me.pid");
        assert_eq!(Process::read(&path).unwrap(), None);
        me.write(&path).unwrap();
        assert_eq!(Process::read(&path).unwrap(), Some(me.clone()));
        assert!(me.alive().unwrap());
        fs::write(&path, "12 ").unwrap();
        assert_eq!(Process::read(&path).unwrap(), None);
    }

    #[test]
    fn a_process_with_a_reused_pid_is_not_killed() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let real = Process::of(child.id()).unwrap();
        let earlier = Process { start: real.start - 1, ..real.clone() };
        let other_boot = Process { boot: "another".to_owned(), ..real.clone() };
        for stranger in [earlier, other_boot] {
            assert!(!stranger.alive().unwrap());
            assert!(stranger.end(Signal::KILL, Duration::from_secs(1)).unwrap());
        }
        assert!(real.alive().unwrap(), "it was not killed for another's sake");
        assert!(real.end(Signal::KILL, Duration::from_secs(5)).unwrap());
        assert!(!real.alive().unwrap(), "a zombie is not alive");
        child.wait().unwrap();
    }
}
