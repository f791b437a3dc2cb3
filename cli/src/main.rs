//! The `shoal` binary: the user's commands and the daemon.
//!
//! Without the cargo feature `host` it is only a client, which needs no Linux.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod args;
mod command;
mod completion;
mod connection;
mod failure;
#[cfg(feature = "host")]
mod host;
mod inert;
mod interrupt;
#[cfg(feature = "host")]
mod lab;
mod manual;
mod names;
mod out;
mod progress;
mod table;
mod ui;

use args::{Cli, unbuilt};
use clap::{CommandFactory as _, FromArgMatches as _};
use connection::Connection;
use failure::{Exit, Failure};
use std::process::ExitCode;

use shoal_common::build::Build;

/// `build.rs` finds these values.
const BUILD: Build =
    Build { digest: env!("SHOAL_BUILD"), commit: env!("SHOAL_COMMIT"), time: env!("SHOAL_BUILD_TIME") };

fn main() -> ExitCode {
    #[cfg(feature = "host")]
    if let Some(code) = host::internal() {
        return code;
    }
    let mut argv = std::env::args_os().skip(1);
    if argv.next().is_some_and(|verb| verb == manual::VERB) {
        return manual::main(argv);
    }
    completion::answer();
    let cli = match parse() {
        Ok(cli) => cli,
        Err(e) => return not_understood(&e),
    };
    #[cfg(feature = "host")]
    if let Some(code) = host::run(&cli) {
        return code;
    }
    run(cli).unwrap_or_else(|f| end(&f))
}

fn parse() -> Result<Cli, clap::Error> {
    let plain = || args::with_negatives(Cli::command());
    // Only the help needs the groups and examples, so they are not built for a command line that parses.
    let matches = plain().try_get_matches().or_else(|error| {
        args::help::grouped(plain()).try_get_matches_from(args::shares::with_cpu_shares(&error, std::env::args_os()))
    })?;
    Cli::from_arg_matches(&matches)
}

fn run(cli: Cli) -> Result<ExitCode, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let daemon = Connection::new(cli.to, connection::ATTENDED);
    let done = runtime.block_on(async {
        match command::run(&daemon, cli.command).await {
            Err(failure) => Err(names::with_suggestion(daemon.established(), failure).await),
            done => done,
        }
    });
    // A pending read of stdin would keep the process alive, so the runtime is not awaited.
    runtime.shutdown_background();
    done
}

fn not_understood(e: &clap::Error) -> ExitCode {
    let verb = unbuilt::verb(std::env::args_os().map(|word| word.to_string_lossy().into_owned()));
    // As in Docker, `run` exits with its program's status. So its own errors use 125 instead of the usual status.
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
