//! `exec`: runs a command in a container, in one task of a service, or in all of them.

use futures::future::join_all;
use shoal_client::{
    Client,
    state::{ContainerExt as _, TaskExt as _},
};
use shoal_common::{
    container::{Kind, Phase},
    task::TaskState,
};
use shoal_docker::host::keys::Keys;
use shoal_flags::args::container::Exec;
use shoal_proto::pb;
use std::{collections::BTreeMap, process::ExitCode};

use super::{of_type, one, part, refuse_silent, session};
use crate::{
    command::report_all,
    failure::{Exit, Failure},
    out,
};

pub(super) async fn run(client: &Client, a: &Exec) -> Result<ExitCode, Failure> {
    let env = shoal_flags::env::collect(&a.env_file, &a.env)?;
    if a.all {
        return everywhere(client, a, env).await;
    }
    let found = match of_type(client, &a.container, &a.on.node, Kind::Container).await {
        Err(missing) if missing.exit == Exit::NotFound && a.on.node.is_empty() => {
            let Ok(tasks) = tasks(client, &a.container).await else { return Err(missing) };
            let task = tasks.first().ok_or_else(|| none_runs(a))?;
            out::note(format!("shoal: in {} on {}", task.name, task.node_name));
            of_type(client, &task.id().to_string(), "", Kind::Container).await?
        }
        found => found?,
    };
    refuse_silent(&found)?;
    // A sidecar may already run while its task is still starting.
    if found.phase() == Some(Phase::Created) && a.sidecar.is_none() {
        return Err(Failure::new(Exit::Conflict, format!("container {} does not run: start it first", a.container)));
    }
    let input = session::Input {
        stdin: a.interactive && !a.detach,
        tty: a.tty && !a.detach,
        detach: Keys::parse(&a.detach_keys)?,
        redraw: false,
    };
    let start = start(a, &found, env)?;
    let done = async {
        let session = session::exec(client, found.node, start, input).await?;
        if a.detach { Ok(ExitCode::SUCCESS) } else { Ok(session.follow().await?.code) }
    };
    done.await.map_err(|f: Failure| f.calling(found.id, &a.container))
}

fn start(a: &Exec, of: &pb::Container, env: BTreeMap<String, String>) -> Result<pb::ExecStart, Failure> {
    Ok(pb::ExecStart {
        container: part(of, a.sidecar.as_ref())?,
        args: a.command.clone(),
        env,
        workdir: a.workdir.clone(),
        user: a.user.clone(),
        tty: a.tty,
        stdin: a.interactive,
        privileged: a.privileged,
        detached: a.detach,
    })
}

/// The tasks of the service whose containers run. Those that wait for their first health check come last.
async fn tasks(client: &Client, service: &str) -> Result<Vec<pb::Task>, Failure> {
    let request = pb::ListTasksRequest { service: service.to_owned(), ..Default::default() };
    let mut tasks = client.control().list_tasks(request).await?.into_inner().tasks;
    tasks.retain(|task| task.is_wanted() && matches!(task.state(), Some(TaskState::Running | TaskState::Starting)));
    for task in tasks.iter().filter(|task| task.is_unknown) {
        out::note(format!("shoal: {} is left out, because {} is silent", task.name, task.node_name));
    }
    tasks.retain(|task| !task.is_unknown);
    tasks.sort_by_key(|task| task.state() != Some(TaskState::Running));
    let runs = async |task: &pb::Task| {
        task.state() == Some(TaskState::Running)
            || one(client, &task.id().to_string(), "").await.is_ok_and(|found| found.phase() == Some(Phase::Running))
    };
    let running = join_all(tasks.iter().map(runs)).await;
    Ok(tasks.into_iter().zip(running).filter_map(|(task, runs)| runs.then_some(task)).collect())
}

fn none_runs(a: &Exec) -> Failure {
    Failure::new(Exit::Conflict, format!("no task of service {} runs", a.container))
}

/// Runs the command in all tasks of a service at the same time. The first command that fails gives the exit status.
async fn everywhere(client: &Client, a: &Exec, env: BTreeMap<String, String>) -> Result<ExitCode, Failure> {
    let tasks = tasks(client, &a.container).await?;
    if tasks.is_empty() {
        return Err(none_runs(a));
    }
    let width = tasks.iter().map(|task| task.name.len() + task.node_name.len() + 1).max().unwrap_or_default();
    let each = tasks.iter().map(|task| async {
        let of = of_type(client, &task.id().to_string(), "", Kind::Container).await?;
        let start = start(a, &of, env.clone())?;
        let session = session::exec(client, of.node, start, session::Input::default()).await?;
        if a.detach {
            return Ok(0);
        }
        let who = format!("{}@{}", task.name, task.node_name);
        let print = |is_error: bool, line: &[u8]| {
            let text = [format!("{who:<width$} | ").as_bytes(), line, b"\n"].concat();
            if is_error { out::log_aside(&text) } else { out::log(&text) }
        };
        session.lines(print).await.map_err(|f| f.calling(of.id, &task.name))
    });
    let (mut code, mut failures) = (0, Vec::new());
    for ended in join_all(each).await {
        match ended {
            Ok(ended) => code = if code == 0 { ended } else { code },
            Err(failure) => failures.push(failure),
        }
    }
    report_all(failures).map(|()| ExitCode::from(code))
}
