//! The commands that only a host runs: the daemon, its helper processes, and the lab. They all ignore contexts.

mod allocator;
mod probe;
mod stdio;

use shoal_client::{DEFAULT_SOCKET, context::store::DEFAULT, endpoint::Endpoint};
use shoal_flags::args::secret::Config;
use shoal_runtime::SupervisorProgram;
use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
};

use crate::{
    BUILD,
    args::{Cli, Command, Destination},
    end,
    failure::{Exit, Failure},
    lab, out,
};

/// Runs an internal command, which the daemon, a container runtime or a client has started. Returns `None` for a user's command.
///
/// Where `shoal-supervisor` is missing, one `supervise` runs for the whole life of each container. So it loads neither the
/// argument parser nor the async runtime.
pub(crate) fn internal() -> Option<ExitCode> {
    if let Some(code) = shoal_daemon::plugin::answer() {
        return Some(code);
    }
    let mut argv = std::env::args_os();
    if Path::new(&argv.next()?).file_name().is_some_and(|name| name == "docker")
        && std::env::args_os().next_back().is_some_and(|last| last == "dial-stdio")
    {
        return Some(status(stdio::as_docker(argv)));
    }
    Some(match argv.next()?.to_str()? {
        SupervisorProgram::BUILD_VERB => status(out::line(BUILD.digest)),
        SupervisorProgram::VERB => match (argv.next(), argv.next()) {
            (Some(dir), None) => shoal_runtime::supervise(Path::new(&dir)),
            _ => end(&Failure::usage("supervise DIR is an internal command: only the daemon runs it")),
        },
        shoal_agent::resolver::VERB => {
            shoal_rt::telemetry::init();
            match (argv.next(), argv.next(), argv.next()) {
                (Some(run_dir), Some(resolv_conf), None) => {
                    shoal_agent::resolver::resolve(Path::new(&run_dir), Path::new(&resolv_conf))
                }
                _ => {
                    end(&Failure::usage("resolve RUN_DIR RESOLV_CONF is an internal command: only the daemon runs it"))
                }
            }
        }
        shoal_agent::proxy::VERB => {
            shoal_rt::telemetry::init();
            proxy(&Vec::from_iter(argv))
                .unwrap_or_else(|| end(&Failure::usage("proxy is an internal command: only the daemon runs it")))
        }
        shoal_agent::floating::VERB => {
            shoal_rt::telemetry::init();
            match (argv.next(), argv.next()) {
                (Some(run_dir), None) => shoal_agent::floating::float(Path::new(&run_dir)),
                _ => end(&Failure::usage("float RUN_DIR is an internal command: only the daemon runs it")),
            }
        }
        shoal_client::servers::probe::VERB => status(probe::run()),
        shoal_tunnel::VERB => shoal_tunnel::main(argv),
        shoal_daemon::plugin::docker::VERB => shoal_daemon::plugin::docker::main(argv),
        lab::init::VERB => lab::init::main(argv),
        lab::enter::VERB => lab::enter::main(argv),
        _ => return None,
    })
}

fn proxy(words: &[OsString]) -> Option<ExitCode> {
    let [socket, log_dir, cgroup_parent, memory_bytes] = words else { return None };
    let (cgroup_parent, memory_bytes) = (cgroup_parent.to_str()?, memory_bytes.to_str()?.parse().ok()?);
    Some(shoal_agent::proxy::serve(Path::new(socket), Path::new(log_dir), cgroup_parent, memory_bytes))
}

/// Runs a command that acts on this machine. Returns `None` for all other commands.
pub(crate) fn run(Cli { to, command }: &Cli) -> Option<ExitCode> {
    Some(match command {
        Command::Lab(a) => refuse_remote(to).and_then(|()| lab::run(a)).unwrap_or_else(|f| end(&f)),
        Command::Daemon(a) => status(socket(to).and_then(|socket| {
            shoal_daemon::run(a, &socket, BUILD, allocator::release)
                .map_err(|e| Failure::new(Exit::General, format!("{e:#}")))
        })),
        Command::DialStdio => status(socket(to).and_then(|socket| stdio::dial(&socket))),
        Command::Config(Config::Check { file }) => status(refuse_remote(to).and_then(|()| check(file))),
        _ => return None,
    })
}

fn status(done: Result<(), Failure>) -> ExitCode {
    done.map_or_else(|f| end(&f), |()| ExitCode::SUCCESS)
}

/// Fails if a flag names another machine. Environment variables and the current context are ignored: they are meant for
/// other commands.
fn refuse_remote(flags: &Destination) -> Result<(), Failure> {
    match (&flags.host, flags.context.as_ref().filter(|name| name.as_str() != DEFAULT)) {
        (_, Some(name)) => Err(only_here(&format!("context {name}"))),
        (Some(endpoint), None) => path(endpoint).map(drop),
        (None, None) => Ok(()),
    }
}

/// The socket of this machine's daemon. A remote SHOAL_HOST is refused: its user expects `daemon --clear` to act there.
fn socket(flags: &Destination) -> Result<PathBuf, Failure> {
    refuse_remote(flags)?;
    let endpoint = if flags.context.is_some() { None } else { flags.endpoint()? };
    endpoint.as_ref().map_or_else(|| Ok(DEFAULT_SOCKET.into()), path)
}

fn path(endpoint: &Endpoint) -> Result<PathBuf, Failure> {
    match endpoint {
        Endpoint::Unix(socket) => Ok(socket.clone()),
        Endpoint::Ssh(_) | Endpoint::Tls(_) => Err(only_here(&endpoint.to_string())),
    }
}

fn only_here(remote: &str) -> Failure {
    Failure::usage(format!("this command acts on the machine that runs it, and cannot use {remote}"))
}

fn check(file: &Path) -> Result<(), Failure> {
    for misfit in shoal_daemon::check(file).map_err(|e| Failure::usage(format!("{e:#}")))? {
        out::note(format!("warning: {misfit}"));
    }
    out::line(format!("{} is valid", file.display()))
}
