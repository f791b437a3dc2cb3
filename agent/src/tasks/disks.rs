//! What a task's container gets of its slot's data before it starts: the volumes without a name, and the disks.

use shoal_common::{WorkloadId, assignment::Assignment, chain, label, service::VolumeName, writable::Disk};
use shoal_runtime::{ContainerConfig, ContainerState, Runtime};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

use super::{activity::Activity, assigned::Assigned, mounts::slot_volumes};
use crate::{
    bind_sources::Mounts,
    containers::{self, task_of},
};

/// How often to check again if the runtime reports no change.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

/// Waits for the slot's disks and for its earlier tasks, and then gives the container the slot's volumes without a name.
/// Returns early if the container is no longer `wanted`.
pub(super) async fn wait_for_data(
    runtime: &Runtime,
    id: WorkloadId,
    config: &mut ContainerConfig,
    assignment: &watch::Receiver<Arc<Assignment>>,
    wanted: impl Fn() -> bool,
    activity: &Activity,
) -> Result<(), String> {
    let mut changes = runtime.changes();
    while wanted() {
        let present = assignment.borrow().clone();
        let why = match missing_disk(runtime, id, config, &present).await? {
            Some(why) => Some(why),
            None => give_unnamed(runtime, id, config, &present).await?,
        };
        let Some(why) = why else { break };
        activity.set(why);
        let _ = timeout(RECHECK_EVERY, changes.changed()).await;
    }
    Ok(())
}

async fn missing_disk(
    runtime: &Runtime,
    id: WorkloadId,
    config: &ContainerConfig,
    assignment: &Assignment,
) -> Result<Option<String>, String> {
    let Some((assigned, task)) = Assigned::find(assignment, id).zip(assignment.tasks.get(&task_of(assignment, id)))
    else {
        return Ok(None);
    };
    for volume in task.instances.keys() {
        if runtime.lacks_disk(volume.as_str()).await.map_err(|error| chain(&error))? {
            return Ok(Some(format!("waiting for the disk of volume {volume}, which is not mounted")));
        }
    }
    // The sources of the spec may be templates, which are filled in only in `config`.
    let needed = assigned.spec().mounts.iter().zip(&config.spec.mounts).filter_map(|(mount, filled)| {
        let disk = task.data.disks.get(mount.claimed_source().or(mount.host_source())?)?;
        Some((filled.host_source().map(PathBuf::from), disk.clone()))
    });
    let (needed, slot) = (Vec::from_iter(needed), task.name.clone());
    if needed.is_empty() {
        return Ok(None);
    }
    Mounts::with(move |table| {
        needed.into_iter().find_map(|(path, disk)| match (disk, path) {
            (Disk::MountedAt(point), _) if !table.has_point(point.as_ref()) => Some(format!(
                "waiting for the disk with its data, which is not mounted at {point}; 'shoal volume abandon {slot}' \
                 starts it without that"
            )),
            (Disk::Network, Some(path)) if !table.is_on_network(&path) => Some(format!(
                "waiting for the network file system of {}, which is not mounted (the mount option bind-data=local \
                 accepts that)",
                path.display()
            )),
            (Disk::MountedAt(_) | Disk::Network, _) => None,
        })
    })
    .await
}

/// Returns what the container has to wait for, if it cannot have its volumes yet.
async fn give_unnamed(
    runtime: &Runtime,
    id: WorkloadId,
    config: &mut ContainerConfig,
    assignment: &Assignment,
) -> Result<Option<String>, String> {
    let Some((of_slot, task)) =
        slot_volumes(runtime, assignment, id).zip(assignment.tasks.get(&task_of(assignment, id)))
    else {
        return Ok(None);
    };
    // The slot keeps its data also if neither the new image nor the spec declares the path. A read-only mount has no
    // mount point for it.
    for at in task.data.unnamed.keys() {
        let (path, options) = (PathBuf::from(at.path()), &config.options);
        let is_mounted = options.mounts.iter().map(|it| &it.target).chain(&options.own_volumes).any(|it| *it == path);
        if !is_mounted
            && of_slot.volume_at(&path).is_some_and(|(own, _)| own == *at)
            && !options.mounts.iter().any(|it| it.read_only && path.starts_with(&it.target))
        {
            config.options.own_volumes.push(path);
        }
    }
    let paths = runtime.unnamed_paths(config).map_err(|error| chain(&error))?;
    let paths = Vec::from_iter(paths.into_iter().filter_map(|path| Some((of_slot.volume_at(&path)?, path))));
    if paths.is_empty() {
        return Ok(None);
    }
    // What an earlier task of the slot writes until its end is this one's data. The newest has the first choice of a name.
    let shall_run = |id| Assigned::find(assignment, id).is_some_and(Assigned::shall_run);
    let mut earlier = runtime.pick(|other, state, labels| {
        let other =
            other.parse().ok().filter(|other| *other < id && labels.get(label::TASK_NAME) == Some(&task.name))?;
        Some((other, matches!(state, ContainerState::Exited(_))))
    });
    earlier.sort_unstable();
    for (other, has_ended) in earlier.into_iter().rev() {
        match slot_volumes(runtime, assignment, other) {
            Some(of_slot) if has_ended => drop(of_slot.keep_written(runtime, other).await?),
            Some(_) if !shall_run(other) => {
                return Ok(Some(format!("waiting for {other} to end, which has its volumes")));
            }
            Some(_) | None => {}
        }
    }
    let known = runtime.known_volumes().borrow().clone();
    let is_of_others = |volume: &VolumeName| {
        let slots = assignment.node.as_ref().and_then(|node| node.claimed.get(volume));
        slots.is_some_and(|slots| !slots.contains(of_slot.slot()))
    };
    for ((at, usual), path) in paths {
        let claimed = task.data.unnamed.get(&at);
        let volume = claimed.or(Some(&usual).filter(|it| known.contains_key(it.as_str()) && !is_of_others(it)));
        let Some(volume) = volume else { continue };
        let instance = known.get(volume.as_str()).and_then(|about| about.copy).filter(|_| claimed.is_none());
        if instance.is_some_and(|it| assignment.node.iter().any(|node| node.snapshots.names.contains_key(&it))) {
            return Ok(Some(format!("waiting for volume {volume} to be renamed, because it is renewed")));
        }
        match runtime.running_with(volume.as_str()).into_iter().find(|user| *user != containers::id(id)) {
            None => drop(config.options.kept_volumes.insert(path, volume.to_string())),
            // The managers did not know of the volume, and keep its task until this one serves.
            Some(user) if claimed.is_none() && user.parse().is_ok_and(shall_run) => {}
            Some(user) => return Ok(Some(format!("waiting for {user} to end, which uses volume {volume}"))),
        }
    }
    Ok(None)
}
