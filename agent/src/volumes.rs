//! The volumes of this host, and who uses them.

use shoal_common::{
    assignment::Assignment,
    name::Labels,
    service::{Backing, ContainerSpec, HostVolumes, MountSource},
};
use shoal_proto::{convert::MOST_VOLUMES, pb};
use shoal_runtime::{ContainerState, Error, Volume, Volumes};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{Host, containers};

/// The label of a volume that its user has not named.
pub(crate) const ANONYMOUS: &str = "shoal.volume.anonymous";

/// What the managers need to know, so that tasks find their data again: nobody looks for an anonymous volume.
pub(crate) fn reported(known: &Volumes) -> HostVolumes {
    let named = known.iter().filter(|(_, about)| !about.labels.contains_key(ANONYMOUS));
    let without_options = |backing: &Backing| Backing { options: String::new(), ..backing.clone() };
    let volumes =
        named.filter_map(|(name, about)| Some((name.parse().ok()?, about.backing.as_ref().map(without_options))));
    volumes.take(MOST_VOLUMES).collect()
}

pub(crate) async fn list(host: &Host) -> Result<Vec<pb::HostVolume>, Error> {
    let assignment = host.assignment();
    let shown = |volume: Volume| {
        let mut users = assigned(&assignment, &volume.name);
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
        }
    };
    Ok(host.runtime().volumes().await?.into_iter().map(shown).collect())
}

/// Refused while anything uses the volume, or will.
pub(crate) async fn remove(host: &Host, volume: &str) -> Result<(), Error> {
    let assignment = host.assignment();
    let users = assigned(&assignment, volume);
    if !users.is_empty() {
        return Err(Error::VolumeInUse { volume: volume.to_owned(), users: users.into_iter().collect() });
    }
    let found = host.runtime().volumes().await?.into_iter().find(|found| found.name == volume);
    for id in found.iter().flat_map(|found| &found.used_by).filter(|id| is_left_over(host, &assignment, id)) {
        host.runtime().remove(id).await?;
    }
    host.runtime().remove_volume(volume).await.map_err(|error| match error {
        Error::VolumeInUse { volume, users } => {
            Error::VolumeInUse { volume, users: users.iter().map(|id| name(host, id)).collect() }
        }
        other => other,
    })
}

/// The names of the tasks and containers that mount the volume, whether or not they have ever run.
fn assigned(assignment: &Assignment, volume: &str) -> BTreeSet<String> {
    let mounts = |spec: &ContainerSpec| {
        spec.mounts.iter().any(|mount| match &mount.source {
            MountSource::Volume(name) | MountSource::Anonymous(name) => name.as_str() == volume,
            // The runtime knows the volumes of tasks that run.
            MountSource::Template(_) | MountSource::Bind(_) | MountSource::Tmpfs => false,
        })
    };
    let tasks = assignment.tasks.values().filter(|task| mounts(&task.container)).map(|task| task.name.clone());
    let containers = assignment.containers.values().filter(|c| mounts(&c.spec.container));
    tasks.chain(containers.map(|container| container.spec.name.to_string())).collect()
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
    let named = |labels: &Labels| {
        [containers::TASK_LABEL, containers::NAME_LABEL].iter().find_map(|label| labels.get(*label).cloned())
    };
    host.runtime().labels(id, named).flatten().unwrap_or_else(|| id.to_owned())
}

/// How often the agent repeats its report although nothing has changed. Managers record no volumes before all hosts
/// know the feature, and a slow manager may write an old report after a newer one.
const TELL_AGAIN: Duration = Duration::from_secs(60);

/// What the managers were told in one session.
#[derive(Debug)]
pub(crate) struct VolumesTold {
    known: watch::Receiver<Arc<Volumes>>,
    told: Option<HostVolumes>,
    at: Instant,
}

impl VolumesTold {
    pub(crate) fn new(mut known: watch::Receiver<Arc<Volumes>>) -> Self {
        known.mark_changed();
        Self { known, told: None, at: Instant::now() }
    }

    /// Waits until there is something to tell. A host without volumes says so only together with something else: most hosts
    /// have none.
    pub(crate) async fn news(&mut self) {
        loop {
            let again = sleep_until(self.at + TELL_AGAIN);
            tokio::select! {
                changed = self.known.changed() => if changed.is_err() { std::future::pending().await },
                () = again => (self.told, self.at) = (None, Instant::now()),
            }
            if self.to_tell().is_some_and(|volumes| !volumes.is_empty() || self.told.is_some()) {
                // If it cannot be told now, the next call returns at once.
                self.known.mark_changed();
                return;
            }
        }
    }

    /// The volumes, unless the managers have them.
    pub(crate) fn to_tell(&self) -> Option<HostVolumes> {
        let volumes = reported(&self.known.borrow());
        (self.told.as_ref() != Some(&volumes)).then_some(volumes)
    }

    pub(crate) fn acknowledged(&mut self, told: Option<HostVolumes>) {
        if let Some(told) = told {
            (self.told, self.at) = (Some(told), Instant::now());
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

    #[tokio::test(start_paused = true)]
    async fn managers_are_told_of_named_volumes_when_they_change_and_now_and_then() {
        let (volumes, seen) = watch::channel(known(&[]));
        let mut told = VolumesTold::new(seen);
        let is_quiet = tokio::time::timeout(TELL_AGAIN * 3, told.news()).await.is_err();
        assert!(is_quiet, "this host has no volumes");
        volumes.send_replace(known(&["data"]));
        told.news().await;
        let first = told.to_tell();
        assert_eq!(first.iter().flatten().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["data"]);
        // The managers did not answer.
        told.news().await;
        told.acknowledged(first);
        assert_eq!(told.to_tell(), None);
        let begun = Instant::now();
        told.news().await;
        assert_eq!(begun.elapsed(), TELL_AGAIN);
        let again = told.to_tell();
        told.acknowledged(again);
        volumes.send_replace(known(&[]));
        told.news().await;
        assert_eq!(told.to_tell(), Some(HostVolumes::new()), "the last one is gone");
    }
}
