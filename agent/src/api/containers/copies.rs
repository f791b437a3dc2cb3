//! The calls about writable copies of sent files.

use shoal_common::{
    Generation, LogIndex, chain,
    copy::{self, CopyAssignment, covering},
};
use shoal_proto::{convert, pb};
use shoal_runtime::{AsideVersion, Conflicts, Dropped, Error, Listed, MergeReport, Trial, VersionsAction};
use std::{os::unix::ffi::OsStringExt as _, time::Duration};
use tokio::time::timeout;
use tonic::Status;

use super::refused;
use crate::{Host, copies};

/// How long to wait for an assignment that the client knows of already.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(20);
const VERSIONS_LISTED: usize = 5_000;
const DROPPED_LISTED: usize = 10_000;

pub(super) async fn merge(host: &Host, asked: pb::MergeFilesRequest) -> Result<pb::MergeFilesReply, Status> {
    let (pb::MergeFilesRequest { volume, generation }, mut assignments) = (asked, host.assignments());
    let is_known = async { assignments.wait_for(|it| it.generation >= Generation(generation)).await.is_ok() };
    if timeout(ASSIGNMENT_TIMEOUT, is_known).await != Ok(true) {
        return Err(Status::unavailable("it has not got its new assignment"));
    }
    let mut reports = Vec::new();
    if copies::merge(host, &volume, true).await.map_err(Status::failed_precondition)? {
        for merge in copies::merges(&host.assignment(), &volume) {
            let subpath = merge.subpath.to_string_lossy().into_owned();
            let report = host.runtime().merge_report(&volume, merge.subpath).await.map_err(refused)?;
            let MergeReport { conflicts: Conflicts { edited, databases }, kept, set_aside } = report;
            let [edited, databases, kept, set_aside] = [edited, databases, kept, set_aside].map(file_list);
            reports.push(pb::MergeReport { subpath, edited, databases, kept, set_aside });
        }
    }
    Ok(pb::MergeFilesReply { reports })
}

pub(super) async fn try_merge(host: &Host, asked: pb::TryMergeRequest) -> Result<pb::TryMergeReply, Status> {
    let (mut all, mut tried, mut trials) = (copies::assigned(&host.assignment()), Vec::new(), Vec::new());
    for files in asked.files {
        let (path, sent) = convert::sent(files).map_err(|why| Status::invalid_argument(chain(&why)))?;
        tried.push(path.subpath.clone());
        let since = LogIndex(u64::MAX);
        all.insert(path, CopyAssignment { sent, is_one_off: false, is_rollback: false, since, awaits_start: false });
    }
    for merge in copy::merges(&all, &asked.volume) {
        let Some(subpath) = tried.iter().find(|it| merge.subpath == **it).cloned() else { continue };
        let kept = merge.sent.rules.clone().unwrap_or_default().kept;
        let trial = copies::try_merge(host, &asked.volume, merge).await.map_err(Status::failed_precondition)?;
        let Some(Trial { conflicts: Conflicts { edited, databases }, mut dropped, .. }) = trial else { break };
        dropped.sort_by_cached_key(|it| (covering(&kept, &it.path).is_some(), it.path.iter().count()));
        let row = |Dropped { path, sha256, is_removed, was_tracked, is_private }| pb::DroppedFile {
            path: path.into_os_string().into_vec(),
            sha256,
            is_removed,
            was_tracked,
            is_private,
        };
        let has_more = dropped.get(DROPPED_LISTED).is_some_and(|it| covering(&kept, &it.path).is_none());
        let ([edited, databases], dropped) =
            ([edited, databases].map(file_list), dropped.into_iter().take(DROPPED_LISTED).map(row).collect());
        trials.push(pb::MergeTrial { subpath, edited, databases, dropped, has_more });
    }
    Ok(pb::TryMergeReply { trials })
}

fn file_list(Listed { first, count }: Listed) -> Option<pb::FileList> {
    (count > 0).then_some(pb::FileList { first, count })
}

pub(super) async fn examine(host: &Host, asked: pb::ExamineVolumeRequest) -> Result<pb::ExamineVolumeReply, Error> {
    let (runtime, volume) = (host.runtime(), &asked.volume);
    Ok(match asked.compares {
        true => pb::ExamineVolumeReply { has_database: None, is_as_sent: runtime.is_as_sent(volume).await? },
        false => pb::ExamineVolumeReply { has_database: runtime.has_database(volume).await?, is_as_sent: false },
    })
}

pub(super) async fn versions(host: &Host, asked: pb::FileVersionsRequest) -> Result<pb::FileVersionsReply, Error> {
    let action = match asked.action() {
        pb::FileVersionsAction::Unspecified => VersionsAction::List,
        pb::FileVersionsAction::Restore => VersionsAction::Restore,
        pb::FileVersionsAction::Delete => VersionsAction::Delete,
    };
    let number = Some(asked.number).filter(|it| *it != 0);
    let all = host.runtime().file_versions(&asked.volume, asked.path.into(), number, action).await?;
    let row = |&AsideVersion { ref path, number, time_ms, bytes, is_of_task, .. }| pb::AsideVersion {
        path: path.to_string_lossy().into_owned(),
        number,
        time_ms,
        bytes,
        is_of_task,
    };
    Ok(pb::FileVersionsReply { versions: all.iter().take(VERSIONS_LISTED).map(row).collect(), count: all.len() as u64 })
}
