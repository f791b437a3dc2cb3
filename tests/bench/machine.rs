//! Reads this machine's load and its processes' use of CPU and memory (proc(5)).

use std::{fs, io, os::fd::AsFd as _, panic::resume_unwind, thread, time::Duration};

use anyhow::Context as _;
use rustix::{
    process::{Resource, getrlimit, setrlimit},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};

/// `USER_HZ`, the unit of times in `/proc/PID/stat`, is 100 on every architecture that Shoal runs on.
const TICK: Duration = Duration::from_millis(10);

/// CPU time that a process and all of its threads have used: in user mode and in the kernel.
pub(crate) fn cpu(pid: u32) -> anyhow::Result<Duration> {
    let path = format!("/proc/{pid}/stat");
    let text = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    ticks(&text).map(|ticks| TICK * ticks).with_context(|| format!("{path} is not as proc(5) says: {text}"))
}

/// Fields 14 and 15. The second field is a name in parentheses, which may contain anything.
fn ticks(stat: &str) -> Option<u32> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    let mut fields = after_name.split(' ').skip(11).map(str::parse::<u32>);
    Some(fields.next()?.ok()? + fields.next()?.ok()?)
}

/// CPU seconds of the whole machine since boot, without idle time and waiting for disks.
pub(crate) fn busy() -> anyhow::Result<f64> {
    let text = fs::read_to_string("/proc/stat").context("read /proc/stat")?;
    let fields: Vec<u32> = text.lines().next().unwrap_or_default().split(' ').flat_map(str::parse).collect();
    // user, nice, system, idle, iowait, irq, softirq
    let [user, nice, system, _, _, irq, softirq, ..] = fields[..] else {
        anyhow::bail!("/proc/stat is not as proc(5) says: {text}")
    };
    Ok((TICK * (user + nice + system + irq + softirq)).as_secs_f64())
}

/// Memory of a process that is in RAM, in MiB.
pub(crate) fn resident(pid: u32) -> anyhow::Result<f64> {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<f64>().ok());
    Ok(kib.with_context(|| format!("{path} has no VmRSS"))? / 1024.0)
}

/// Raises the limit of open files, usually 1,024, because every simulated host needs a socket.
pub(crate) fn allow_many_files() -> anyhow::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).context("raise the limit of open files")
}

/// Runs `work` on a thread in this network namespace.
pub(crate) fn in_netns<T: Send>(path: &str, work: impl FnOnce() -> io::Result<T> + Send) -> anyhow::Result<T> {
    let enter = || {
        move_into_link_name_space(fs::File::open(path)?.as_fd(), Some(LinkNameSpaceType::Network))?;
        work()
    };
    let done = thread::scope(|scope| scope.spawn(enter).join()).unwrap_or_else(|panicked| resume_unwind(panicked));
    done.with_context(|| format!("work in {path}"))
}

/// The load of the last minute.
pub(crate) fn load() -> String {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_may_have_any_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 9 9 20 0 4 0 100 1 1";
        assert_eq!(ticks(stat), Some(300));
        assert_eq!(ticks("7 (a"), None);
    }

    #[test]
    fn this_process_uses_cpu_and_memory() {
        let own = std::process::id();
        assert!(cpu(own).is_ok());
        assert!(resident(own).unwrap() > 0.1);
    }
}
