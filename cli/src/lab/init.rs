//! The first process of a host. It holds the host's namespaces and reaps orphans. When it is killed, the kernel kills
//! every process of the host. The switch has one too, which only holds a network namespace.
//!
//! It starts in two steps. `shoal lab-host-init DIR KIND` creates the namespaces, starts the real init (the first child
//! in a new PID namespace), writes its record, and ends. The init waits until its record exists. Both starting and
//! ending an init lock the directory. So even if `shoal lab up` is killed in the middle, `lab down` finds every init.

use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
    sched::{CloneFlags, unshare},
    sys::{
        signal::{SigSet, Signal},
        wait::{WaitPidFlag, WaitStatus, waitpid},
    },
    unistd::setsid,
};
use std::{
    env,
    ffi::OsString,
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    path::Path,
    process::{Command, ExitCode, Stdio},
};

use super::{layout::init_pid, prepare, process::Process};

/// The command word for which `main` calls [`main`].
pub(crate) const VERB: &str = "lab-host-init";

const READY: &str = "ready";
/// The argument that makes this program run as the init itself, instead of launching one.
const PROPER: &str = "proper";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Host,
    /// A host whose root may not create cgroups.
    HostWithoutCgroups,
    Switch,
}

impl Kind {
    fn word(self) -> &'static str {
        match self {
            Kind::Host => "host",
            Kind::HostWithoutCgroups => "host-without-cgroups",
            Kind::Switch => "switch",
        }
    }

    fn namespaces(self) -> CloneFlags {
        match self {
            Kind::Host | Kind::HostWithoutCgroups => super::enter::NAMESPACES,
            Kind::Switch => CloneFlags::CLONE_NEWNET,
        }
    }
}

/// Starts an init for this directory and returns its record. The last part of the path is the host's name.
pub(super) fn start(dir: &Path, kind: Kind) -> io::Result<Process> {
    let output = Command::new(env::current_exe()?).arg(VERB).arg(dir).arg(kind.word()).stdin(Stdio::null()).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Process::read(&init_pid(dir))?.ok_or_else(|| io::Error::other("it left no record"))
}

/// Locks the directory, so that nobody else starts or ends an init there.
pub(super) fn lock_dir(dir: &Path) -> io::Result<Flock<fs::File>> {
    Ok(Flock::lock(fs::File::open(dir)?, FlockArg::LockExclusive).map_err(|(_, e)| e)?)
}

/// Launches an init, or runs as one. The arguments are DIR and KIND, and a third word for the init itself.
pub(crate) fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = args.collect();
    let kinds = [Kind::Host, Kind::HostWithoutCgroups, Kind::Switch];
    let kind = |word: &OsString| kinds.into_iter().find(|k| word == k.word());
    let done = match &args[..] {
        [dir, word] => kind(word).map(|k| launch(Path::new(dir), k)),
        [dir, word, step] if step == PROPER => kind(word).map(|k| proper(Path::new(dir), k)),
        _ => None,
    };
    match done {
        Some(Ok(())) => ExitCode::SUCCESS,
        Some(Err(e)) => {
            crate::out::note(e.to_string());
            ExitCode::FAILURE
        }
        None => {
            crate::out::note("an internal command: only 'shoal lab' runs it");
            ExitCode::FAILURE
        }
    }
}

fn doing(what: &str) -> impl Fn(Errno) -> io::Error {
    move |e| io::Error::other(format!("cannot {what}: {}", e.desc()))
}

/// Creates the namespaces, starts the init in them, and records its process.
fn launch(dir: &Path, kind: Kind) -> io::Result<()> {
    // Get the path now: /proc may belong to another namespace later.
    let exe = env::current_exe()?;
    let _lock = lock_dir(dir)?;
    if Process::read(&init_pid(dir))?.map_or(Ok(false), |other| other.alive())? {
        return Err(io::Error::other("it is already on"));
    }
    let log = fs::OpenOptions::new().create(true).append(true).open(dir.join("init.log"))?;
    setsid().map_err(doing("detach from the terminal"))?;
    unshare(kind.namespaces()).map_err(doing("create namespaces"))?;
    let mut init = Command::new(exe)
        .arg(VERB)
        .arg(dir)
        .arg(kind.word())
        .arg(PROPER)
        .current_dir("/")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()?;
    Process::of(init.id())?.write(&init_pid(dir))?;
    if let Some(mut go) = init.stdin.take() {
        go.write_all(b"\n")?;
    }
    let mut answer = String::new();
    if let Some(stdout) = init.stdout.take() {
        BufReader::new(stdout).read_line(&mut answer)?;
    }
    match answer.trim() {
        READY => Ok(()),
        "" => Err(io::Error::other(format!("it ended at once: see {}", dir.join("init.log").display()))),
        why => Err(io::Error::other(why.to_owned())),
    }
}

/// Runs as the init: prepares the host, reports that it is ready, and reaps orphans. Returns only after an error.
fn proper(dir: &Path, kind: Kind) -> io::Result<()> {
    let mut go = [0];
    // An error means that the launcher died before it recorded this process.
    io::stdin().read_exact(&mut go)?;
    let ready = match kind {
        Kind::Host => prepare::with_cgroups(dir),
        Kind::HostWithoutCgroups => prepare::without_cgroups(dir),
        Kind::Switch => Ok(()),
    };
    let mut answer = io::stdout();
    if let Err(e) = ready {
        return writeln!(answer, "{e}");
    }
    // Block the signal before any child can start here, so that none ends unnoticed.
    let ended = SigSet::from(Signal::SIGCHLD);
    ended.thread_block()?;
    writeln!(answer, "{READY}")?;
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => {
                ended.wait()?;
            }
            Ok(_) | Err(Errno::EINTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
}
