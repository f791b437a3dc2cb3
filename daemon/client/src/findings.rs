//! What clients add to the findings of the managers: their order by cause, and the last output of a crash loop.

use futures::{TryStreamExt as _, future::join_all};
use shoal_common::{TaskId, task::TaskState};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;
use tonic::Status;

use crate::{Client, state::TaskExt as _};

const LINES: u32 = 5;
/// Enough for a traceback, and for what a server prints after it.
const LAST_WORDS: u32 = 25;
const LINE_MAX_BYTES: usize = 300;
/// How many findings get their output.
const MAX_ASKED: usize = 8;
const LOGS_TIMEOUT: Duration = Duration::from_secs(2);

/// Each cause with its effects, in the order of the list. An effect whose cause is not listed stands by itself.
pub fn by_cause(all: &[pb::Finding]) -> Vec<(&pb::Finding, Vec<&pb::Finding>)> {
    let listed = BTreeSet::from_iter(all.iter().map(|it| it.id.as_str()));
    let (effects, causes): (Vec<_>, Vec<_>) =
        all.iter().partition(|it| !it.cause.is_empty() && listed.contains(&*it.cause));
    let mut of: BTreeMap<&str, Vec<&pb::Finding>> = BTreeMap::new();
    effects.into_iter().for_each(|it| of.entry(&it.cause).or_default().push(it));
    causes.into_iter().map(|it| (it, of.remove(&*it.id).unwrap_or_default())).collect()
}

/// Fills `output` in the findings of failed tasks and containers, as far as their hosts answer.
pub async fn add_output(client: &Client, all: &mut [pb::Finding]) {
    let failed = all.iter_mut().filter(|it| !it.workload.is_empty()).take(MAX_ASKED);
    join_all(Vec::from_iter(failed.map(|finding| add_to(client, finding)))).await;
}

async fn add_to(client: &Client, finding: &mut pb::Finding) {
    let lines = timeout(LOGS_TIMEOUT, last_lines(client, &finding.workload, &finding.host, &finding.object)).await;
    finding.output = lines.into_iter().flatten().flatten().map(text).collect();
}

/// Text to append to an error: the last lines of the task that shows best why a version of a service does not run. That is the
/// newest that has failed, or else one that has not become ready. The text is empty if there are no such lines.
pub async fn last_words(client: &Client, service: &str, spec_version: u64) -> String {
    let search = async {
        let mut tasks = crate::wait::tasks(client, service, "").await.ok()?;
        let has_failed = |task: &pb::Task| matches!(task.state(), Some(TaskState::Failed | TaskState::Unhealthy));
        let is_unready = |task: &pb::Task| matches!(task.state(), Some(TaskState::Starting | TaskState::Shutdown));
        tasks.retain(|task| task.spec_version == spec_version && (has_failed(task) || is_unready(task)));
        let task = tasks.into_iter().max_by_key(|task| (has_failed(task), task.id))?;
        let lines = task_lines(client, &TaskId(task.id).to_string(), LAST_WORDS).await.ok()?;
        let lines = Vec::from_iter(lines.into_iter().map(text));
        (!lines.is_empty()).then(|| format!("\nthe last lines of {}:\n    {}", task.name, lines.join("\n    ")))
    };
    timeout(LOGS_TIMEOUT * 2, search).await.ok().flatten().unwrap_or_default()
}

fn text(line: Vec<u8>) -> String {
    shoal_common::text::cut(visible(&line).trim_end().to_owned(), LINE_MAX_BYTES)
}

/// A line of a program's output, without its codes for a terminal.
pub fn visible(line: &[u8]) -> String {
    anstream::adapter::strip_str(&String::from_utf8_lossy(line)).to_string()
}

async fn task_lines(client: &Client, task: &str, count: u32) -> Result<Vec<Vec<u8>>, Status> {
    let request = pb::ServiceLogsRequest { service: task.to_owned(), tail: Some(count), ..Default::default() };
    let lines = client.control().service_logs(request).await?.into_inner();
    lines.try_filter(|it| std::future::ready(it.gap.is_empty())).map_ok(|it| it.line).try_collect().await
}

async fn last_lines(client: &Client, workload: &str, host: &str, name: &str) -> Result<Vec<Vec<u8>>, Status> {
    if let Ok(lines) = task_lines(client, workload, LINES).await {
        return Ok(lines);
    }
    let request =
        pb::ListContainersRequest { containers: vec![name.to_owned()], node: host.to_owned(), all_nodes: false };
    let Some(found) = client.hosts().list_containers(request).await?.into_inner().containers.pop() else {
        return Ok(Vec::new());
    };
    let request = pb::TaskLogsRequest { task: found.id, tail: Some(LINES), ..Default::default() };
    client
        .containers(Some(found.node))
        .container_logs(request)
        .await?
        .into_inner()
        .map_ok(|it| it.line)
        .try_collect()
        .await
}

/// Whether a host is ready, and no finding concerns it.
pub fn is_well(host: &pb::HostSummary, findings: &[pb::Finding]) -> bool {
    host.state == "ready" && findings.iter().all(|it| it.host != host.name)
}

/// Managers come first, and then the order of the names.
pub fn rank(host: &pb::HostSummary) -> (bool, &str) {
    (host.role == "worker", &host.name)
}
