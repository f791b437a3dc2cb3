//! The last steps of a new process in a container, and its standard streams.

use libcontainer::{
    capabilities::drop_privileges,
    container::builder::ContainerBuilder,
    error::LibcontainerError,
    oci_spec::runtime::{LinuxCapabilities, Spec},
    syscall::syscall::create_syscall,
    workload::{Executor, ExecutorError, ExecutorValidationError},
};
use nix::sys::{
    prctl::{set_dumpable, set_no_new_privs, set_thp_disable},
    signal::SigSet,
};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{Uid, fchown},
    pipe::{PipeFlags, pipe_with},
    termios::{Winsize, tcsetwinsize},
};
use serde_json::json;
use shoal_common::service::Ulimit;
use std::{
    fs::File,
    io::{self, Read, Write},
    os::{fd::OwnedFd, unix::process::CommandExt},
    path::{Path, PathBuf},
    process::{self, Command},
    sync::Arc,
};

use super::{init::Parent, place::Place};
use crate::{
    Fault, Size,
    container::record::Record,
    process::{
        ends::{Console, Ends},
        failure::{Failure, os},
        inherited, limits,
        program::{self, Unrunnable},
        user::Environment,
    },
    spec::{apparmor, filter::Filter},
};

/// What the new process runs once it is in the container.
#[derive(Debug, Clone)]
pub(crate) struct Payload {
    confined: Confined,
    place: Place,
    env: Environment,
    /// The size of the process's terminal, if it has one.
    size: Option<Size>,
    /// The process that stays in the container as the program's parent, if any.
    parent: Option<Parent>,
    /// The pipe on which the process reports why its program cannot be run. libcontainer would pass on only a text.
    fault: Option<Arc<OwnedFd>>,
}

/// The restrictions of the new process. libcontainer would compile the seccomp filter each time, and sets none for an
/// exec process.
#[derive(Debug, Clone)]
pub(crate) struct Confined {
    filter: Option<Filter>,
    capabilities: LinuxCapabilities,
    limits: Vec<Ulimit>,
    no_new_privileges: bool,
    apparmor: Option<String>,
    /// The new owner of an exec process's terminal, if it has one. The process sets the owner itself, because the supervisor gets
    /// the terminal only when the process already runs.
    pub(crate) terminal_of: Option<Uid>,
    /// For an exec process: the container's first process. If that still lives, its pid was not reused, so the exec process has
    /// joined the right container.
    pub(crate) first: Option<Arc<OwnedFd>>,
}

impl Confined {
    /// `bounding` lists the capabilities that the process and its children can have. Without a `filter`, it may make
    /// all system calls.
    pub(crate) fn new(uid: u32, bounding: &[impl AsRef<str>], filter: Option<Filter>) -> Result<Self, Failure> {
        let bounding: Vec<&str> = bounding.iter().map(AsRef::as_ref).collect();
        // execve(2) takes the permitted ones from other users than root. With no-new-privileges, they limit those of a file.
        let effective = if uid == 0 { &bounding[..] } else { &[] };
        let capabilities = json!({
            "bounding": bounding, "permitted": bounding, "effective": effective, "inheritable": [], "ambient": [],
        });
        let capabilities =
            serde_json::from_value(capabilities).map_err(|e| Failure::Os("choose the capabilities", e.into()))?;
        let (limits, no_new_privileges, apparmor) = Default::default();
        Ok(Self { filter, capabilities, limits, no_new_privileges, apparmor, terminal_of: None, first: None })
    }

    /// Adds the restrictions that apply to every process of this container.
    pub(crate) fn within(mut self, container: &Record) -> Self {
        let tuning = &container.options.tuning;
        self.apparmor.clone_from(&container.apparmor);
        self.limits.clone_from(&tuning.ulimits);
        self.no_new_privileges = tuning.no_new_privileges;
        self
    }
}

impl Payload {
    pub(crate) fn new(
        confined: Confined,
        place: Place,
        env: Environment,
        size: Option<Size>,
        parent: Option<Parent>,
    ) -> Self {
        Self { confined, place, env, size, parent, fault: None }
    }

    fn find(&self, name: &str) -> Result<PathBuf, Unrunnable> {
        program::find(name, self.env.get("PATH").map(String::as_str))
    }

    fn refuse(&self, why: &Unrunnable) -> ExecutorValidationError {
        if let Some(fault) = &self.fault {
            // The message fits into the empty pipe, so the write does not block. If the reader is gone, nobody needs the reason.
            let _ = rustix::io::write(fault, &serde_json::to_vec(why).unwrap_or_default());
        }
        ExecutorValidationError::ArgValidationError(why.reason.clone())
    }

    /// The steps that need capabilities. The last one drops them.
    fn set_up(&self) -> Result<(), String> {
        let Confined { filter, capabilities, limits, no_new_privileges, apparmor, terminal_of, first } = &self.confined;
        if let Some(first) = first
            && poll(&mut [PollFd::new(&**first, PollFlags::IN)], Some(&Timespec::default())) != Ok(0)
        {
            return Err(Failure::Ended.to_string());
        }
        if terminal_of.is_some() {
            fchown(io::stdin(), *terminal_of, None)
                .map_err(|e| format!("cannot change the owner of the terminal: {e}"))?;
        }
        self.place.enter().map_err(|failure| failure.to_string())?;
        for limit in limits {
            limits::set(limit).map_err(|e| format!("cannot set the limit {limit}: {e}"))?;
        }
        if let Some(profile) = apparmor {
            apparmor::enter(profile).map_err(|e| format!("cannot enter the AppArmor profile {profile}: {e}"))?;
        }
        if *no_new_privileges {
            set_no_new_privs().map_err(|e| format!("cannot prevent new privileges: {e}"))?;
        }
        if let Some(filter) = filter {
            filter.load().map_err(|e| format!("cannot load the seccomp filter: {e}"))?;
        }
        drop_privileges(capabilities, &*create_syscall()).map_err(|e| format!("cannot drop capabilities: {e}"))
    }

    /// Returns only if the program cannot be run.
    fn run(&self, name: &str, args: &[String]) -> io::Result<Unrunnable> {
        // A signal that comes before the program exists waits until it does.
        SigSet::all().thread_set_mask()?;
        inherited::heed_signals();
        inherited::close_descriptors();
        // Shoal's allocator turns huge pages off, and that would outlast execve(2).
        let _ = set_thp_disable(false);
        self.parent.map_or(Ok(()), |parent| parent.stay_behind(&self.env))?;
        SigSet::empty().thread_set_mask()?;
        let exec = |file| Command::new(file).arg0(name).args(args).env_clear().envs(&self.env).exec();
        Ok(self.find(name).map_or_else(|why| why, |file| program::not_started(name, &exec(file))))
    }
}

impl Executor for Payload {
    /// libcontainer calls this while the process still has all capabilities.
    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        self.set_up().map_err(|reason| self.refuse(&Unrunnable { fault: Fault::Other, reason }))?;
        if let Some(Size { rows, columns }) = self.size {
            // Set the size before the program can ask for it. Without a terminal, this does nothing.
            let size = Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
            let _ = tcsetwinsize(io::stdin(), size);
        }
        let name = arguments(spec).first().map_or("", String::as_str);
        self.find(name).map(drop).map_err(|why| self.refuse(&why))
    }

    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        let (name, args) = arguments(spec).split_first().ok_or(ExecutorError::InvalidArg)?;
        let error = self.run(name, args).unwrap_or_else(|error| program::not_started(name, &error));
        // The process counts as started, so only its output and exit code can still report the error.
        let _ = writeln!(io::stderr(), "{}", error.reason);
        process::exit(error.fault.exit_code())
    }
}

/// The program's name and its arguments.
fn arguments(spec: &Spec) -> &[String] {
    spec.process().as_ref().and_then(|process| process.args().as_deref()).unwrap_or_default()
}

/// The standard streams that a process needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Streams {
    pub(crate) tty: bool,
    pub(crate) stdin: bool,
    /// The owner of the streams.
    pub(crate) uid: u32,
}

impl Streams {
    /// Builds a process with these streams, and keeps our ends. `dir` is for the console socket.
    pub(crate) fn give<T>(
        self,
        dir: &Path,
        builder: ContainerBuilder,
        mut payload: Payload,
        build: impl FnOnce(ContainerBuilder) -> Result<(T, Option<OwnedFd>), LibcontainerError>,
    ) -> Result<(T, Ends), Failure> {
        let (fault, tell) =
            pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).map_err(|e| os("create a pipe")(e.into()))?;
        payload.fault = Some(Arc::new(tell));
        // The new process inherits this. libcontainer sets it only for one that joins an existing namespace.
        set_dumpable(false).map_err(|e| os("hide the supervisor from the container")(e.into()))?;
        let build = |builder| build(builder).map(|(built, _no_terminal)| built).map_err(|e| unrunnable(fault, e));
        let builder = builder.with_executor(payload);
        let terminal = |e: io::Error| os("create a terminal")(e);
        if self.tty {
            let console = Console::listen(dir).map_err(terminal)?;
            let built = build(builder.with_console_socket(Some(&console.path)))?;
            let ends = console.receive().and_then(|master| Ends::terminal(master, self.stdin, self.uid));
            Ok((built, ends.map_err(terminal)?))
        } else {
            let (ends, theirs) = Ends::pipes(self.stdin, self.uid).map_err(os("create a pipe"))?;
            let builder = builder.with_stdin(theirs.stdin).with_stdout(theirs.stdout).with_stderr(theirs.stderr);
            Ok((build(builder)?, ends))
        }
    }
}

/// The reason that the new process reported, or else libcontainer's error.
fn unrunnable(fault: OwnedFd, error: LibcontainerError) -> Failure {
    let mut said = Vec::new();
    // The other end may still be open somewhere, so read only what is already there.
    let _ = File::from(fault).read_to_end(&mut said);
    serde_json::from_slice(&said).map_or(Failure::Container(error), Failure::Program)
}
