//! The volumes without a name that a slot keeps, for the tasks and for a host that leaves its cluster.

mod aside;

use shoal_common::{
    Name, WorkloadId,
    assignment::TaskAssignment,
    chain,
    data::SlotName,
    label::{self, ALL_PATHS},
    name::Labels,
    service::{ContainerSpec, MountSource, VolumeName},
    unnamed::{Holds, SwarmSlot, TaskPath, is_kept_by_default},
    writable::SlotData,
};
use shoal_runtime::{Keep, Runtime};
use std::path::Path;

use crate::containers;
pub(crate) use aside::{container_with, is_disposable, keep_mounted, remove_container};

/// The volumes without a name of a container, which belong to its slot.
#[derive(Debug, Clone)]
pub(crate) struct SlotVolumes {
    slot: SlotName,
    sidecar: Option<Name>,
    labels: Labels,
    disposable: Vec<TaskPath>,
    data: SlotData,
}

impl SlotVolumes {
    /// `spec` is that of the task's own container, or of this sidecar.
    pub(crate) fn of(task: &TaskAssignment, sidecar: Option<Name>, spec: &ContainerSpec) -> Self {
        Self {
            slot: SlotName { service: task.service_name.clone(), slot: task.slot },
            sidecar,
            labels: task.container.labels.clone(),
            disposable: disposable(spec).collect(),
            data: task.data.clone(),
        }
    }

    /// Judges a container whose task is no longer assigned: the managers may have given it up while its host was cut off.
    /// `None` unless it keeps its volumes as under `up`. Those of others are set aside when it is removed.
    pub(crate) fn by_labels(runtime: &Runtime, id: WorkloadId) -> Option<Self> {
        let labels = runtime.labels(&containers::id(id), Labels::clone)?;
        let disposable = labels.get(label::DISPOSABLE).map_or("", String::as_str);
        let keeps = labels.contains_key(label::STACK) && disposable.lines().all(|line| line != ALL_PATHS);
        let disposable = disposable.lines().flat_map(str::parse).collect();
        let slot = labels.get(label::TASK_NAME).filter(|_| keeps)?.parse().ok()?;
        Some(Self { slot, sidecar: None, labels, disposable, data: SlotData::default() })
    }

    /// The path with the usual name of the slot's volume there, unless the path is disposable.
    pub(crate) fn volume_at(&self, path: &Path) -> Option<(TaskPath, VolumeName)> {
        let at = TaskPath::new(self.sidecar.clone(), path.to_str()?);
        let is_kept = !at.is_scratch() && !self.disposable.iter().any(|it| it.path() == at.path());
        is_kept.then(|| (at.clone(), at.volume(&self.slot)))
    }

    /// Whether what a volume holds decides its fate. A program may create its database long after its first file.
    pub(crate) fn depend_on_content(&self) -> bool {
        self.data.swarm.is_some()
    }

    /// Whether the slot claims this volume once the managers know of it.
    pub(crate) async fn will_claim(&self, runtime: &Runtime, path: &Path, volume: &str) -> bool {
        let Some((at, _)) = self.volume_at(path) else { return false };
        self.data.swarm_at(&at).is_none() || !matches!(runtime.search_volume(volume).await, Ok(Holds::Dump))
    }

    pub(crate) fn slot(&self) -> &SlotName {
        &self.slot
    }

    /// Gives the container's volumes a name if they have been written to, or if a restore waits for them. Returns whether one
    /// is left that may get a name later.
    pub(crate) async fn keep_written(&self, runtime: &Runtime, id: WorkloadId) -> Result<bool, String> {
        let container = containers::id(id);
        for (path, _) in runtime.writable_mounts(&container).unnamed {
            let Some((at, name)) = self.volume_at(&path) else { continue };
            // Another task of the slot may have been first.
            let names = [name.to_string(), format!("{name}.{id}")];
            let when = match self.data.swarm_at(&at) {
                _ if self.data.to_restore.contains(&at) => Keep::Always,
                Some(SwarmSlot::Interchangeable) => Keep::IfDatabase,
                Some(SwarmSlot::Distinct) | None => Keep::IfWritten,
            };
            let kept = runtime.keep_own_volume(&container, &path, when, names, at.labels(&self.labels)).await;
            kept.map_err(|error| format!("cannot keep what it has written to {at}: {}", chain(&error)))?;
        }
        let mut unnamed = runtime.writable_mounts(&container).unnamed.into_iter();
        Ok(unnamed.any(|(path, volume)| volume.is_none() && self.volume_at(&path).is_some()))
    }
}

/// Keeps what an ended container has written to the volumes of its slot, on a host that has no assignment any more.
pub(crate) async fn keep_written(runtime: &Runtime, container: &str) -> Result<(), String> {
    let Ok(id) = container.parse() else { return Ok(()) };
    let Some(volumes) = SlotVolumes::by_labels(runtime, id) else { return Ok(()) };
    volumes.keep_written(runtime, id).await.map(drop)
}

/// The paths at which the spec has a volume without a name that is not kept.
fn disposable(spec: &ContainerSpec) -> impl Iterator<Item = TaskPath> {
    let anonymous = spec.mounts.iter().filter(|it| matches!(it.source, MountSource::Anonymous(_)));
    anonymous.map(|mount| TaskPath::new(None, &mount.target)).filter(|at| !at.is_kept_in(spec))
}

/// The value of [`label::DISPOSABLE`] for a task's container, if it needs one.
pub(crate) fn disposable_label(task: &TaskAssignment) -> Option<String> {
    if task.data.discards_unnamed {
        return Some(ALL_PATHS.to_owned());
    }
    let all = (task.data.swarm.is_some() && is_kept_by_default(&task.container)).then(|| ALL_PATHS.to_owned());
    let value = Vec::from_iter(all.into_iter().chain(disposable(&task.container).map(String::from))).join("\n");
    Some(value).filter(|value| !value.is_empty())
}
