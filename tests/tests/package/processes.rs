//! Runs a host from the files of a package, and asks the kernel how its processes are protected and what they take.
//! `tests/vm/kernel.sh` has cgroups v2, and a daemon whose out-of-memory score is below 0.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, eventually, footprint};
use std::{
    fs,
    io::Read as _,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The anonymous memory of a supervisor of the debug build. `lab::counts` adds the daemon's share of a container.
const SUPERVISOR_MAX_KIB: u64 = 600;
/// The type of an ELF file for a fixed address (elf(5)). `deploy/dist.sh` checks that a release's `shoal` has the other type.
const ET_EXEC: u16 = 2;

struct Host<'l> {
    lab: &'l Lab,
    shoal: PathBuf,
    supervisor: PathBuf,
}

pub(super) fn check(deb: &Path) -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    ensure!(Command::new("dpkg-deb").arg("--extract").arg(deb).arg(root.path()).status()?.success());
    let (shoal, supervisor) = (root.path().join("usr/bin/shoal"), root.path().join("usr/lib/shoal/shoal-supervisor"));
    ensure!(elf_type(&supervisor).context("is shoal-supervisor built?")? == ET_EXEC);

    let lab = Lab::up_of(&shoal, Shape { managers: 1, workers: 0 })?;
    lab.import("page")?;
    let host = Host { lab: &lab, shoal, supervisor };
    let checked = the_proxy_is_confined(&host).context("the proxy");
    checked.and_then(|()| supervisors_are_small(&host).context("supervisors")).inspect_err(|_| lab.print_logs())?;
    lab.down()
}

fn the_proxy_is_confined(host: &Host<'_>) -> anyhow::Result<()> {
    let (lab, dir) = (host.lab, host.lab.dir("m1")?);
    let careless = dir.join("careless");
    fs::write(&careless, format!("#!/bin/sh\nexec 7</etc/passwd\nexec '{}' \"$@\"\n", host.shoal.display()))?;
    fs::set_permissions(&careless, fs::Permissions::from_mode(0o755))?;
    let careless = careless.to_str().context("the lab's path")?;
    lab.lab(["stop", "m1"])?.success()?;
    lab.lab(["start", "--daemon", careless, "m1"])?.success()?;
    ensure!(fs::read_link(format!("/proc/{}/fd/7", lab.daemon("m1")?))? == Path::new("/etc/passwd"));
    host.sh("shoal service create -q --name web --route shop.example:80 --update-monitor 0s page serve")?;
    host.serves()?;

    let proxy = host.only("proxy")?;
    for thread in fs::read_dir(format!("/proc/{proxy}/task"))? {
        let status = fs::read_to_string(thread?.path().join("status"))?;
        let status = Vec::from_iter(status.split_whitespace()).join(" ");
        let ids = "Uid: 65523 65523 65523 65523 Gid: 65523 65523 65523 65523";
        for part in [ids, "Groups: NStgid", "CapPrm: 0000000000000000", "NoNewPrivs: 1", "Seccomp: 2"] {
            ensure!(status.contains(part), "expected {part:?} in: {status}");
        }
    }
    for entry in fs::read_dir(format!("/proc/{proxy}/fd"))? {
        // A connection may have ended since.
        let Ok(file) = fs::read_link(entry?.path()) else { continue };
        let own = ["/dev/null".into(), dir.join("daemon.log"), lab.data("m1")?.join("access")];
        ensure!(file.is_relative() || own.iter().any(|own| file.starts_with(own)), "it has {}", file.display());
    }
    let quarter = number(&fs::read_to_string("/proc/meminfo")?, "MemTotal:")? / 4 / 1024;
    let (first_cgroup, limit) = memory_limit(proxy)?;
    ensure!(limit == quarter.max(128) << 20, "its limit is {limit}");

    lab.lab(["kill", "m1"])?.success()?;
    host.serves()?;
    lab.lab(["start", "m1"])?.success()?;
    host.sh("shoal service scale web=2")?;
    ensure!(host.only("proxy")? == proxy, "a restart of the daemon has replaced it");

    fs::write(dir.join("daemon.toml"), "proxy-memory = \"96m\"\n")?;
    host.restart()?;
    let (second_cgroup, _) = eventually("a proxy with the new limit takes over", SETTLE_TIMEOUT, || {
        let found = memory_limit(host.only("proxy")?)?;
        ensure!(found.1 == 96 << 20, "{found:?}");
        Ok(found)
    })?;
    host.serves()?;
    host.sh("shoal leave --force && shoal init")?;
    ensure!(!first_cgroup.exists() && !second_cgroup.exists(), "a cgroup has outlived its cluster");
    Ok(())
}

fn supervisors_are_small(host: &Host<'_>) -> anyhow::Result<()> {
    let identity = |path: &Path| fs::metadata(path).map(|file| (file.dev(), file.ino()));
    // Runs a container, and returns the program and the anonymous KiB of its supervisor.
    let run = || {
        host.sh("shoal run --rm --init page grep -qx init /proc/1/comm")?;
        host.sh("shoal run -d --name box page idle && shoal exec box true")?;
        let pid = eventually("one supervisor runs", SETTLE_TIMEOUT, || host.only("supervise"))?;
        let kib = number(&fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?, "Anonymous:")?;
        let program = identity(Path::new(&format!("/proc/{pid}/exe")))?;
        host.sh("shoal rm -f box").map(|_| (program, kib))
    };
    let (program, kib) = run()?;
    eprintln!("shoal-supervisor takes {kib} KiB");
    ensure!(program == identity(&host.supervisor)? && kib <= SUPERVISOR_MAX_KIB, "{kib} KiB");

    // An upgrade replaces the file, as dpkg and rpm do, before it restarts the daemon. echo names another build.
    let next = host.supervisor.with_extension("new");
    fs::copy("/bin/echo", &next)?;
    fs::rename(next, &host.supervisor)?;
    ensure!(run()?.0 == program, "the daemon has taken the supervisor of another build");

    host.restart()?;
    let (program, kib) = run()?;
    eprintln!("shoal supervise takes {kib} KiB");
    ensure!(program == identity(&host.shoal)?, "the daemon has taken the supervisor of another build");
    Ok(())
}

impl Host<'_> {
    fn sh(&self, line: &str) -> anyhow::Result<String> {
        self.lab.exec("m1", ["sh", "-ec", line])?.success()
    }

    fn restart(&self) -> anyhow::Result<()> {
        ["stop", "start"].into_iter().try_for_each(|verb| self.lab.lab([verb, "m1"])?.success().map(drop))?;
        eventually("the manager answers", SETTLE_TIMEOUT, || self.sh("shoal node ls | grep Leader").map(drop))
    }

    fn serves(&self) -> anyhow::Result<()> {
        let curl = "curl -fsSk -m 10 --noproxy '*' --connect-to ::127.0.0.1: https://shop.example/ | grep web-";
        eventually("the route is served", SETTLE_TIMEOUT, || self.sh(curl).map(drop))
    }

    /// The only process of Shoal with this subcommand.
    fn only(&self, verb: &str) -> anyhow::Result<u32> {
        let mut pids = footprint::processes(self.lab, "m1")?;
        pids.retain(|pid| {
            fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.split('\0').nth(1) == Some(verb))
        });
        ensure!(pids.len() == 1, "these processes run {verb}: {pids:?}");
        Ok(pids[0])
    }
}

fn elf_type(program: &Path) -> anyhow::Result<u16> {
    let mut header = [0; 18];
    fs::File::open(program)?.read_exact(&mut header)?;
    ensure!(header.starts_with(b"\x7fELF"));
    Ok(u16::from_ne_bytes([header[16], header[17]]))
}

/// The number after a name in a file of /proc.
fn number(text: &str, name: &str) -> anyhow::Result<u64> {
    Ok(text
        .split_whitespace()
        .skip_while(|word| *word != name)
        .nth(1)
        .with_context(|| format!("no {name}"))?
        .parse()?)
}

/// The directory of the process's cgroup, in version 1 or 2, and its limit in bytes.
fn memory_limit(pid: u32) -> anyhow::Result<(PathBuf, u64)> {
    let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    let after = |mark| cgroups.lines().find_map(|line| Some(line.split_once(mark)?.1));
    let (dir, file) = match after(":memory:") {
        Some(path) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
        None => (format!("/sys/fs/cgroup{}", after("0::").context("it has no cgroup")?), "memory.max"),
    };
    let limit = fs::read_to_string(format!("{dir}/{file}"))?.trim().parse()?;
    Ok((dir.into(), limit))
}
