//! Completion in shells. Their scripts call this program for each Tab, so it can ask the daemon for names.

use clap::{Command, CommandFactory as _};
use clap_complete::{ArgValueCandidates, CompleteEnv, CompletionCandidate, env::Shells};
use std::io;

use crate::{
    args::{Cli, default_socket},
    failure::Failure,
    names, out,
};

/// The scripts set it to the name of their shell.
const VARIABLE: &str = "SHOAL_COMPLETE";

/// If a shell has started this process, answers and exits.
pub(crate) fn answer() {
    CompleteEnv::with_factory(|| with_names(Cli::command())).var(VARIABLE).complete();
}

pub(crate) fn script(shell: &str) -> io::Result<Vec<u8>> {
    let (shells, mut script) = (Shells::builtins(), Vec::new());
    let shell = shells.completer(shell).ok_or(io::ErrorKind::Unsupported)?;
    shell.write_registration(VARIABLE, "shoal", "shoal", "shoal", &mut script)?;
    Ok(script)
}

pub(crate) fn print(shell: &str) -> Result<(), Failure> {
    out::log(&script(shell)?)
}

fn with_names(command: Command) -> Command {
    command.mut_subcommands(with_names).mut_args(|arg| {
        let kind = match arg.get_id().as_str() {
            "service" | "services" => "service",
            "node" | "nodes" => "node",
            "network" | "networks" | "network_add" | "network_rm" => "network",
            "container" | "containers" | "volumes_from" => "container",
            "stack" | "stacks" => "stack",
            "image" | "images" => "image",
            _ => return arg,
        };
        arg.add(ArgValueCandidates::new(move || candidates(kind)))
    })
}

fn candidates(kind: &str) -> Vec<CompletionCandidate> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let names = runtime.map(|runtime| runtime.block_on(names::of(&default_socket(), kind))).unwrap_or_default();
    names.into_iter().map(CompletionCandidate::new).collect()
}
