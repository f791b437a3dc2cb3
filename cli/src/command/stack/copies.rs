//! Waits until the writable copies of services have the files that the managers name, and says what has not arrived.

use futures::future::join_all;
use shoal_client::{Client, containers, projects, wait::tasks};
use shoal_common::{copy::CopyPath, setting::SENT_FILES};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};
use tokio::time::timeout;

use crate::{
    failure::{Exit, Failure},
    out,
};

/// A host may have to fetch 256 MiB, and to write 100,000 files.
const MERGE_TIMEOUT: Duration = Duration::from_secs(600);

/// Fails if a host cannot merge. Returns a sentence for each copy that has other files than any of these services names. Call it
/// once their updates have ended, because it does not wait for a task's start.
pub(super) async fn confirm(client: &Client, stack: &str, specs: &[&pb::ServiceSpec]) -> Result<Vec<String>, Failure> {
    let mounts = Vec::from_iter(specs.iter().flat_map(|spec| of(spec).map(move |(path, mount)| (path, mount, *spec))));
    if mounts.is_empty() {
        return Ok(Vec::new());
    }
    let mut named = projects::stack(client, stack).await?.unwrap_or_default().copies;
    named.retain(|copy| mounts.iter().any(|(path, ..)| *path == copy.path));
    let unnamed = mounts.iter().filter(|(path, ..)| named.iter().all(|copy| copy.path != *path));
    for name in BTreeSet::from_iter(unnamed.map(|(.., spec)| &spec.name)) {
        warn_of_tasks(client, name).await;
    }
    let (mut asked, mut others, mut wrong) = (BTreeMap::new(), Vec::new(), Vec::new());
    for copy in &named {
        let volume = copy.path.parse::<CopyPath>()?.volume.to_string();
        let users = || mounts.iter().filter(|(path, ..)| *path == copy.path);
        if users().all(|(_, mount, _)| SENT_FILES.get(&mount.volume_labels) != Some(&copy.upload)) {
            others.extend(users().next().map(|(_, mount, spec)| {
                format!("{} has other files at {} than its version names, because a service or a command that shares them has another", spec.name, mount.target)
            }));
        }
        for host in &copy.silent_hosts {
            out::note(format!("warning: {host} is silent, so its volume {volume} gets these files when it returns"));
        }
        for node in &copy.nodes {
            let since = asked.entry((*node, volume.clone())).or_insert(0);
            *since = copy.since.max(*since);
        }
    }
    let each = asked.into_iter().map(|((node, volume), generation)| async move {
        let (mut host, request) =
            (client.containers(Some(node)), pb::MergeFilesRequest { volume: volume.clone(), generation });
        let reply =
            timeout(MERGE_TIMEOUT, host.merge_files(request)).await.map_err(|_| "its host has not answered".to_owned());
        (volume, reply.and_then(|reply| reply.map_err(|status| status.message().to_owned())))
    });
    for (volume, reply) in join_all(Vec::from_iter(each)).await {
        let reports =
            reply.map_err(|why| wrong.push(format!("the files have not arrived in the volume {volume}: {why}")));
        for report in reports.into_iter().flat_map(|it| it.into_inner().reports) {
            let at = format!("{volume}/{}", report.subpath);
            let target = mounts.iter().find(|(path, ..)| *path == at).map_or(&at, |(_, mount, _)| &mount.target);
            sentences(&volume, Path::new(target), report).into_iter().for_each(out::note);
        }
    }
    if wrong.is_empty() { Ok(others) } else { Err(Failure::new(Exit::NotConverged, wrong.join("\n"))) }
}

/// The mounts of a spec that get merged files, each with its [`CopyPath`].
pub(super) fn of(spec: &pb::ServiceSpec) -> impl Iterator<Item = (String, &pb::Mount)> {
    let mounts = spec.container.iter().flat_map(|it| &it.mounts).filter(|it| SENT_FILES.is_set(&it.volume_labels));
    mounts.map(|mount| (format!("{}/{}", mount.source, mount.subpath), mount))
}

/// `target` is where a container has the directory.
fn sentences(volume: &str, target: &Path, report: pb::MergeReport) -> Vec<String> {
    let listed = |files: Option<pb::FileList>| {
        let pb::FileList { first, count } = files.filter(|it| it.count > 0)?;
        let named = Vec::from_iter(first.iter().map(|path| format!("{:?}", target.join(path)))).join(", ");
        Some(match count.saturating_sub(first.len() as u64) {
            0 => named,
            more => format!("{named} and {more} more"),
        })
    };
    let edited = listed(report.edited).map(|files| {
        format!(
            "warning: a task has written {files}, so your change has not arrived; remove the task's version with 'shoal compose \
             exec' and run 'shoal up' again, or give the mount 'bind: {{x-shoal-send: all}}'"
        )
    });
    let databases = listed(report.databases).map(|files| {
        format!("warning: the tasks have a database at {files}, so your change has not arrived; 'shoal compose cp' replaces it")
    });
    let kept = listed(report.kept).map(|files| {
        format!("the tasks keep {files}, which you no longer have, because that may be their data; if it is not, remove it with 'shoal compose exec'")
    });
    let set_aside = listed(report.set_aside)
        .map(|files| format!("set aside what was at {files}; 'shoal volume versions {volume}' brings it back"));
    [edited, databases, kept, set_aside].into_iter().flatten().collect()
}

/// For copies whose files the managers do not name. A host that cannot be asked says nothing.
async fn warn_of_tasks(client: &Client, service: &str) {
    let tasks = tasks(client, service, "").await.unwrap_or_default();
    for warning in containers::file_warnings(client, &tasks).await {
        out::note(format!("warning: {service}: {warning}"));
    }
}
