//! `service logs`: each container's stdout goes to stdout and its stderr to stderr, with the task's name before each
//! line.

use futures::{
    FutureExt as _,
    future::{join_all, try_join_all},
};
use shoal_client::{Client, state::TaskExt as _};
use shoal_common::{NodeId, WorkloadId, task::TaskState};
use shoal_docker::{task::row, text::rfc3339};
use shoal_flags::args::{Lines, service::Logs};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::time::Duration;
use tonic::Code;

use super::log_output::{Line, LogOutput};
use crate::{connection::Connection, failure::Failure, out};

/// If no log line arrives for this long, the command prints which tasks have not started.
const SILENCE: Duration = Duration::from_secs(1);

pub(super) async fn run(daemon: &Connection, a: &Logs) -> Result<(), Failure> {
    let request =
        pb::ServiceLogsRequest { service: a.service.clone(), sidecar: a.sidecar.clone(), ..request(&a.lines) };
    let client = daemon.client().await?;
    let stream = client.control().service_logs(request).await?.into_inner();
    print(stream, &a.lines, note_waiting(&client, &a.service)).await
}

/// Like [`of_services`], and also the lines of these sidecars, each with its service or slot.
pub(super) async fn of_parts(
    daemon: &Connection,
    own: Vec<String>,
    sidecars: Vec<(String, String)>,
    lines: &Lines,
) -> Result<(), Failure> {
    let sidecars =
        Vec::from_iter(sidecars.into_iter().map(|(service, sidecar)| Logs { lines: lines.clone(), sidecar, service }));
    let own =
        async { if own.is_empty() && !sidecars.is_empty() { Ok(()) } else { of_services(daemon, own, lines).await } };
    tokio::try_join!(own, try_join_all(sidecars.iter().map(|it| run(daemon, it)))).map(drop)
}

/// Prints the lines of several services in the order of time. A name may also be that of a slot.
pub(super) async fn of_services(daemon: &Connection, services: Vec<String>, lines: &Lines) -> Result<(), Failure> {
    let each = |service: &String| Logs { lines: lines.clone(), sidecar: String::new(), service: service.clone() };
    let all = Vec::from_iter(services.iter().map(each));
    let separately = || try_join_all(all.iter().map(|it| run(daemon, it)));
    // A call takes a slot only alone.
    if services.iter().any(|name| name.contains('.')) {
        return separately().await.map(drop);
    }
    let client = daemon.client().await?;
    match client.control().service_logs(pb::ServiceLogsRequest { services: services.clone(), ..request(lines) }).await {
        Ok(stream) => {
            let explain = join_all(services.iter().map(|service| note_waiting(&client, service)));
            print(stream.into_inner(), lines, explain.map(drop)).await
        }
        // The services have too many tasks for one call.
        Err(status) if status.code() == Code::ResourceExhausted => separately().await.map(drop),
        Err(status) => Err(status.into()),
    }
}

fn request(lines: &Lines) -> pb::ServiceLogsRequest {
    let since_ms = lines.since.map_or(0, |since| since.first_ms(now()));
    pb::ServiceLogsRequest {
        follow: lines.follow,
        tail: lines.tail.0,
        since_ms,
        with_history: true,
        ..Default::default()
    }
}

/// `explain_silence` runs if no line comes at first.
pub(super) async fn print(
    mut stream: tonic::Streaming<pb::ServiceLogsReply>,
    lines: &Lines,
    explain_silence: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut explain_silence = std::pin::pin!(explain_silence);
    // Grows with the longest name seen, so that the `|` of most lines are aligned.
    let mut width = 0;
    let mut output = LogOutput::default();
    let mut silent = true;
    loop {
        let reply = tokio::select! {
            next = stream.message() => next?,
            signal = crate::interrupt::ctrl_c() => return Ok(signal?),
            () = tokio::time::sleep(SILENCE), if silent => {
                silent = false;
                explain_silence.as_mut().await;
                continue;
            }
        };
        let Some(reply) = reply else {
            if silent {
                explain_silence.as_mut().await;
            }
            return output.finish();
        };
        silent = false;
        // A followed host that returns sends the lines of its gap.
        output.is_incomplete |= reply.missed || !(reply.gap.is_empty() || lines.follow);
        if let Some(note) = note(&reply) {
            out::note(note);
            continue;
        }
        let prefix = &prefix(&reply, lines, &mut width);
        let pb::ServiceLogsReply { task_id: source, stderr, partial, .. } = reply;
        output.print(Line { source, prefix, text: &reply.line, stderr: stderr && !lines.merges_streams, partial })?;
    }
}

/// The note for a reply that is no line of a container.
fn note(reply: &pb::ServiceLogsReply) -> Option<String> {
    let pb::ServiceLogsReply { task, node, gap, .. } = reply;
    if reply.notice {
        let about = if task.is_empty() { String::new() } else { format!("{task}@{node}: ") };
        return Some(format!("shoal: {about}{}", String::from_utf8_lossy(&reply.line)));
    }
    let are = if reply.delayed { "delayed" } else { "missing" };
    (!gap.is_empty()).then(|| format!("shoal: lines of node {node} are {are}: {gap}"))
}

/// Prints which tasks have not started and why: their service has no logs, and silence would not explain that. Errors
/// are ignored, because the user asked for logs only.
async fn note_waiting(client: &Client, service: &str) {
    let request = pb::ListTasksRequest { service: service.to_owned(), ..Default::default() };
    if let Ok(reply) = client.control().list_tasks(request).await {
        waiting(&reply.into_inner().tasks).iter().for_each(out::note);
    }
}

/// A line for each task that has not run yet, with the reason.
fn waiting(tasks: &[pb::Task]) -> Vec<String> {
    let now = now().0;
    let waits =
        tasks.iter().filter(|task| task.is_wanted() && task.state().is_some_and(|state| state < TaskState::Running));
    waits
        .map(|task| row(task, now))
        .map(|t| {
            let why = if t.error.is_empty() { String::new() } else { format!(": {}", t.error) };
            format!("shoal: {} has no logs yet, it is {}{why}", t.name, t.state)
        })
        .collect()
}

fn prefix(reply: &pb::ServiceLogsReply, a: &Lines, width: &mut usize) -> String {
    let time = if a.timestamps { format!("{} ", rfc3339(reply.time_ms)) } else { String::new() };
    if a.raw {
        return time;
    }
    let who = match a.no_resolve {
        true => format!("{}@{}", WorkloadId(reply.task_id), NodeId(reply.node_id)),
        false => format!("{}@{}", reply.task, reply.node),
    };
    *width = (*width).max(who.len());
    format!("{time}{who:<width$}    | ", width = *width)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::Parser;
    use shoal_flags::args::service::Service;

    fn logs(flags: &str) -> Logs {
        let line = format!("shoal service logs {flags} web");
        match Cli::try_parse_from(line.split_whitespace()).expect("parses").command {
            Command::Service(Service::Logs(l)) => l,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn tasks_that_have_not_started_are_listed_instead_of_logs() {
        let task = |name: &str, state: pb::TaskState, message: &str| pb::Task {
            name: name.into(),
            desired: pb::DesiredState::Running.into(),
            status: Some(pb::TaskStatus { state: state.into(), message: message.into(), ..Default::default() }),
            ..Default::default()
        };
        let tasks = [
            task("web.1", pb::TaskState::Pending, "no node"),
            task("web.2", pb::TaskState::Running, ""),
            task("web.3", pb::TaskState::Preparing, ""),
        ];
        assert_eq!(
            waiting(&tasks),
            ["shoal: web.1 has no logs yet, it is pending: no node", "shoal: web.3 has no logs yet, it is preparing"]
        );
    }

    #[test]
    fn a_line_is_prefixed_with_its_task() {
        let reply = pb::ServiceLogsReply { task: "web.1".into(), node: "n1".into(), ..Default::default() };
        let mut width = 10;
        assert_eq!(prefix(&reply, &logs("").lines, &mut width), "web.1@n1      | ");
        assert_eq!(prefix(&reply, &logs("--no-resolve").lines, &mut 0), "task-0@node-0    | ");
        assert_eq!(prefix(&reply, &logs("--raw").lines, &mut width), "");
        assert_eq!(prefix(&reply, &logs("--raw -t").lines, &mut width), "1970-01-01T00:00:00.000Z ");
    }

    #[test]
    fn tail_is_a_number_or_all() {
        assert_eq!(logs("-f --tail 5").lines.tail.0, Some(5));
        assert_eq!(logs("--tail all").lines.tail.0, None);
        assert!(Cli::try_parse_from(["shoal", "service", "logs", "--tail", "some", "web"]).is_err());
    }
}
