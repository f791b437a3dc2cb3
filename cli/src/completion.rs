//! Completion in shells. Their scripts call this program for each Tab, so it can ask the daemon for names.

use clap::{Command, CommandFactory as _};
use clap_complete::{
    ArgValueCandidates, ArgValueCompleter, CompleteEnv, CompletionCandidate, engine::ValueCompleter, env::Shells,
};
use shoal_client::{
    context::store::{DEFAULT, Store},
    endpoint::Attendance,
};
use std::{env, ffi::OsStr, io};

use crate::{
    args::{self, Cli, Destination},
    connection::Connection,
    failure::Failure,
    names, out,
};

/// The environment variable that the completion scripts set to the name of their shell.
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
            "context_name" | "context_names" => return arg.add(ArgValueCandidates::new(contexts)),
            _ => return arg,
        };
        match arg.is_trailing_var_arg_set() {
            true => arg.add(ArgValueCompleter::new(BeforeCommand { kind })),
            false => arg.add(ArgValueCandidates::new(move || candidates(kind))),
        }
    })
}

/// Completes the name of an image, and not the words of the command that follows it.
struct BeforeCommand {
    kind: &'static str,
}

impl ValueCompleter for BeforeCommand {
    fn complete(&self, typed: &OsStr) -> Vec<CompletionCandidate> {
        let mut names = candidates(self.kind);
        names.retain(|name| name.get_value().as_encoded_bytes().starts_with(typed.as_encoded_bytes()));
        names
    }

    fn complete_at(&self, index: usize, typed: &OsStr) -> Vec<CompletionCandidate> {
        if index == 0 { self.complete(typed) } else { Vec::new() }
    }
}

fn candidates(kind: &str) -> Vec<CompletionCandidate> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let line: Vec<String> = env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let daemon = Connection::new(destination(&line), Attendance::Unattended);
    let names = names::of(async { daemon.client().await.ok() }, kind);
    runtime
        .map(|runtime| runtime.block_on(names))
        .unwrap_or_default()
        .into_iter()
        .map(CompletionCandidate::new)
        .collect()
}

/// Finds the flags that choose a daemon in a command line that is too incomplete for clap.
fn destination(line: &[String]) -> Destination {
    let words: Vec<&str> = line.iter().flat_map(|word| word.splitn(2, '=')).collect();
    let value = |flags: &[&str]| words.windows(2).find(|pair| flags.contains(&pair[0])).map(|pair| pair[1]);
    Destination {
        host: value(&["-H", "--host", "--socket"]).and_then(|text| args::endpoint(text).ok()),
        context: value(&["--context"]).and_then(|name| name.parse().ok()),
    }
}

fn contexts() -> Vec<CompletionCandidate> {
    let stored = Store::of_user().names().unwrap_or_default().into_iter().map(String::from);
    stored.chain([DEFAULT.to_owned()]).map(CompletionCandidate::new).collect()
}
