//! A lab on this machine for one test: hosts with their own daemons, which already form a cluster.

use parking_lot::{Mutex, MutexGuard};
use std::{
    env,
    ffi::{OsStr, OsString},
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{self, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use crate::{Nobody, Output, Terminal, image};

/// A program that runs longer is killed, and the test fails. `lab up` with seven managers takes the longest.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// How long coreutils' `timeout` waits between SIGTERM and SIGKILL.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How many lines of each daemon's log to show when a test fails.
const TAIL_LINES: usize = 40;
/// The names of the tests' labs start with this, then follow the test's process id and a number.
const PREFIX: &str = "test";
/// The directory with the network namespaces of a host's tasks and networks, named by their ids.
const NETNS: &str = "/run/shoal/netns";

/// Labs use much of the machine, so a process runs one at a time. (nextest runs each test in its own process, and
/// limits labs by a test group.)
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// The number of hosts: `m1`, `m2`, … and `w1`, `w2`, …
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    pub managers: u8,
    pub workers: u8,
}

/// A running lab. Dropping it removes it.
#[derive(Debug)]
pub struct Lab {
    shoal: PathBuf,
    name: String,
    hosts: Vec<Host>,
    files: tempfile::TempDir,
    is_down: bool,
    /// The lab's user, if that is not root.
    nobody: Option<Nobody>,
    _only: MutexGuard<'static, ()>,
}

/// The fields that we read from `lab ls --format json`.
#[derive(Debug, Clone, Deserialize)]
struct Host {
    lab: String,
    host: String,
    state: String,
    data: PathBuf,
}

impl Lab {
    pub fn up(shape: Shape, nobody: Option<Nobody>) -> anyhow::Result<Self> {
        Self::up_with(shape, nobody, &[])
    }

    /// A lab of another build of `shoal`, for comparisons.
    pub fn up_of(shoal: &Path, shape: Shape) -> anyhow::Result<Self> {
        Self::start(shoal.to_owned(), shape, None, &[])
    }

    pub(crate) fn up_with(shape: Shape, nobody: Option<Nobody>, flags: &[&str]) -> anyhow::Result<Self> {
        let shoal = match &nobody {
            Some(nobody) => nobody.shoal(),
            None => built()?,
        };
        Self::start(shoal, shape, nobody, flags)
    }

    fn start(shoal: PathBuf, shape: Shape, nobody: Option<Nobody>, flags: &[&str]) -> anyhow::Result<Self> {
        static LABS: AtomicU32 = AtomicU32::new(1);
        let only = ONE_AT_A_TIME.lock();
        if nobody.is_none() {
            sweep(&shoal);
        }
        let name = format!("{PREFIX}-{}-{}", process::id(), LABS.fetch_add(1, Ordering::Relaxed));
        let files = tempfile::tempdir().context("make a directory for the test's files")?;
        // A user other than root reads the image there.
        fs::set_permissions(files.path(), fs::Permissions::from_mode(0o755))?;
        let mut lab = Self { shoal, name, hosts: Vec::new(), files, is_down: false, nobody, _only: only };
        let (managers, workers) = (shape.managers.to_string(), shape.workers.to_string());
        lab.lab([&["up", "--managers", &managers, "--workers", &workers], flags].concat())?.success()?;
        lab.hosts = lab.ls()?;
        Ok(lab)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Managers first.
    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.hosts.iter().map(|h| h.host.as_str())
    }

    /// The data directory of a host's daemon.
    pub fn data(&self, host: &str) -> anyhow::Result<&Path> {
        let host = self.hosts.iter().find(|h| h.host == host).with_context(|| format!("no host {host}"))?;
        Ok(&host.data)
    }

    /// The host's state as `lab ls` reports it: up, daemon down, or off.
    pub fn state_of(&self, host: &str) -> anyhow::Result<String> {
        let hosts = self.ls()?;
        let host = hosts.into_iter().find(|h| h.host == host).with_context(|| format!("no host {host}"))?;
        Ok(host.state)
    }

    /// Runs a `shoal lab` command on this lab: `lab.lab(["kill", "w1"])`.
    pub fn lab(&self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Output> {
        run(
            self.nobody.as_ref(),
            &self.shoal,
            [OsString::from("lab"), "--name".into(), self.name.clone().into()].into_iter().chain(own(args)),
        )
    }

    /// Runs `shoal` on a host: `lab.shoal("m1", ["node", "ls"])`. New services get no monitor time unless the test sets
    /// one, because `service create` waits for its end.
    pub fn shoal(&self, host: &str, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Output> {
        let mut args: Vec<OsString> = own(args).collect();
        let is_watched = |arg: &OsString| arg == "--update-monitor" || arg.to_string_lossy().ends_with("-job");
        if args.starts_with(&["service".into(), "create".into()]) && !args.iter().any(is_watched) {
            args.splice(2..2, ["--update-monitor".into(), "0s".into()]);
        }
        self.exec(host, [self.shoal.clone().into_os_string()].into_iter().chain(args))
    }

    /// Like [`Lab::shoal`], but on a terminal of this size.
    pub fn at_terminal(
        &self,
        host: &str,
        args: impl IntoIterator<Item = impl AsRef<OsStr>>,
        rows: u16,
        columns: u16,
    ) -> anyhow::Result<Terminal> {
        self.exec_at_terminal(host, [self.shoal.clone().into_os_string()].into_iter().chain(own(args)), rows, columns)
    }

    /// Like [`Lab::exec`], but on a terminal of this size.
    pub fn exec_at_terminal(
        &self,
        host: &str,
        command: impl IntoIterator<Item = impl AsRef<OsStr>>,
        rows: u16,
        columns: u16,
    ) -> anyhow::Result<Terminal> {
        let shoal = self.shoal.clone().into_os_string();
        let exec = ["lab", "--name", &self.name, "exec", host, "--"].map(OsString::from);
        let words: Vec<_> = [shoal].into_iter().chain(exec).chain(own(command)).collect();
        Terminal::run(&words, rows, columns)
    }

    /// Runs a command on a host: `lab.exec("w1", ["ip", "-j", "link"])`.
    pub fn exec(&self, host: &str, command: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Output> {
        self.lab([OsString::from("exec"), host.into(), "--".into()].into_iter().chain(own(command)))
    }

    /// Runs a command in the network namespace of a host's task (`task-7`) or network (`net-3`), with the host's files.
    pub fn inside(
        &self,
        host: &str,
        netns: &str,
        command: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> anyhow::Result<Output> {
        self.exec(
            host,
            [OsString::from("nsenter"), format!("--net={NETNS}/{netns}").into()].into_iter().chain(own(command)),
        )
    }

    /// Runs a command in the network namespace of the switch, which is also the hosts' router. Its bridge is `br0`.
    pub fn at_switch(&self, command: impl IntoIterator<Item = impl AsRef<OsStr>>) -> anyhow::Result<Output> {
        let netns = format!("--net={}", self.switch_netns()?.display());
        run(None, Path::new("nsenter"), [netns.into()].into_iter().chain(own(command)))
    }

    /// The file of the switch's network namespace.
    pub fn switch_netns(&self) -> anyhow::Result<PathBuf> {
        let host = self.dir(self.hosts().next().context("a lab has a host")?)?;
        Ok(format!("/proc/{}/ns/net", pid(&host.join("../../switch/init.pid"))?).into())
    }

    /// The directory that the lab has for a host.
    pub fn dir(&self, host: &str) -> anyhow::Result<PathBuf> {
        let host = self.hosts.iter().find(|h| h.host == host).with_context(|| format!("no host {host}"))?;
        Ok(host.data.parent().context("a host's data is in its directory")?.to_owned())
    }

    /// The pid of the host's daemon on this machine.
    pub fn daemon(&self, host: &str) -> anyhow::Result<u32> {
        self.process(host, "daemon")
    }

    /// The command with which systemd would shut the host down. Its daemon must run now, but need not when the command does.
    pub fn shutdown_command(&self, host: &str) -> anyhow::Result<Vec<String>> {
        let daemon = fs::read_to_string(format!("/proc/{}/cmdline", self.daemon(host)?))?;
        let words = ["shoal"].into_iter().chain(daemon.split_terminator('\0').skip(1)).chain(["--shutdown"]);
        Ok(words.map(str::to_owned).collect())
    }

    /// The pid of the host's init, which holds its namespaces.
    pub fn init(&self, host: &str) -> anyhow::Result<u32> {
        self.process(host, "init")
    }

    /// The pid on this machine of the first process of a host's task.
    pub fn first_process(&self, host: &str, task: &str) -> anyhow::Result<u32> {
        let procs = ["/sys/fs/cgroup/pids", "/sys/fs/cgroup"]
            .map(|root| format!("{root}/shoal/{}/{host}/{task}/cgroup.procs", self.name))
            .into_iter()
            .find_map(|path| fs::read_to_string(path).ok())
            .with_context(|| format!("{task} has no cgroup"))?;
        // `NSpid` ends with the pid in the container. The first process need not have the lowest pid on the machine, which
        // starts again from 1.
        let is_first = |pid: &&str| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            status.lines().any(|line| line.starts_with("NSpid:") && line.ends_with("\t1"))
        };
        let first = procs.lines().find(is_first).with_context(|| format!("{task} has no process"))?;
        Ok(first.parse()?)
    }

    fn process(&self, host: &str, which: &str) -> anyhow::Result<u32> {
        pid(&self.dir(host)?.join(which).with_extension("pid"))
    }

    /// Imports the tests' image under this name on every host.
    pub fn import(&self, reference: &str) -> anyhow::Result<()> {
        self.import_with(reference, &[])
    }

    /// Like [`Lab::import`], with changes to the image's configuration, as lines of a Dockerfile.
    pub fn import_with(&self, reference: &str, changes: &[&str]) -> anyhow::Result<()> {
        let tar = self.files.path().join("image.tar");
        image::write(&tar)?;
        for host in self.hosts() {
            let mut line: Vec<&OsStr> = vec!["image".as_ref(), "import".as_ref()];
            line.extend(changes.iter().flat_map(|change| ["-c".as_ref(), OsStr::new(*change)]));
            line.extend([tar.as_os_str(), reference.as_ref()]);
            self.shoal(host, line)?.success()?;
        }
        Ok(())
    }

    /// Removes the lab. Dropping it does too, but cannot report an error.
    pub fn down(mut self) -> anyhow::Result<()> {
        self.is_down = true;
        self.lab(["down"])?.success()?;
        let left = self.lab(["ls"])?;
        ensure!(!left.status.success(), "a lab that is down is still listed: {left}");
        self.nobody.as_ref().map_or(Ok(()), Nobody::has_nothing)
    }

    fn ls(&self) -> anyhow::Result<Vec<Host>> {
        self.lab(["ls", "--format", "json"])?.json()
    }

    /// Prints the end of each daemon's log, which helps to find the cause of a failure.
    pub fn print_logs(&self) {
        for host in &self.hosts {
            let log = host.data.parent().map(|dir| dir.join("daemon.log")).unwrap_or_default();
            match fs::read(&log) {
                Ok(bytes) => {
                    let text = String::from_utf8_lossy(&bytes);
                    let lines: Vec<&str> = text.lines().collect();
                    let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
                    eprintln!("--- {}: the end of the daemon's log\n{}", host.host, tail.join("\n"));
                }
                Err(e) => eprintln!("--- {}: cannot read {}: {e}", host.host, log.display()),
            }
        }
        if keep() {
            eprintln!("--- the lab stays: {} lab --name {} down", self.shoal.display(), self.name);
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if self.is_down {
            return;
        }
        if thread::panicking() {
            self.print_logs();
        }
        if keep() {
            return;
        }
        match self.lab(["down"]).and_then(Output::success) {
            Ok(_) => {}
            // A lab that failed to start has usually removed itself, unless it was killed.
            Err(_) if self.hosts.is_empty() => {}
            Err(e) => eprintln!("cannot take the lab {} down: {e:#}", self.name),
        }
    }
}

fn pid(file: &Path) -> anyhow::Result<u32> {
    let text = fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
    let digits: String = text.chars().skip_while(|c| !c.is_ascii_digit()).take_while(char::is_ascii_digit).collect();
    digits.parse().with_context(|| format!("{} holds no process id: {text}", file.display()))
}

fn keep() -> bool {
    env::var_os("SHOAL_TEST_KEEP").is_some()
}

/// The `shoal` program under test: the one that `SHOAL_TEST_PROGRAM` names, or else the one of the same build.
pub fn built() -> anyhow::Result<PathBuf> {
    env::var_os("SHOAL_TEST_PROGRAM").map_or_else(of_this_build, |program| Ok(program.into()))
}

/// Cargo's target directory, where the scripts also put the programs of others.
pub fn target_dir() -> anyhow::Result<PathBuf> {
    Ok(of_this_build()?.parent().and_then(Path::parent).context("the directory of the build")?.to_owned())
}

/// The program belongs to another package, so cargo does not pass its path. The test is somewhere below `DIR`, and the
/// program is `DIR/shoal`.
fn of_this_build() -> anyhow::Result<PathBuf> {
    let test = env::current_exe().context("find this test's own file")?;
    let built = test.ancestors().skip(1).map(|dir| dir.join("shoal")).find(|program| program.is_file());
    built.with_context(|| format!("no shoal was built beside {}: cargo build -p shoal", test.display()))
}

/// Removes labs of earlier tests that were killed: those whose process no longer exists.
fn sweep(shoal: &Path) {
    let Ok(hosts) =
        run(None, shoal, ["lab", "ls", "--format", "json"].map(OsString::from)).and_then(|o| o.json::<Host>())
    else {
        return;
    };
    let mut labs: Vec<String> = hosts.into_iter().map(|h| h.lab).collect();
    labs.dedup();
    let process = |lab: &str| lab.strip_prefix(PREFIX)?.strip_prefix('-')?.split('-').next()?.parse::<u32>().ok();
    for lab in labs.iter().filter(|lab| process(lab).is_some_and(|id| !Path::new(&format!("/proc/{id}")).exists())) {
        eprintln!("removing {lab}, which a killed test has left");
        let down = ["lab", "--name", lab, "down"].map(OsString::from);
        if let Err(e) = run(None, shoal, down).and_then(Output::success) {
            eprintln!("{e:#}");
        }
    }
}

fn own(args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> impl Iterator<Item = OsString> {
    args.into_iter().map(|arg| arg.as_ref().to_owned())
}

/// Runs a program to its end, with a timeout.
fn run(nobody: Option<&Nobody>, program: &Path, args: impl IntoIterator<Item = OsString>) -> anyhow::Result<Output> {
    let args: Vec<OsString> = args.into_iter().collect();
    let words = [program.as_os_str()].into_iter().chain(args.iter().map(OsString::as_os_str));
    let command = words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ");
    let mut timeout = Command::new("timeout");
    if let Some(nobody) = nobody {
        timeout = nobody.command();
        timeout.arg("timeout");
    }
    let ended = timeout
        .arg(format!("--kill-after={}", TERMINATION_TIMEOUT.as_secs()))
        .arg(COMMAND_TIMEOUT.as_secs().to_string())
        .arg(program)
        .args(&args)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("run `{command}`"))?;
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ok(Output { command, status: ended.status, stdout: text(ended.stdout), stderr: text(ended.stderr) })
}
