//! Checks the volumes of a task before it starts.
//!
//! A new task waits until the task that it replaces has released their volume. A host that was cut off learns of both changes at
//! once, and two databases on the same files would corrupt them.

use shoal_common::{assignment::Assignment, chain, data::VolumeInstances};
use shoal_runtime::{ContainerConfig, MountSource, Runtime};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::timeout};

use super::{activity::Activity, assigned::Assigned};

/// How often to check again if the runtime reports no change.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

/// Fails if a volume is missing, or is not the instance that the slot used before. The managers may not know of the loss yet.
pub(super) async fn check_instances(runtime: &Runtime, copies: &VolumeInstances) -> Result<(), String> {
    for (volume, copy) in copies {
        let found = runtime.instance_of(volume.as_str()).await.map_err(|e| chain(&e))?;
        if found != Some(*copy) && !runtime.removed_instances().borrow().contains(copy) {
            let has = if found.is_some() { "has another volume of this name" } else { "no longer has it" };
            return Err(format!("its data was in volume {volume}, and this host {has}; see 'shoal volume abandon'"));
        }
    }
    Ok(())
}

/// Waits until no ending container uses any of this container's volumes. Returns early if it is no longer `wanted`.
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
        let Some((volume, user)) = first_in_use(runtime, config, &present).filter(|_| wanted()) else { return };
        activity.set(format!("waiting for {user} to end, which uses volume {volume}"));
        let _ = timeout(RECHECK_EVERY, changes.changed()).await;
    }
}

/// The first of the container's volumes that an ending container still uses, and that container.
fn first_in_use(runtime: &Runtime, config: &ContainerConfig, assignment: &Assignment) -> Option<(String, String)> {
    let has_to_end = |id: &String| {
        let assigned = id.parse().ok().and_then(|id| Assigned::find(assignment, id));
        *id != config.id && !assigned.is_some_and(Assigned::shall_run)
    };
    config.options.mounts.iter().find_map(|mount| match &mount.source {
        MountSource::Volume(name) => Some((name.clone(), runtime.running_with(name).into_iter().find(has_to_end)?)),
        MountSource::Bind(_) | MountSource::Tmpfs {} | MountSource::Socket(_) => None,
    })
}
