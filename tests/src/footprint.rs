//! What Shoal's own processes on a host of a lab use (proc(5)): the daemon, the resolver, the proxy and the supervisors.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};

use crate::{Lab, eventually};

/// `USER_HZ`, the unit of times in `/proc/PID/stat`, is 100 on every architecture that Shoal runs on.
pub const TICK: Duration = Duration::from_millis(10);
const SCALE_TIMEOUT: Duration = Duration::from_secs(300);

/// The pids of the host's processes that run the program `shoal` or `shoal-supervisor`, without the lab's own.
pub fn processes(lab: &Lab, host: &str) -> anyhow::Result<Vec<u32>> {
    let link = |pid: u32, name: &str| fs::read_link(format!("/proc/{pid}/{name}")).ok();
    let (init, daemon) = (lab.init(host)?, lab.daemon(host)?);
    let (program, namespace) =
        link(daemon, "exe").zip(link(daemon, "ns/pid")).with_context(|| format!("{host} has no daemon"))?;
    let is_ours = |pid: u32| {
        link(pid, "ns/pid").as_ref() == Some(&namespace)
            && link(pid, "exe").is_some_and(|it| it == program || it.to_string_lossy().contains("/shoal-supervisor"))
    };
    let all = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    Ok(all.filter(|pid| *pid != init && is_ours(*pid)).collect())
}

/// The host's anonymous memory in KiB: what Shoal's processes have that the kernel cannot read from a file again.
pub fn anonymous(lab: &Lab, host: &str) -> anyhow::Result<u64> {
    let of = |pid: u32| {
        // A process may have ended since it was listed.
        let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("Pss_Anon:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok())
    };
    let kib = processes(lab, host)?.into_iter().filter_map(of).sum();
    ensure!(kib > 0, "this kernel does not report Pss_Anon");
    Ok(kib)
}

/// CPU time that a process and all of its threads have used: in user mode and in the kernel.
pub fn cpu(pid: u32) -> anyhow::Result<Duration> {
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

/// Gives each host of the lab one idle task on the overlay `blue`. Also creates the service `more` there, without tasks.
pub fn one_task_each(lab: &Lab, constraint_of_more: &str) -> anyhow::Result<()> {
    lab.import("page")?;
    lab.shoal("m1", ["network", "create", "-d", "overlay", "--subnet", "10.200.0.0/16", "blue"])?.success()?;
    let create = ["service", "create", "--update-monitor", "0s", "--network", "blue", "--name"];
    for flags in [&["one", "--mode", "global"][..], &["more", "--replicas", "0", "--constraint", constraint_of_more]] {
        lab.shoal("m1", [&create, flags, &["page", "idle"]].concat())?.success()?;
    }
    Ok(())
}

/// Scales the service `more` of [`one_task_each`], and waits until it has just so many supervisors.
pub fn scale(lab: &Lab, replicas: usize) -> anyhow::Result<()> {
    lab.shoal("m1", ["service", "scale", "--detach", &format!("more={replicas}")])?.success()?;
    eventually("the service has its replicas", SCALE_TIMEOUT, || {
        let shown =
            lab.shoal("m1", ["service", "ls", "--filter", "name=more", "--format", "{{.Replicas}}"])?.success()?;
        ensure!(shown.trim() == format!("{replicas}/{replicas}"), "{shown}");
        let mut supervisors = 0;
        for host in lab.hosts() {
            let lines =
                processes(lab, host)?.into_iter().flat_map(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")));
            supervisors += lines.filter(|line| line.split('\0').nth(1) == Some("supervise")).count();
        }
        ensure!(supervisors == replicas + lab.hosts().count(), "{supervisors} supervisors run");
        Ok(())
    })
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
}
