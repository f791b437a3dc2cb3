//! The calls about writable copies of sent files.

use shoal_common::Generation;
use shoal_proto::pb;
use shoal_runtime::{AsideVersion, Error, Listed, MergeReport, VersionsAction};
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

use super::refused;
use crate::{Host, copies};

/// How long to wait for an assignment that the client knows of already.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(20);
const VERSIONS_LISTED: usize = 5_000;

pub(super) async fn merge(host: &Host, asked: pb::MergeFilesRequest) -> Result<pb::MergeFilesReply, Status> {
    let (pb::MergeFilesRequest { volume, generation }, mut assignments) = (asked, host.assignments());
    let is_known = async { assignments.wait_for(|it| it.generation >= Generation(generation)).await.is_ok() };
    if timeout(ASSIGNMENT_TIMEOUT, is_known).await != Ok(true) {
        return Err(Status::unavailable("it has not got its new assignment"));
    }
    let mut reports = Vec::new();
    if copies::merge(host, &volume).await.map_err(Status::failed_precondition)? {
        for merge in copies::merges(&host.assignment(), &volume) {
            let subpath = merge.subpath.to_string_lossy().into_owned();
            let report = host.runtime().merge_report(&volume, merge.subpath).await.map_err(refused)?;
            let MergeReport { edited, databases, kept, set_aside } = report;
            let [edited, databases, kept, set_aside] =
                [edited, databases, kept, set_aside].map(|Listed { first, count }| Some(pb::FileList { first, count }));
            reports.push(pb::MergeReport { subpath, edited, databases, kept, set_aside });
        }
    }
    Ok(pb::MergeFilesReply { reports })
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
