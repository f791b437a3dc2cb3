//! The `shoal` binary: the user's commands and the daemon.
//!
//! `main` handles `supervise` first. One such process runs for the whole life of each container, so it loads neither
//! the argument parser nor the async runtime.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod args;
mod command;
mod completion;
mod failure;
mod inert;
mod lab;
mod manual;
mod names;
mod out;
mod progress;
mod table;

use args::{Cli, unbuilt};
use clap::{CommandFactory as _, FromArgMatches as _};
use failure::{Exit, Failure};
use std::{path::Path, process::ExitCode};

/// With it, a busy manager answers more writes than with glibc's allocator: see `docs/performance.md`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A digest of the sources of this program (`build.rs`).
const BUILD: &str = env!("SHOAL_BUILD");

fn main() -> ExitCode {
    if let Some(code) = shoal_daemon::plugin::answer() {
        return code;
    }
    let mut argv = std::env::args_os().skip(1);
    if argv.next().is_some_and(|verb| verb == "supervise") {
        return match (argv.next(), argv.next()) {
            (Some(dir), None) => shoal_runtime::supervise(Path::new(&dir)),
            _ => end(&Failure::usage("supervise DIR is an internal command: only the daemon runs it")),
        };
    }
    let mut argv = std::env::args_os().skip(1);
    match argv.next() {
        Some(verb) if verb == shoal_agent::resolver::VERB => {
            shoal_rt::telemetry::init();
            return match (argv.next(), argv.next(), argv.next()) {
                (Some(run_dir), Some(resolv_conf), None) => {
                    shoal_agent::resolver::resolve(Path::new(&run_dir), Path::new(&resolv_conf))
                }
                _ => {
                    end(&Failure::usage("resolve RUN_DIR RESOLV_CONF is an internal command: only the daemon runs it"))
                }
            };
        }
        Some(verb) if verb == shoal_tunnel::VERB => return shoal_tunnel::main(argv),
        Some(verb) if verb == shoal_daemon::plugin::docker::VERB => return shoal_daemon::plugin::docker::main(argv),
        Some(verb) if verb == manual::VERB => return manual::main(argv),
        Some(verb) if verb == lab::init::VERB => return lab::init::main(argv),
        Some(verb) if verb == lab::enter::VERB => return lab::enter::main(argv),
        Some(_) | None => {}
    }
    completion::answer();
    let cli = match parse() {
        Ok(cli) => cli,
        Err(e) => return not_understood(&e),
    };
    if let args::Command::Lab(lab) = &cli.command {
        return lab::run(lab).unwrap_or_else(|f| end(&f));
    }
    if let args::Command::Daemon(args) = &cli.command {
        return shoal_daemon::run(args, &cli.host, BUILD)
            .map_or_else(|e| end(&Failure::new(Exit::General, format!("{e:#}"))), |()| ExitCode::SUCCESS);
    }
    if let args::Command::Config(shoal_flags::args::secret::Config::Check { file }) = &cli.command {
        return check(file).map_or_else(|f| end(&f), |()| ExitCode::SUCCESS);
    }
    run(cli).unwrap_or_else(|f| end(&f))
}

fn parse() -> Result<Cli, clap::Error> {
    let plain = || args::with_negatives(Cli::command());
    // Only the help shows groups and examples, so a line that parses does not wait for them.
    let matches = plain().try_get_matches().or_else(|error| {
        args::help::grouped(plain()).try_get_matches_from(args::late::with_cpu_shares(&error, std::env::args_os()))
    })?;
    if let Some(warning) = args::late::warning(&matches) {
        out::note(format!("warning: {warning}"));
    }
    Cli::from_arg_matches(&matches)
}

fn check(file: &Path) -> Result<(), Failure> {
    for misfit in shoal_daemon::check(file).map_err(|e| Failure::usage(format!("{e:#}")))? {
        out::note(format!("warning: {misfit}"));
    }
    out::line(format!("{} is valid", file.display()))
}

fn run(cli: Cli) -> Result<ExitCode, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let host = cli.host.clone();
    let done = runtime.block_on(async {
        match command::run(cli).await {
            Err(failure) => Err(names::with_suggestion(&host, failure).await),
            done => done,
        }
    });
    // A pending read of stdin would keep the process alive, so the runtime is not awaited.
    runtime.shutdown_background();
    done
}

fn not_understood(e: &clap::Error) -> ExitCode {
    let verb = unbuilt::verb(std::env::args_os().map(|word| word.to_string_lossy().into_owned()));
    // As in Docker, `run` exits with the program's own status, so other errors have a status of their own.
    let failed = if verb.as_deref() == Some("run") { Exit::NotRun } else { Exit::Usage };
    if let Some(sentence) = unbuilt::sentence(e, verb.as_deref()) {
        return end(&Failure::new(failed, sentence));
    }
    // clap also reports `--help` and `--version` as errors, but they succeed.
    let code = if e.use_stderr() { failed as u8 } else { 0 };
    match e.print() {
        Ok(()) => ExitCode::from(code),
        Err(_) => ExitCode::from(Exit::General as u8),
    }
}

fn end(f: &Failure) -> ExitCode {
    out::error(&f.message);
    ExitCode::from(f.exit as u8)
}
