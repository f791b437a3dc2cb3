//! Examines the writable mounts of a task's containers: it keeps volumes without a name that have been written to, and
//! describes all mounts for the managers.
//!
//! This happens after a container has started, now and then while the fate of such a volume is open, and after
//! its end. The end of a task is reported only afterwards, so the managers know its data before they place the next one.

use shoal_common::{
    Name, Timestamp, WorkloadId,
    assignment::{Assignment, TaskAssignment},
    chain,
    container::Kind,
    directory::is_of_system,
    service::{Backing, VolumeName},
    unnamed::{Holds, TaskPath},
    writable::{MountKind, WritableMount},
};
use shoal_rt::clock;
use shoal_runtime::{ContainerState, Error, MountSource, Runtime, Volumes, WritableMounts};
use std::{path::Path, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

use super::assigned::Assigned;
use crate::{
    bind_sources::Mounts,
    containers::{self, task_of},
    unnamed::SlotVolumes,
};

/// The first and the longest pause between two examinations of an unchanged volume. What a program first writes within
/// the pause before its host is lost for good is unknown to the managers.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));
/// A pause is at least this many times as long as the examination, which reads the times of all files.
const PAUSE_FACTOR: u32 = 200;

/// A search on a hung disk or share never returns. Any other has given up by then.
const HUNG_AFTER: Duration = Duration::from_secs(6);
/// Most programs create their database within this time after their start.
const CREATES_DATABASE_WITHIN: Duration = Duration::from_secs(600);
/// The pause between two later searches for one. Redis may write its first dump after an hour.
const LATE_PAUSE: Duration = Duration::from_secs(300);

/// An examination is valid as long as this stays the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stage {
    /// When the container has started, or ended.
    since_ms: u64,
    has_ended: bool,
    /// Whether its task keeps volumes without a name. `None` if the task is no longer assigned.
    keeps: Option<bool>,
    /// How many of these volumes a restore waits for.
    to_restore: usize,
}

impl Stage {
    /// `None` if there is nothing to examine yet.
    pub(super) fn of(container: Option<&ContainerState>, task: Option<&TaskAssignment>) -> Option<Self> {
        let (since_ms, has_ended) = match container? {
            ContainerState::Created => return None,
            ContainerState::Running { started_at_ms, .. } => (*started_at_ms, false),
            ContainerState::Exited(exit) => (exit.finished_at_ms, true),
        };
        let to_restore = task.map_or(0, |task| task.data.to_restore.len());
        Some(Self { since_ms, has_ended, keeps: task.map(keeps_unnamed), to_restore })
    }

    /// For mounts in which the program may still create a database: how long their examination counts as having taken.
    pub(super) fn awaits_database(self, mounts: &[WritableMount], took: Duration) -> Option<Duration> {
        let is_young = clock::now().since(Timestamp(self.since_ms)) < CREATES_DATABASE_WITHIN;
        let took = if is_young { took } else { took.max(LATE_PAUSE / PAUSE_FACTOR) };
        mounts.iter().any(|mount| mount.holds == Some(Holds::Files)).then_some(took)
    }
}

/// The last examination of a container.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Examined {
    stage: Option<Stage>,
    has_failed: bool,
    pause: Duration,
    pub(super) again_at: Option<Instant>,
}

impl Examined {
    pub(super) fn is_due(&self, stage: Stage, now: Instant) -> bool {
        let is_same = |last: Stage| last == Stage { keeps: stage.keeps.or(last.keeps), ..stage };
        !self.stage.is_some_and(is_same) || self.again_at.is_some_and(|at| at <= now)
    }

    /// Whether the container has ended, and its report or its removal could give data up.
    pub(super) fn holds_back(&self) -> bool {
        self.has_failed && self.stage.is_some_and(|stage| stage.has_ended)
    }

    /// `Ok` has the duration of an examination that has to be repeated.
    pub(super) fn note(&mut self, stage: Stage, outcome: Result<Option<Duration>, ()>) {
        (self.stage, self.has_failed) = (Some(stage), outcome.is_err());
        self.pause = (self.pause * 2).clamp(PAUSE.0, PAUSE.1);
        let took = outcome.map_or(Some(Duration::ZERO), |took| took.filter(|_| !stage.has_ended));
        self.again_at = took.map(|took| Instant::now() + self.pause.max(took * PAUSE_FACTOR));
    }
}

/// `None` if the container's volumes without a name end with it.
pub(crate) fn slot_volumes(runtime: &Runtime, assignment: &Assignment, id: WorkloadId) -> Option<SlotVolumes> {
    let Some(assigned) = Assigned::find(assignment, id) else { return SlotVolumes::by_labels(runtime, id) };
    let task = assignment.tasks.get(&task_of(assignment, id)).filter(|task| keeps_unnamed(task))?;
    Some(SlotVolumes::of(task, sidecar_name(assignment, id), assigned.spec()))
}

fn keeps_unnamed(task: &TaskAssignment) -> bool {
    task.data.keeps_unnamed(&task.container)
}

fn sidecar_name(assignment: &Assignment, id: WorkloadId) -> Option<Name> {
    assignment.containers.get(&id).filter(|it| it.spec.kind == Kind::Sidecar).map(|it| it.spec.name.clone())
}

/// Says what is behind each writable mount of the container.
pub(super) async fn describe(
    runtime: &Runtime,
    assignment: &Assignment,
    id: WorkloadId,
) -> Result<Vec<WritableMount>, String> {
    let (made, known) = (runtime.writable_mounts(&containers::id(id)), runtime.known_volumes().borrow().clone());
    let sidecar = sidecar_name(assignment, id);
    let volumes = Arc::clone(&known);
    let mut mounts = Mounts::with(move |table| described(&made, sidecar, &volumes, table)).await?;
    for mount in &mut mounts {
        mount.holds = search(runtime, &containers::id(id), mount, &known).await.map_err(|error| chain(&error))?;
    }
    Ok(mounts)
}

/// Only a volume without a name is searched whole, because only its fate depends on what it holds.
async fn search(runtime: &Runtime, id: &str, mount: &WritableMount, known: &Volumes) -> Result<Option<Holds>, Error> {
    let volume = mount.volume.as_ref().map(VolumeName::as_str);
    let backing = volume.and_then(|name| known.get(name)?.backing.as_ref());
    let top = async {
        match mount.source.as_deref().or(volume) {
            Some(place) if backing.is_none_or(Backing::is_path) => runtime.search_top(place).await.map(Some),
            Some(_) | None => runtime.search_top_inside(id, Path::new(mount.at.path())).await,
        }
    };
    match (mount.behind, volume) {
        (MountKind::Unnamed, Some(volume)) => runtime.search_volume(volume).await.map(Some),
        (MountKind::Volume | MountKind::Device | MountKind::Directory | MountKind::Network, _) => {
            timeout(HUNG_AFTER, top).await.unwrap_or(Ok(Some(Holds::Unknown)))
        }
        (MountKind::Unnamed | MountKind::System | MountKind::Memory, _) => Ok(None),
    }
}

fn described(made: &WritableMounts, sidecar: Option<Name>, known: &Volumes, table: &Mounts) -> Vec<WritableMount> {
    let mount = |target: &Path, behind, volume: Option<&String>| WritableMount {
        at: TaskPath::new(sidecar.clone(), &target.to_string_lossy()),
        behind,
        volume: volume.and_then(|name| name.parse().ok()),
        source: None,
        disk: None,
        holds: None,
    };
    let of_path = |target: &Path, path: &Path, volume| {
        let (kind, disk) = table.holder(path)?;
        let source = path.to_string_lossy().into_owned();
        let behind = if is_of_system(&source) { MountKind::System } else { MountKind::of_path(kind) };
        Some(WritableMount { source: Some(source), disk, ..mount(target, behind, volume) })
    };
    let named = made.named.iter().filter_map(|it| match &it.source {
        MountSource::Bind(path) => of_path(&it.target, path, None),
        MountSource::Volume(name) => {
            let backing = known.get(name).and_then(|about| about.backing.as_ref());
            let source = backing.map(|backing| backing.device.clone());
            match MountKind::of_volume(backing) {
                Some(behind) => Some(WritableMount { source, ..mount(&it.target, behind, Some(name)) }),
                None => of_path(&it.target, Path::new(&source?), Some(name)),
            }
        }
        MountSource::Tmpfs {} => Some(mount(&it.target, MountKind::Memory, None)),
        MountSource::Socket(_) => None,
    });
    named
        .chain(made.unnamed.iter().map(|(target, volume)| mount(target, MountKind::Unnamed, volume.as_ref())))
        .collect()
}
