//! Waits until the writable copies of services have the files that the managers name, and fails if some have not arrived.

use futures::future::join_all;
use shoal_client::{Client, projects};
use shoal_common::{copy::CopyPath, setting::SENT_FILES};
use shoal_proto::pb;
use std::{collections::BTreeMap, path::Path, time::Duration};
use tokio::time::timeout;

use crate::{
    failure::{Exit, Failure},
    out,
};

/// A host may have to fetch 256 MiB, and to write 100,000 files.
pub(super) const MERGE_TIMEOUT: Duration = Duration::from_secs(600);

/// How many paths a message names, apart from its remedy.
pub(super) const NAMED_MAX: usize = 5;

/// Fails if a host cannot merge. Returns a sentence for each copy that has other files than any of these services names. Call it
/// once their updates have ended, because it does not wait for a task's start.
pub(super) async fn confirm(client: &Client, stack: &str, specs: &[&pb::ServiceSpec]) -> Result<Vec<String>, Failure> {
    let mounts = Vec::from_iter(specs.iter().flat_map(|spec| of(spec).map(move |(path, mount)| (path, mount, *spec))));
    if mounts.is_empty() {
        return Ok(Vec::new());
    }
    let mut named = projects::stack(client, stack).await?.unwrap_or_default().copies;
    named.retain(|copy| mounts.iter().any(|(path, ..)| *path == copy.path));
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
            wrong.extend(conflicts(Path::new(target), [&report.edited, &report.databases]));
            notes(&volume, Path::new(target), &report).into_iter().flatten().for_each(out::note);
        }
    }
    if wrong.is_empty() { Ok(others) } else { Err(Failure::new(Exit::NotConverged, wrong.join("\n"))) }
}

/// The mounts of a spec that get merged files, each with its [`CopyPath`].
pub(super) fn of(spec: &pb::ServiceSpec) -> impl Iterator<Item = (String, &pb::Mount)> {
    let mounts = spec.container.iter().flat_map(|it| &it.mounts).filter(|it| SENT_FILES.is_set(&it.volume_labels));
    mounts.map(|mount| (format!("{}/{}", mount.source, mount.subpath), mount))
}

/// Says which changes cannot arrive in the directory that a container has at `target`, and what the user can do.
pub(super) fn conflicts(target: &Path, [edited, databases]: [&Option<pb::FileList>; 2]) -> Vec<String> {
    let keep = |files: &Option<pb::FileList>| {
        let paths = files.iter().flat_map(|it| &it.first).map(|path| format!("{:?}", target.join(path)));
        format!("'x-shoal-keep: [{}]'", Vec::from_iter(paths).join(", "))
    };
    let edited = listed(target, edited).map(|files| {
        format!(
            "your change cannot arrive, because a task has written {files}. To run yours, and set the task's aside, give the mount \
             'bind: {{x-shoal-send: tracked}}', or remove the task's once with 'shoal compose exec'. To run the task's, give the service {}",
            keep(edited)
        )
    });
    let databases = listed(target, databases).map(|files| {
        format!(
            "your change cannot arrive, because the tasks have a database at {files}. To keep theirs, give the service {}. If they \
             only read it, also mount yours there with :ro",
            keep(databases)
        )
    });
    [edited, databases].into_iter().flatten().collect()
}

fn notes(volume: &str, target: &Path, report: &pb::MergeReport) -> [Option<String>; 2] {
    let kept = listed(target, &report.kept).map(|files| {
        format!("the tasks keep {files}, which you no longer have, because that may be their data; if it is not, remove it with 'shoal compose exec'")
    });
    let set_aside = listed(target, &report.set_aside)
        .map(|files| format!("set aside what was at {files}; 'shoal volume versions {volume}' brings it back"));
    [kept, set_aside]
}

fn listed(target: &Path, files: &Option<pb::FileList>) -> Option<String> {
    let pb::FileList { first, count } = files.as_ref().filter(|it| it.count > 0)?;
    let first = &first[..first.len().min(NAMED_MAX)];
    let named = Vec::from_iter(first.iter().map(|path| format!("{:?}", target.join(path)))).join(", ");
    Some(match count.saturating_sub(first.len() as u64) {
        0 => named,
        more => format!("{named} and {more} more"),
    })
}
