//! `compose run`.

use nix::unistd::dup2_stdout;
use shoal_client::one_off::OneOff;
use shoal_compose::CommandLine;
use shoal_flags::args::{compose::Run, stack};
use std::{
    io::{self, IsTerminal as _, stderr, stdin, stdout},
    os::fd::AsFd as _,
    process::ExitCode,
};

use super::{life, project::Project};
use crate::{
    command::{
        container::one_off::attend,
        stack::{recorded, up::one_off::provide},
    },
    connection::Connection,
    failure::Failure,
    interrupt::unless_interrupted,
    out,
};

pub(super) async fn run(daemon: &Connection, project: stack::Project, a: &Run) -> Result<ExitCode, Failure> {
    let (key, command) = a.words.split_first().ok_or_else(|| Failure::usage("expected SERVICE [COMMAND]"))?;
    let env = shoal_flags::env::collect(&[], &a.env)?;
    let entrypoint = a.entrypoint.as_deref().map(|line| CommandLine::split("--entrypoint", line)).transpose()?;
    // Without a daemon, the errors of the file come first.
    let project = match daemon.client().await {
        Ok(client) => recorded::flags(&client, &project, Some(key)).await?,
        Err(_) => project,
    };
    let (services, resolve_image) = (vec![key.clone()], a.resolve_image.clone());
    let up = stack::Up { project, services, resolve_image, no_deps: a.no_deps, build: a.build, ..Default::default() };
    let start = async |names: &[String]| {
        let project = Project::open(daemon, &up.project).await?;
        life::start(
            &project,
            &Vec::from_iter(names.iter().map(|it| project.key(it).to_owned())),
            life::Also::EndedServers,
        )
        .await
    };
    let mut base = on_stderr(provide(daemon, &up, key, start)).await?;
    let entrypoint = entrypoint.map(|line| {
        line.note.iter().for_each(|(problem, advice)| out::note(format!("{problem}: {advice}")));
        line.words
    });

    let tty = !a.detach && !a.no_tty && stdin().is_terminal() && stdout().is_terminal();
    let container = base.container.get_or_insert_default();
    (container.stdin, container.tty) = (!a.detach, tty);
    container.env.extend(env.into_iter().map(|(name, value)| (name, literal(&value))));
    container.user = a.user.clone().or(container.user.take());
    container.workdir = a.workdir.clone().or(container.workdir.take());
    if !command.is_empty() || entrypoint.is_some() {
        container.args = command.iter().map(|word| literal(word)).collect();
    }
    if let Some(entrypoint) = entrypoint {
        (container.entrypoint, container.has_entrypoint) = (entrypoint, true);
    }

    let client = daemon.client().await?;
    let one_off = OneOff::create(&client, base).await?;
    let ended = match unless_interrupted(async { Ok(one_off.placed().await?) }).await {
        Ok(_) if a.detach => match unless_interrupted(async { Ok(one_off.started(|it| out::note(it)).await?) }).await {
            Ok(()) => return out::line(&one_off.name).map(|()| ExitCode::SUCCESS),
            Err(failure) => Err(failure),
        },
        Ok(task) => attend(&client, &one_off, &task, tty).await,
        Err(failure) => Err(failure),
    };
    // If this fails, the host stops the container, and the leader removes the rest.
    let _ = one_off.remove().await;
    ended
}

/// Keeps a text of the command line from being read as a template.
fn literal(text: &str) -> String {
    text.replace("{{", r#"{{"{{"}}"#)
}

/// Sends all that `work` and its child processes print to stderr, because stdout may be the file of a dump.
async fn on_stderr<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let saved = stdout().as_fd().try_clone_to_owned()?;
    dup2_stdout(stderr()).map_err(io::Error::from)?;
    let done = work.await;
    dup2_stdout(saved).map_err(io::Error::from)?;
    done
}
