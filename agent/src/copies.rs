//! Gives each writable copy the files that the assignment names for it: before a container starts with it, when a client asks, and
//! whenever the assignment changes.
//!
//! `up` asks the host for a trial of the merge before it deploys. A preparation repeats the trial, for other clients.

use shoal_common::{
    assignment::Assignment,
    chain,
    condition::Condition,
    copy::{self, Copies, Merge},
    finding::Code,
    path_volume,
    upload::SENT_ENTRY,
};
use shoal_image::Image;
use shoal_runtime::{Error, Trial, VersionsAction};
use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};
use tokio::time::sleep;

use crate::Host;

const RETRY_EVERY: Duration = Duration::from_secs(5);
/// Versions are said to fill a disk if less than this part of it is free, and they take more than what is.
const FREE_PART: u64 = 10;

pub(crate) fn assigned(assignment: &Assignment) -> Copies {
    assignment.node.as_ref().map(|node| node.copies.clone()).unwrap_or_default()
}

pub(crate) fn merges(assignment: &Assignment, volume: &str) -> Vec<Merge> {
    assignment.node.as_ref().map(|node| copy::merges(&node.copies, volume)).unwrap_or_default()
}

/// Never returns.
pub(crate) async fn run(host: Host) {
    let (mut assignment, mut volumes) = (host.assignments(), host.runtime().known_volumes());
    loop {
        let copies = assigned(&assignment.borrow_and_update());
        let mut due = BTreeSet::from_iter(copies.keys().map(|path| &path.volume));
        due.retain(|volume| copies.iter().all(|(path, it)| path.volume != **volume || !it.awaits_start));
        let mut has_failed = false;
        for volume in due {
            if let Err(why) = merge(&host, volume.as_str(), false).await {
                tracing::warn!(%volume, "{why}");
                has_failed = true;
            }
        }
        let other = async {
            if assignment.wait_for(|it| it.node.as_ref().is_some_and(|node| node.copies != copies)).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = other => {}
            Ok(()) = volumes.changed(), if !copies.is_empty() => {}
            () = sleep(RETRY_EVERY), if has_failed => {}
        }
    }
}

/// Returns false if this host has no such volume yet. With `wholly`, it tries again the changes that a merge has left out.
pub(crate) async fn merge(host: &Host, volume: &str, wholly: bool) -> Result<bool, String> {
    'assigned: loop {
        let all = merges(&host.assignment(), volume);
        for merge in all.clone() {
            let Some(is_done) = has_merged(host, volume, &merge, wholly).await? else { return Ok(false) };
            if !is_done {
                host.runtime().images().ensure(&merge.sent.upload).await.map_err(|error| chain(&error))?;
                if !merge_here(host, volume, merge, &all).await? {
                    continue 'assigned;
                }
            }
        }
        return Ok(true);
    }
}

/// Fails if a merge that is due in the volume would. It changes nothing.
pub(crate) async fn check(host: &Host, volume: &str) -> Result<(), String> {
    for merge in merges(&host.assignment(), volume) {
        if has_merged(host, volume, &merge, false).await? == Some(false)
            && let Some(trial) = try_merge(host, volume, merge).await?.filter(|it| it.may_fail)
        {
            trial.conflicts.check().map_err(|why| format!("the files cannot arrive in volume {volume}: {why}"))?;
        }
    }
    Ok(())
}

/// `None` if this host has no such volume yet.
pub(crate) async fn try_merge(host: &Host, volume: &str, merge: Merge) -> Result<Option<Trial>, String> {
    let Some(is_done) = has_merged(host, volume, &merge, true).await? else { return Ok(None) };
    let mut from = None;
    if !is_done {
        host.runtime().images().ensure(&merge.sent.upload).await.map_err(|error| chain(&error))?;
        from = Some(files_of(host, &merge.sent.upload)?.1);
    }
    host.runtime().try_merge(volume, merge, from).await.map(Some).map_err(|error| chain(&error))
}

/// `None` if this host has no such volume yet.
async fn has_merged(host: &Host, volume: &str, merge: &Merge, wholly: bool) -> Result<Option<bool>, String> {
    match host.runtime().has_merged(volume, merge.clone(), wholly).await {
        Err(Error::NoSuchVolume(_)) => Ok(None),
        found => found.map(Some).map_err(|error| chain(&error)),
    }
}

/// Merges an upload that this host has. Returns false if the assignment no longer wants `all` by the time that it could.
async fn merge_here(host: &Host, volume: &str, merge: Merge, all: &[Merge]) -> Result<bool, String> {
    let upload = merge.sent.upload.clone();
    let (_, from) = files_of(host, &upload)?;
    let (own, name, all) = (host.clone(), volume.to_owned(), all.to_vec());
    // An upload that a prune has deleted while it was listed would seem to lack files.
    let is_current = move || merges(&own.assignment(), &name) == all && files_of(&own, &upload).is_ok();
    host.runtime().merge_files(volume, merge, from, is_current).await.map_err(|error| chain(&error))
}

/// The image of an upload that this host has, and its file or directory.
pub(crate) fn files_of(host: &Host, upload: &str) -> Result<(Image, PathBuf), String> {
    let images = host.runtime().images();
    let image = images.inspect(upload).map_err(|e| chain(&e))?;
    let path = image.layers.first().map(|layer| images.layers_dir().join(layer).join(SENT_ENTRY));
    // The kernel would follow a symbolic link to any path of this host.
    let path = path.filter(|path| fs::symlink_metadata(path).is_ok_and(|it| it.is_dir() || it.is_file()));
    Ok((image, path.ok_or_else(|| format!("{upload} has no file or directory"))?))
}

/// Names the volume with the most versions that were set aside, if these fill the disk.
pub(crate) async fn fill_disk(host: &Host) -> Option<Condition> {
    let space = host.runtime().space_of_volumes().ok().filter(|it| it.free_bytes < it.total_bytes / FREE_PART)?;
    let (known, mut sizes) = (host.runtime().known_volumes().borrow().clone(), Vec::new());
    for volume in known.keys().filter(|name| path_volume::is_copy(name)) {
        let versions = host.runtime().file_versions(volume, PathBuf::new(), None, VersionsAction::List).await;
        sizes.push((versions.iter().flatten().map(|it| it.bytes).sum::<u64>(), volume));
    }
    let (all, (most, volume)) = (sizes.iter().map(|it| it.0).sum::<u64>(), sizes.iter().max()?);
    let message =
        format!("versions that were set aside take {} MiB, {} of them in volume {volume}", all >> 20, most >> 20);
    (all > space.spare_bytes()).then(|| Condition::warning(Code::VersionsFillDisk, &message))
}
