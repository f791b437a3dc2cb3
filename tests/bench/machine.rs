//! Reads this machine's load and its processes' use of CPU and memory (proc(5)).

use std::{fs, io, os::fd::AsFd as _, panic::resume_unwind, thread};

use anyhow::Context as _;
use rustix::{
    process::{Resource, getrlimit, setrlimit},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use shoal_tests::footprint::TICK;
pub(crate) use shoal_tests::footprint::cpu;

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
    fn this_process_uses_cpu_and_memory() {
        let own = std::process::id();
        assert!(cpu(own).is_ok());
        assert!(resident(own).unwrap() > 0.1);
    }
}
