//! The volumes of this host, and who uses them.

use shoal_common::{
    WorkloadId,
    assignment::Assignment,
    container::Wanted,
    data::VolumeInstanceId,
    inventory::Inventory,
    label::{self, ANONYMOUS},
    name::Labels,
    service::{Backing, ContainerSpec, MountSource, VolumeName},
    writable::{HostMounts, WritableMount},
};
use shoal_proto::pb;
use shoal_runtime::{ContainerState, Error, Export, Volume, Volumes};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    io::Write,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{Host, containers::task_of};

/// The writable mounts of each container of a task. Sidecars have entries of their own.
pub(crate) type MadeMounts = BTreeMap<WorkloadId, Vec<WritableMount>>;

/// The named volumes, which the managers must know so that tasks find their data again. If there are too many, those
/// that are in use come first, then the newest.
fn inventory(known: &Volumes, removed: &[VolumeInstanceId], assignment: &Assignment) -> Inventory {
    let mut named: Vec<_> = known.iter().filter(|(_, about)| !about.labels.contains_key(ANONYMOUS)).collect();
    if named.len() > Inventory::VOLUMES_MAX {
        named.sort_by_cached_key(|(name, about)| (assigned(assignment, name).is_empty(), Reverse(about.created_at_ms)));
        named.truncate(Inventory::VOLUMES_MAX);
    }
    let mut inventory = Inventory { removed: removed.iter().copied().collect(), ..Inventory::default() };
    for (name, about) in named.into_iter().filter_map(|(name, about)| Some((name.parse::<VolumeName>().ok()?, about))) {
        inventory.instances.extend(about.copy.map(|copy| (name.clone(), copy)));
        let backing = about.backing.as_ref().map(|backing| Backing { options: String::new(), ..backing.clone() });
        inventory.volumes.insert(name, backing);
    }
    inventory
}

/// The writable mounts of the assigned tasks, with those of their sidecars. If there are too many, those that hold no data
/// are left out first.
fn task_mounts(made: &MadeMounts, assignment: &Assignment) -> HostMounts {
    let mut all = HostMounts::new();
    for (id, mounts) in made {
        let task = task_of(assignment, *id);
        if assignment.tasks.contains_key(&task) && !mounts.is_empty() {
            all.entry(task).or_default().extend(mounts.iter().cloned());
        }
    }
    let mut ranked = Vec::from_iter(all);
    ranked.sort_by_key(|(_, mounts)| mounts.iter().all(|mount| mount.volume.is_none() && mount.disk.is_none()));
    let mut bytes = 0;
    let fits = |(_, mounts): &(_, Vec<WritableMount>)| {
        bytes += mounts.iter().map(WritableMount::bytes).sum::<usize>();
        bytes <= WritableMount::REPORT_MAX_BYTES
    };
    ranked.into_iter().take_while(fits).collect()
}

pub(crate) async fn list(host: &Host) -> Result<Vec<pb::HostVolume>, Error> {
    let assignment = host.assignment();
    let shown = |volume: Volume| {
        let mut users = assigned(&assignment, &volume.name);
        let mut claimed = assignment.node.iter().flat_map(|node| &node.claimed);
        if claimed.any(|(name, slots)| slots.is_empty() && name.as_str() == volume.name) {
            users.extend(["a slot on a host with a copy of it".to_owned()]);
        }
        users.extend(volume.used_by.iter().filter(|id| !is_left_over(host, &assignment, id)).map(|id| name(host, id)));
        let mut labels = volume.about.labels;
        let anonymous = labels.remove(ANONYMOUS).is_some();
        pb::HostVolume {
            name: volume.name,
            path: volume.path.display().to_string(),
            options: volume.about.backing.map(|backing| backing.options()).unwrap_or_default(),
            labels,
            created_ms: volume.about.created_at_ms,
            users: users.into_iter().collect(),
            anonymous,
            copy: volume.about.copy.map(|copy| copy.0),
        }
    };
    Ok(host.runtime().volumes().await?.into_iter().map(shown).collect())
}

impl Host {
    /// Writes the content of a volume as a tar archive.
    pub async fn export_volume(
        &self,
        volume: &str,
        export: Export,
        to: impl Write + Send + 'static,
    ) -> Result<(), Error> {
        self.runtime().export_volume(volume, export, to).await.map_err(|error| match error {
            Error::VolumeWritten { volume, users } => {
                Error::VolumeWritten { volume, users: users.iter().map(|id| name(self, id)).collect() }
            }
            other => other,
        })
    }

    /// Fails if replicas would wait for their data after this host has left.
    pub fn check_unclaimed(&self) -> Result<(), String> {
        let assignment = self.assignment();
        let claimed = assignment.node.iter().flat_map(|node| &node.claimed);
        let slots = claimed.flat_map(|(volume, slots)| slots.iter().map(move |slot| (slot, volume)));
        let held: Vec<String> = slots
            .filter(|(slot, _)| !slot.is_global())
            .map(|(slot, volume)| format!("{slot} in volume {volume}"))
            .collect();
        if held.is_empty() {
            return Ok(());
        }
        Err(format!(
            "this host has the data of {}. Move it first (shoal node update --availability drain --move-data), or leave \
             with --force: the volumes stay, and their tasks wait until this host joins again",
            held.join(", ")
        ))
    }
}

/// Removes a volume, unless a workload uses it or will use it.
pub(crate) async fn remove(host: &Host, volume: &str, is_moved: bool) -> Result<(), Error> {
    let assignment = host.assignment();
    let users = assigned(&assignment, volume);
    if !users.is_empty() {
        return Err(Error::VolumeInUse { volume: volume.to_owned(), users: users.into_iter().collect() });
    }
    // `down -v` asks for such a volume while its container is still being removed.
    if let Some(id) = crate::unnamed::container_with(host.runtime(), volume) {
        return Err(Error::VolumeInUse { volume: volume.to_owned(), users: vec![name(host, id)] });
    }
    let found = host.runtime().volumes().await?.into_iter().find(|found| found.name == volume);
    for id in found.iter().flat_map(|found| &found.used_by).filter(|id| is_left_over(host, &assignment, id)) {
        host.kept_logs().keep(&assignment, id, false).await;
        crate::unnamed::remove_container(host.runtime(), id).await?;
    }
    let removed = match is_moved {
        true => host.runtime().remove_moved_volume(volume).await,
        false => host.runtime().remove_volume(volume).await,
    };
    removed.map_err(|error| match error {
        Error::VolumeInUse { volume, users } => {
            Error::VolumeInUse { volume, users: users.iter().map(|id| name(host, id)).collect() }
        }
        other => other,
    })
}

/// The names of the tasks and containers that mount the volume, even if they never ran, and of the slots that claim it.
fn assigned(assignment: &Assignment, volume: &str) -> BTreeSet<String> {
    let mounts = |spec: &ContainerSpec| {
        spec.mounts.iter().any(|mount| match &mount.source {
            MountSource::Volume(name) | MountSource::Anonymous(name) => name.as_str() == volume,
            // A template's volume name is not known here. The runtime knows it once the task runs.
            MountSource::Template(_) | MountSource::Bind(_) | MountSource::Tmpfs | MountSource::Sent(_) => false,
        })
    };
    let tasks = assignment.tasks.values().filter(|task| mounts(&task.container)).map(|task| task.name.clone());
    // The user learns that a container is gone before it leaves the assignment. While it exists, the runtime names it.
    let containers =
        assignment.containers.values().filter(|c| c.wanted != Wanted::Removed && mounts(&c.spec.container));
    let claimed = assignment
        .node
        .as_ref()
        .zip(volume.parse().ok())
        .and_then(|(node, name)| node.claimed.get::<VolumeName>(&name));
    let slots = claimed.into_iter().flatten().map(ToString::to_string);
    tasks.chain(containers.map(|container| container.spec.name.to_string())).chain(slots).collect()
}

/// Whether this is the container of a task that is over. It is kept only for its log, and is never started again.
fn is_left_over(host: &Host, assignment: &Assignment, id: &str) -> bool {
    let is_assigned =
        id.parse().is_ok_and(|id| assignment.tasks.contains_key(&id) || assignment.containers.contains_key(&id));
    let has_ended =
        || matches!(host.runtime().status(id), Ok(status) if matches!(status.state, ContainerState::Exited(_)));
    assignment.node.is_some() && !is_assigned && has_ended()
}

fn name(host: &Host, id: &str) -> String {
    let named =
        |labels: &Labels| [label::TASK_NAME, label::CONTAINER_NAME].iter().find_map(|key| labels.get(*key).cloned());
    host.runtime().labels(id, named).flatten().unwrap_or_else(|| id.to_owned())
}

/// How often the agent repeats its report although nothing has changed. A slow manager may write an old report
/// after a newer one.
const RESEND_EVERY: Duration = Duration::from_secs(60);

/// Tracks which inventory of volumes the managers have received in this session.
#[derive(Debug)]
pub(crate) struct InventoryReporter {
    known: watch::Receiver<Arc<Volumes>>,
    removed: watch::Receiver<Vec<VolumeInstanceId>>,
    assignment: watch::Receiver<Arc<Assignment>>,
    mounts: watch::Receiver<MadeMounts>,
    sent: Option<Inventory>,
    at: Instant,
}

impl InventoryReporter {
    pub(crate) fn new(
        mut known: watch::Receiver<Arc<Volumes>>,
        removed: watch::Receiver<Vec<VolumeInstanceId>>,
        assignment: watch::Receiver<Arc<Assignment>>,
        mounts: watch::Receiver<MadeMounts>,
    ) -> Self {
        known.mark_changed();
        Self { known, removed, assignment, mounts, sent: None, at: Instant::now() }
    }

    /// Waits until there is an inventory to send. An empty one, which most hosts have, is sent only along with other reports.
    pub(crate) async fn news(&mut self) {
        loop {
            let again = sleep_until(self.at + RESEND_EVERY);
            tokio::select! {
                Ok(()) = self.mounts.changed() => {}
                changed = self.known.changed() => if changed.is_err() { std::future::pending().await },
                () = again => (self.sent, self.at) = (None, Instant::now()),
            }
            if self.unsent().is_some_and(|volumes| volumes != Inventory::default() || self.sent.is_some()) {
                // If sending fails, the next call must return at once.
                self.known.mark_changed();
                return;
            }
        }
    }

    /// The inventory of volumes, unless the managers already have it.
    pub(crate) fn unsent(&self) -> Option<Inventory> {
        // The mounts are read first, so that the volumes include those that they name.
        let assignment = Arc::clone(&self.assignment.borrow());
        let mounts = task_mounts(&self.mounts.borrow(), &assignment);
        let known = Arc::clone(&self.known.borrow());
        let volumes = Inventory { mounts, ..inventory(&known, &self.removed.borrow(), &assignment) };
        (self.sent.as_ref() != Some(&volumes)).then_some(volumes)
    }

    pub(crate) fn acknowledged(&mut self, sent: Option<Inventory>) {
        if let Some(sent) = sent {
            (self.sent, self.at) = (Some(sent), Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_runtime::AboutVolume;

    fn known(names: &[&str]) -> Arc<Volumes> {
        let mut volumes: Volumes = names.iter().map(|name| ((*name).to_owned(), AboutVolume::default())).collect();
        let labels = [(ANONYMOUS.to_owned(), String::new())].into();
        volumes.insert("nameless".to_owned(), AboutVolume { labels, ..AboutVolume::default() });
        Arc::new(volumes)
    }

    #[test]
    fn the_data_of_a_service_is_reported_however_many_volumes_there_are() {
        let others: Vec<String> = (0..Inventory::VOLUMES_MAX).map(|n| format!("ci-{n}")).collect();
        let names: Vec<&str> = others.iter().map(String::as_str).chain(["pgdata"]).collect();
        let (mut assignment, pgdata) = (crate::fixture::assignment(1, &[]), "pgdata".parse::<VolumeName>().unwrap());
        assignment.node.as_mut().unwrap().claimed.insert(pgdata.clone(), ["db.1".parse().unwrap()].into());
        let reported = inventory(&known(&names), &[], &assignment).volumes;
        assert!(reported.len() == Inventory::VOLUMES_MAX && reported.contains_key(&pgdata));
    }

    #[tokio::test(start_paused = true)]
    async fn managers_are_told_of_named_volumes_when_they_change_and_now_and_then() {
        let (volumes, seen) = watch::channel(known(&[]));
        let mut sent = InventoryReporter::new(
            seen,
            watch::channel(Vec::new()).1,
            watch::channel(Arc::default()).1,
            watch::channel(MadeMounts::new()).1,
        );
        let is_quiet = tokio::time::timeout(RESEND_EVERY * 3, sent.news()).await.is_err();
        assert!(is_quiet, "this host has no volumes");
        volumes.send_replace(known(&["data"]));
        sent.news().await;
        let first = sent.unsent();
        assert_eq!(
            first.iter().flat_map(|all| all.volumes.keys()).map(VolumeName::as_str).collect::<Vec<_>>(),
            ["data"]
        );
        // The managers did not answer.
        sent.news().await;
        sent.acknowledged(first);
        assert_eq!(sent.unsent(), None);
        let begun = Instant::now();
        sent.news().await;
        assert_eq!(begun.elapsed(), RESEND_EVERY);
        let again = sent.unsent();
        sent.acknowledged(again);
        volumes.send_replace(known(&[]));
        sent.news().await;
        assert_eq!(sent.unsent(), Some(Inventory::default()), "the last one is gone");
    }
}
