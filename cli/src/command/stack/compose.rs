//! `compose …`: the commands of Docker Compose, for the stack that `up` has made of a project.

mod down;
mod life;
mod project;
mod ps;
mod run;

use shoal_flags::args::{
    compose::{Compose, Config, Cp, Exec, Verb},
    container::{self, Container, On},
    stack,
};
use std::{
    io::{IsTerminal as _, stdin, stdout},
    path::Path,
    process::ExitCode,
    time::Duration,
};

use super::{files::failed, find, up::up};
use crate::{
    command::{
        container::{in_container, run as run_in_container},
        logs,
    },
    connection::Connection,
    failure::{Exit, Failure},
    out,
};
use life::Also;
use project::Project;

pub(in crate::command) async fn run(
    daemon: &Connection,
    Compose { project: flags, verb }: Compose,
) -> Result<ExitCode, Failure> {
    let project = || Project::open(daemon, &flags);
    let whole = async |words: &[String]| project().await.inspect(|it| it.note_groups(words));
    match verb {
        Verb::Up(mut a) => {
            a.project.after(flags);
            // In Compose, the flag only hides the logs. Scripts use the containers in their next line.
            a.wait.detach = false;
            return up(daemon, &a).await;
        }
        Verb::Exec(a) => return exec(daemon, &project().await?, a).await,
        Verb::Run(a) => return run::run(daemon, flags, &a).await,
        Verb::Config(a) => config(&flags, &a),
        Verb::Down(a) => down::down(&project().await?, &a).await,
        Verb::Stop(a) => life::stop(&whole(&a.keys).await?, &a.keys).await,
        Verb::Start(a) => life::start(&whole(&a.keys).await?, &a.keys, Also::Ended).await,
        Verb::Restart(a) => {
            life::restart(&whole(&a.services.keys).await?, &a.services.keys, a.timeout.map(Duration::from_secs)).await
        }
        Verb::Ps(a) => ps::print(&project().await?, &a).await,
        Verb::Cp(a) => copy(daemon, &project().await?, &a).await,
        Verb::Logs(mut a) => {
            a.lines.raw |= a.no_log_prefix;
            a.lines.merges_streams = true;
            let (project, mut own, mut sidecars) = (project().await?, Vec::new(), Vec::new());
            for slots in project.slots(&a.services.keys)? {
                let (parts, names) = (project.parts(&slots.service, &a.services.keys), slots.names());
                for (_, sidecar) in parts {
                    match sidecar {
                        Some(sidecar) => sidecars.extend(names.iter().map(|name| (name.clone(), sidecar.clone()))),
                        None => own.extend(names.clone()),
                    }
                }
            }
            logs::of_parts(daemon, own, sidecars, &a.lines).await
        }
    }
    .map(|()| ExitCode::SUCCESS)
}

fn config(flags: &stack::Project, a: &Config) -> Result<(), Failure> {
    let files = find::project(flags)?;
    find::override_note(flags, &files).into_iter().for_each(out::note);
    let (loaded, _, mut draft) = files.project(&mut |note| out::note(note.to_string()))?;
    draft.wrong.extend(loaded.missing_dependencies.iter().map(|(_, error)| error.clone()));
    match a {
        _ if !draft.wrong.is_empty() => Err(failed(draft.wrong)),
        Config { quiet: true, .. } => Ok(()),
        Config { services: true, .. } => loaded.project.services.keys().try_for_each(out::line),
        Config { volumes: true, .. } => loaded.project.volumes.keys().try_for_each(out::line),
        Config { .. } => out::line(loaded.to_compose_yaml().trim_end()),
    }
}

async fn exec(daemon: &Connection, project: &Project, a: Exec) -> Result<ExitCode, Failure> {
    let (key, command) = a.words.split_first().ok_or_else(|| Failure::usage("expected SERVICE COMMAND"))?;
    let exec = container::Exec {
        container: project.containers(key, a.index).await?.remove(0),
        command: command.to_vec(),
        detach: a.detach,
        interactive: !a.detach,
        tty: !a.no_tty && stdin().is_terminal() && stdout().is_terminal(),
        env: a.env,
        env_file: Vec::new(),
        user: a.user,
        workdir: a.workdir,
        privileged: a.privileged,
        detach_keys: "ctrl-p,ctrl-q".to_owned(),
        sidecar: project.sidecar(key),
        all: false,
        on: On::default(),
    };
    run_in_container(daemon, &Container::Exec(exec)).await
}

async fn copy(daemon: &Connection, project: &Project, a: &Cp) -> Result<(), Failure> {
    let ((key, path), is_source) = match (in_container(&a.source), in_container(&a.destination)) {
        (Some(source), None) => (source, true),
        (None, Some(destination)) => (destination, false),
        _ => return Err(Failure::usage("exactly one of SOURCE and DESTINATION has to be SERVICE:PATH")),
    };
    let containers = match project.containers(key, a.index).await {
        Err(why) if why.exit == Exit::Conflict && a.index.is_none() && project.split(key).1.is_none() => {
            let line = copy_by_one_off(key, if is_source { path } else { &a.source }, is_source);
            let advice = "start it, or reach its named volumes and directories with tar in a new container";
            return Err(Failure { message: format!("no task of {key} runs: {advice}:\n    {line}"), ..why });
        }
        found => found?,
    };
    if a.archive && !is_source {
        out::note(format!(
            "the files keep their owners despite --archive; 'shoal compose exec -u 0 {key} chown' changes them"
        ));
    }
    if a.source == "-" && containers.len() > 1 {
        return Err(Failure::usage(format!(
            "{key} has several tasks, and stdin reaches only one: choose it with --index"
        )));
    }
    for container in &containers[..if is_source { 1 } else { containers.len() }] {
        let there = format!("{container}:{path}");
        let (source, destination) = if is_source { (there, a.destination.clone()) } else { (a.source.clone(), there) };
        // Docker keeps the numeric owners on the way into a container, and never on the way out.
        let (archive, follow_link) = (!is_source, a.follow_link);
        let copy = container::Cp {
            archive,
            follow_link,
            quiet: true,
            on: On::default(),
            source,
            destination,
            sidecar: project.sidecar(key),
        };
        // A copy that fails is an error, and has no status of its own.
        let _ = run_in_container(daemon, &Container::Cp(copy)).await?;
    }
    Ok(())
}

/// A command line that copies `source` out of a service that has no container, or into it.
fn copy_by_one_off(key: &str, source: &str, is_in_service: bool) -> String {
    let source = Path::new(if is_in_service { "/" } else { "." }).join(source);
    let (directory, name) = source.parent().zip(source.file_name().map(Path::new)).unwrap_or((&source, Path::new(".")));
    let [directory, name] =
        [directory, name].map(|it| shlex::try_quote(&it.to_string_lossy()).unwrap_or_default().into_owned());
    let tar = format!("shoal compose run --no-deps -T -u 0 --entrypoint tar {key}");
    match is_in_service {
        true => format!("{tar} -cC {directory} {name} | tar -xC DIRECTORY"),
        false => format!("tar -cC {directory} {name} | {tar} -xC DIRECTORY"),
    }
}
