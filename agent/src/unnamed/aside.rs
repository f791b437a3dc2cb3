//! Removes a container without deleting what it has written to volumes that it alone has.
//!
//! Each such volume becomes an anonymous one, which a prune finds. A slot gets a new one with each task, so only its newest stays.
//! A volume that a user mounts by its name becomes a named one, and stays.

use shoal_common::{
    WorkloadId,
    container::RunSpec,
    data::SlotName,
    label::{self, ALL_PATHS, ANONYMOUS},
    name::Labels,
    setting::ONE_OFF,
    unnamed::{TaskPath, split_set_aside},
};
use shoal_runtime::{ContainerConfig, Error, Keep, MountSource, Runtime, Volumes};

/// Whether the user has asked to remove the volumes of a standalone container with it.
pub(crate) fn is_disposable(spec: &RunSpec) -> bool {
    spec.auto_remove || spec.container.labels.get(label::DISPOSABLE).is_some_and(|it| it == ALL_PATHS)
}

pub(crate) async fn remove_container(runtime: &Runtime, container: &str) -> Result<(), Error> {
    let labels = runtime.labels(container, Labels::clone).unwrap_or_default();
    let (slot, mut prefixes) = (slot_of(&labels), Vec::new());
    let sidecar = labels.get(label::CONTAINER_NAME).filter(|_| slot.is_some()).and_then(|name| name.parse().ok());
    for (path, _) in runtime.writable_mounts(container).unnamed.into_iter().filter(|(_, volume)| volume.is_none()) {
        let at = TaskPath::new(sidecar.clone(), &path.to_string_lossy());
        if slot.is_some() && ends_with_task(&labels, &at) {
            continue;
        }
        let prefix = slot.as_ref().map(|slot| format!("{}.", at.volume(slot)));
        let random = || format!("{:020x}", rand::random::<u64>());
        let names = [prefix.as_ref().map_or_else(random, |prefix| format!("{prefix}{container}")), random()];
        let mut of_volume = at.labels(&labels);
        of_volume.insert(ANONYMOUS.to_owned(), String::new());
        runtime.keep_own_volume(container, &path, Keep::IfWritten, names, of_volume).await?;
        prefixes.extend(prefix);
    }
    runtime.remove(container).await?;
    let known = runtime.known_volumes().borrow().clone();
    for volume in prefixes.iter().flat_map(|prefix| superseded(&known, prefix)) {
        // Its container may be in the middle of its removal too.
        if let Err(error) = runtime.remove_volume(volume).await {
            tracing::debug!(volume, %error, "cannot remove an earlier volume of a slot");
        }
    }
    Ok(())
}

/// Turns each set-aside volume that this container mounts into a named one, so that no later task of its slot supersedes it.
pub(crate) async fn keep_mounted(runtime: &Runtime, config: &ContainerConfig) -> Result<(), Error> {
    for mount in &config.options.mounts {
        let MountSource::Volume(name) = &mount.source else { continue };
        let is_anonymous =
            runtime.known_volumes().borrow().get(name).is_some_and(|about| about.labels.contains_key(ANONYMOUS));
        if is_anonymous && split_set_aside(name).is_some() {
            runtime.remove_volume_label(name, ANONYMOUS).await?;
        }
    }
    Ok(())
}

/// The container of a task whose removal may set a volume of this name aside.
pub(crate) fn container_with<'v>(runtime: &Runtime, volume: &'v str) -> Option<&'v str> {
    let (of_slot, container) = split_set_aside(volume)?;
    let slot = slot_of(&runtime.labels(container, Labels::clone)?)?;
    let mut own = runtime.writable_mounts(container).unnamed.into_iter().filter(|(_, kept)| kept.is_none());
    own.any(|(path, _)| TaskPath::new(None, &path.to_string_lossy()).volume(&slot).as_str() == of_slot)
        .then_some(container)
}

/// The slot of a task or of its sidecar. A user may give a standalone container the label of a sidecar, but not that of a service.
fn slot_of(labels: &Labels) -> Option<SlotName> {
    labels.get(label::SERVICE)?;
    labels.get(label::TASK_NAME).or(labels.get(label::SIDECAR_OF))?.parse().ok()
}

fn ends_with_task(labels: &Labels, at: &TaskPath) -> bool {
    let mut disposable = labels.get(label::DISPOSABLE).into_iter().flat_map(|paths| paths.lines());
    at.is_scratch() || ONE_OFF.is_set(labels) || disposable.any(|path| path == at.path())
}

/// The volumes that were set aside under this prefix, without that of the newest task.
fn superseded<'v>(known: &'v Volumes, prefix: &str) -> Vec<&'v str> {
    let anonymous = known.iter().filter(|(_, about)| about.labels.contains_key(ANONYMOUS));
    let of_task = |name: &'v str| Some((name.strip_prefix(prefix)?.parse::<WorkloadId>().ok()?, name));
    let mut found = Vec::from_iter(anonymous.filter_map(|(name, _)| of_task(name)));
    found.sort_unstable();
    found.pop();
    found.into_iter().map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_runtime::AboutVolume;

    #[test]
    fn only_what_earlier_tasks_of_the_slot_have_set_aside_is_superseded() {
        let name = |prefix: &str, task| format!("{prefix}{}", WorkloadId(task));
        let aside = AboutVolume { labels: [(ANONYMOUS.to_owned(), String::new())].into(), ..AboutVolume::default() };
        let mut known =
            Volumes::from_iter([name("a.", 9), name("a.", 100), name("b.", 1)].map(|it| (it, aside.clone())));
        known.insert(name("a.", 2), AboutVolume::default());
        assert_eq!(superseded(&known, "a."), [name("a.", 9)]);
    }
}
