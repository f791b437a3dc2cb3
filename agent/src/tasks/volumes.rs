//! Checks the volumes and the directories of a task before it starts.
//!
//! A new task waits until the task that it replaces has released their data. A host that was cut off learns of both changes at
//! once, and two databases on the same files would corrupt them.

use shoal_common::{
    WorkloadId,
    assignment::{Assignment, TaskAssignment},
    chain,
    data::VolumeInstances,
    service::{ContainerSpec, Mount, VolumeName},
    setting::{DISPOSABLE, KEEP},
    unnamed::Holds,
};
use shoal_runtime::{ContainerConfig, MountSource, Runtime};
use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};
use tokio::{fs, sync::watch, time::timeout};

use super::{activity::Activity, assigned::Assigned};
use crate::containers::task_of;

/// How often to check again if the runtime reports no change.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

/// Fails if data of the slot is missing. The managers may not know of the loss yet.
pub(super) async fn check_data(
    runtime: &Runtime,
    id: WorkloadId,
    config: &mut ContainerConfig,
    assignment: &Assignment,
) -> Result<(), String> {
    if let Some(task) = assignment.tasks.get(&id) {
        check_instances(runtime, &task.instances).await?;
        check_new_image(runtime, task).await?;
    }
    match Assigned::find(assignment, id).zip(assignment.tasks.get(&task_of(assignment, id))) {
        Some((assigned, task)) => check_directories(config, assigned.spec(), &task.directories).await,
        None => Ok(()),
    }
}

/// Fails if a volume without a name would keep the task on the files of an earlier image.
pub(super) async fn check_new_image(runtime: &Runtime, task: &TaskAssignment) -> Result<(), String> {
    for (at, old) in &task.data.earlier_images {
        let Some(volume) = task.data.unnamed.get(at).map(VolumeName::as_str) else { continue };
        let hidden = match runtime.search_volume(volume).await.map_err(|error| chain(&error))? {
            Holds::Database | Holds::Sqlite | Holds::Dump => continue,
            // The managers refuse this, unless the release has come before their host's first report.
            Holds::Files if task.data.swarm.is_some() => "may have the code of the old image".to_owned(),
            Holds::Files | Holds::Unknown => {
                let found = runtime.hidden_by(volume, Path::new(at.path()), [old, &task.container.image]).await;
                let Some(path) = found.map_err(|error| chain(&error))? else { continue };
                format!("hides {}, which the new image has changed", path.display())
            }
        };
        let (keep, disposable) = (KEEP.key(), DISPOSABLE.key());
        return Err(format!(
            "its volume at {at} {hidden}; '{disposable}: [{at}]' gives it the new image's \
             files, and '{keep}: [{at}]' keeps the volume's"
        ));
    }
    Ok(())
}

/// Fails if a volume is missing, or is not the instance that the slot used before.
async fn check_instances(runtime: &Runtime, copies: &VolumeInstances) -> Result<(), String> {
    for (volume, copy) in copies {
        let found = runtime.instance_of(volume.as_str()).await.map_err(|e| chain(&e))?;
        if found != Some(*copy) && !runtime.removed_instances().borrow().contains(copy) {
            let has = if found.is_some() { "has another volume of this name" } else { "no longer has it" };
            return Err(format!(
                "its data was in volume {volume}, and this host {has}; see 'shoal snapshot restore' and 'shoal volume abandon'"
            ));
        }
    }
    Ok(())
}

/// Fails if one of the `directories` is missing, and keeps the start from creating them. They are sources of `spec`,
/// whose templates are filled in only in `config`.
pub(super) async fn check_directories(
    config: &mut ContainerConfig,
    spec: &ContainerSpec,
    directories: &BTreeSet<String>,
) -> Result<(), String> {
    for (mount, filled) in spec.mounts.iter().zip(&config.spec.mounts) {
        let Some(path) = filled.host_source().filter(|_| is_among(mount, directories)) else { continue };
        if fs::try_exists(path).await.is_ok_and(|exists| !exists) {
            return Err(format!("its data was in {path}, and this host no longer has it; see 'shoal volume abandon'"));
        }
        for mount in config.options.mounts.iter_mut().filter(|mount| mount.source == MountSource::Bind(path.into())) {
            mount.bind.create_source = false;
        }
    }
    Ok(())
}

fn is_among(mount: &Mount, directories: &BTreeSet<String>) -> bool {
    mount.host_source().is_some_and(|source| directories.contains(source))
}

/// Waits until no ending container uses one of this container's volumes, or writes to one of its directories. Returns early if
/// it is no longer `wanted`.
pub(super) async fn wait_until_free(
    runtime: &Runtime,
    config: &ContainerConfig,
    assignment: &watch::Receiver<Arc<Assignment>>,
    wanted: impl Fn() -> bool,
    activity: &Activity,
) {
    let mut changes = runtime.changes();
    loop {
        let present = assignment.borrow().clone();
        let why = match first_in_use(runtime, config, &present).await {
            Some((user, how)) => Some(format!("waiting for {user} to end, which {how}")),
            None => {
                replaced(runtime, config, &present).map(|name| format!("waiting for a restore to rename volume {name}"))
            }
        };
        let Some(why) = why.filter(|_| wanted()) else { return };
        activity.set(why);
        let _ = timeout(RECHECK_EVERY, changes.changed()).await;
    }
}

/// A volume of the container that is about to get another name, because a restore has replaced it.
fn replaced<'c>(runtime: &Runtime, config: &'c ContainerConfig, assignment: &Assignment) -> Option<&'c String> {
    let (names, known) = (&assignment.node.as_ref()?.snapshots.names, runtime.known_volumes().borrow().clone());
    config.options.mounts.iter().find_map(|mount| {
        let MountSource::Volume(name) = &mount.source else { return None };
        (names.get(&known.get(name)?.copy?)?.as_str() != name).then_some(name)
    })
}

/// The first ending container that still has data of this container, and what it does with it.
async fn first_in_use(
    runtime: &Runtime,
    config: &ContainerConfig,
    assignment: &Assignment,
) -> Option<(String, String)> {
    let shall_run = |id| Assigned::find(assignment, id).is_some_and(Assigned::shall_run);
    let has_to_end = |id: &String| {
        *id != config.id && !id.parse().is_ok_and(|id| shall_run(id) && shall_run(task_of(assignment, id)))
    };
    for mount in &config.options.mounts {
        if let MountSource::Volume(name) = &mount.source
            && let Some(user) = runtime.running_with(name).into_iter().find(has_to_end)
        {
            return Some((user, format!("uses volume {name}")));
        }
    }
    for path in config.spec.mounts.iter().filter_map(Mount::directory) {
        if let Some(user) = runtime.writing_to(Path::new(path)).into_iter().find(has_to_end)
            && fs::metadata(path).await.is_ok_and(|found| found.is_dir())
        {
            return Some((user, format!("writes to {path}")));
        }
    }
    None
}
