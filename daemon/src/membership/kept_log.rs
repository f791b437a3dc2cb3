//! Keeps the log of a manager that leaves while no other is known to have the state. The files are moved as they are, so a locked
//! log stays locked.

use anyhow::{Context as _, ensure};
use shoal_agent::Host;
use shoal_common::data::VolumeInstanceId;
use shoal_rt::{clock, durable};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use crate::config::Config;

/// The file that has the present id of each volume, and the id by which the log knows it.
const VOLUME_IDS: &str = "volume-ids";

fn dir(config: &Config) -> PathBuf {
    config.data_dir.join("left")
}

/// The place in `dir` for a file or a directory of the data directory.
fn inside(dir: &Path, path: &Path) -> PathBuf {
    dir.join(path.file_name().unwrap_or_default())
}

fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    let sync = |path: &Path| path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all());
    let moved = fs::rename(from, to).and_then(|()| sync(to)).and_then(|()| sync(from));
    moved.with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

/// Returns where the log is now, or `None` if this host has none. A log that was set aside earlier gets another name.
pub(super) fn set_aside(config: &Config) -> anyhow::Result<Option<PathBuf>> {
    let dir = dir(config);
    if !config.raft_dir().exists() {
        return Ok(None);
    }
    if dir.exists() {
        rename(&dir, &dir.with_extension(clock::now().0.to_string()))?;
    }
    durable::create_dir(&dir)?;
    // These are copied, so that a crash leaves a member, and not a host that has lost its identity.
    for file in [config.identity(), config.joined()] {
        if let Some(bytes) = durable::read(&file)? {
            durable::replace(&inside(&dir, &file), &bytes)?;
        }
    }
    for moved in [config.raft_dir(), config.uploads_dir()].iter().filter(|it| it.exists()) {
        rename(moved, &inside(&dir, moved))?;
    }
    Ok(Some(dir))
}

/// Makes each volume another instance. On a copy of a disk, they would otherwise count as the data of the original. `kept` is the
/// result of [`set_aside`].
pub(super) fn renew_volume_ids(host: &Host, kept: Option<&Path>) -> anyhow::Result<()> {
    let volumes = host.runtime().known_volumes().borrow().clone();
    let ids = Vec::from_iter(volumes.values().filter_map(|it| Some([it.copy?, VolumeInstanceId(rand::random())])));
    if let Some(dir) = kept {
        let back = Vec::from_iter(ids.iter().map(|[old, new]| [new, old]));
        durable::replace(&dir.join(VOLUME_IDS), &serde_json::to_vec(&back)?)?;
    }
    Ok(host.runtime().replace_volume_ids(&ids)?)
}

pub(super) fn warning(dir: &Path) -> String {
    format!(
        "no other manager is known to have the cluster's state, so it is kept in {}, with its secrets and the key of its CA. \
         'shoal leave --undo' brings it back; delete that directory when you no longer need it{}",
        dir.display(),
        earlier(dir).map_or_else(String::new, |it| format!(
            ". The state that an earlier leave has kept is now in {}: to bring that back instead, give it the other's name",
            it.display()
        ))
    )
}

/// The directory that had this name last.
fn earlier(dir: &Path) -> Option<PathBuf> {
    let beside = fs::read_dir(dir.parent()?).ok()?.filter_map(|entry| Some(entry.ok()?.path()));
    beside.filter(|path| path != dir && path.with_extension("") == dir).max()
}

/// Moves the files back. The identity comes last, because it makes the host a member.
pub(super) fn bring_back(config: &Config, host: &Host) -> anyhow::Result<()> {
    let dir = dir(config);
    ensure!(
        inside(&dir, &config.identity()).exists(),
        "this host has no log that a leave has set aside in {}",
        dir.display()
    );
    if let Some(bytes) = durable::read(&dir.join(VOLUME_IDS))? {
        host.runtime().replace_volume_ids(&serde_json::from_slice::<Vec<_>>(&bytes)?)?;
    }
    for place in [config.raft_dir(), config.uploads_dir(), config.joined(), config.identity()] {
        if inside(&dir, &place).exists() {
            rename(&inside(&dir, &place), &place)?;
        }
    }
    fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))
}

/// Removes the logs that were moved aside because they could not be opened. They have the secrets of a cluster that lives on.
pub(super) fn remove_unusable(config: &Config) -> anyhow::Result<()> {
    for entry in fs::read_dir(&config.data_dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("raft.unreadable-") {
            fs::remove_dir_all(entry.path()).with_context(|| format!("cannot remove {}", entry.path().display()))?;
        }
    }
    Ok(())
}
