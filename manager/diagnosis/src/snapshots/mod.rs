//! The state of the snapshots of volumes: one row for each slot, and what is wrong.

pub mod empty;
mod jobs;
pub mod progress;
pub mod recovery;
pub(crate) mod room;
pub mod warnings;

use shoal_common::{
    Timestamp,
    data::SlotName,
    finding::{Code, Severity},
    snapshot::{RepositoryName, is_replaced},
};
use shoal_control::snapshots::protection::{Gap, gap, is_bound_by_constraints};
use shoal_proto::pb;
use shoal_state::{Claim, Object, Repository, Rights, Service, State, Upkeep};
use std::time::Duration;

const UNCHECKED_AFTER: Duration = Duration::from_secs(14 * 24 * 3600);

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The slots with volumes of the services that the caller may see. There are none before the setup.
pub fn summaries(state: &State, rights: Rights<'_>) -> Vec<pb::SnapshotSummary> {
    let services = state.services.values().filter(|service| state.snapshots.setup.is_some() && rights.sees(*service));
    let rows = services.flat_map(|service| {
        let repository = state.snapshots.repository_of(&service.spec.name);
        let checked = repository.and_then(|it| it.attempt(Upkeep::Check).succeeded);
        state.snapshot_slots(service).into_iter().map(move |slot| {
            let newest =
                state.snapshots.slots.get(&slot).and_then(|it| it.newest.as_ref()).map(|(snapshot, _)| snapshot);
            // That of an earlier history says nothing of this data.
            let newest = newest.filter(|_| state.unsaved_volumes(&slot).len() < state.snapshot_volumes(&slot).len());
            pb::SnapshotSummary {
                service: slot.service.to_string(),
                slot: slot.slot.to_string(),
                volumes: volumes(state, &slot),
                host: host(state, &slot),
                every_ms: service.spec.snapshots.interval().map_or(0, millis),
                time_ms: newest.map_or(0, |it| it.time.0),
                pause_ms: newest.map_or(0, |it| millis(it.pause)),
                checked_ms: checked.map_or(0, |at| at.0),
                progress: progress::under_way(state, &slot).unwrap_or_default(),
                error: failure(state, service, &slot).unwrap_or_default(),
            }
        })
    });
    rows.collect()
}

/// Before the setup, the services with data that the caller may see. This is no finding, because many clusters have other
/// backups.
pub(crate) fn without_backup(state: &State, rights: Rights<'_>) -> Vec<String> {
    let has_data = |it: &Service| {
        state.claims_of_service(&it.spec.name).any(|claim| claim.data.is_some() && claim.counts_for(&it.spec))
    };
    let services =
        state.services.values().filter(|it| state.snapshots.setup.is_none() && has_data(it) && rights.sees(*it));
    services.filter(|it| it.spec.snapshots.every != Some(Duration::ZERO)).map(|it| it.spec.name.to_string()).collect()
}

/// Whether the schedule of any service saves the volume of this claim.
fn is_scheduled(state: &State, claim: &Claim) -> bool {
    let Some(instance) = claim.data.as_ref().and_then(|data| data.instance) else { return false };
    state.claims_of_instance(instance).any(|other| {
        state.services.named(other.of.service.as_str()).is_some_and(|it| it.spec.snapshots.interval().is_some())
            && state.snapshot_data(&other.of).any(|(_, data, _)| data.instance == Some(instance))
    })
}

fn volumes(state: &State, slot: &SlotName) -> Vec<String> {
    state.snapshot_data(slot).map(|(volume, ..)| volume.to_string()).collect()
}

fn host(state: &State, slot: &SlotName) -> String {
    state.snapshot_data(slot).next().map(|(_, data, _)| data.host.clone()).unwrap_or_default()
}

/// The failure that still matters: that of a restore while the data is missing, or that of a schedule. A user has seen the
/// others at once.
fn failure(state: &State, service: &Service, slot: &SlotName) -> Option<String> {
    let record = state.snapshots.slots.get(slot);
    let is_missing = state.snapshot_data(slot).any(|(_, data, _)| !state.is_available(data));
    if let Some(why) = record.and_then(|it| it.restore.error.as_ref()).filter(|_| is_missing) {
        return Some(format!("the restore has failed: {why}"));
    }
    service.spec.snapshots.interval()?;
    let creation =
        state.snapshots.repository_of(&slot.service).and_then(|it| it.attempt(Upkeep::Create).error.as_ref());
    let of_take = || Some(format!("the snapshot has failed: {}", record?.take.error.as_ref()?));
    creation.map(|why| format!("its repository cannot be created: {why}")).or_else(of_take)
}

pub(crate) fn findings(state: &State, rights: Rights<'_>, now: Timestamp) -> Vec<pb::Finding> {
    let (mut found, mut notes) = (Vec::new(), Vec::new());
    let mut add = |code: Code, host: &str, object: &str, message| {
        found.push(pb::Finding::new(code.as_str(), host, object, message))
    };
    let services = state.services.values().filter(|it| state.may_have_data(&it.spec) && rights.sees(*it));
    let Some(setup) = &state.snapshots.setup else {
        let finding = |service: &Service| pb::Finding {
            remedy: "run 'shoal snapshot setup' with a repository; see 'shoal help snapshot setup'".to_owned(),
            command: "shoal help snapshot setup".to_owned(),
            ..pb::Finding::new(
                Code::SnapshotFailing.as_str(),
                "",
                service.spec.name.as_str(),
                warnings::NOT_SET_UP.to_owned(),
            )
        };
        return services.filter(|it| it.spec.snapshots.interval().is_some()).map(finding).collect();
    };
    if setup.is_taken_over {
        let message = "a cluster that was restored from this one has taken its snapshots over, so this one takes none";
        add(Code::SnapshotsTakenOver, "", "", message.to_owned());
    } else if setup.is_read_only {
        add(Code::SnapshotsReadOnly, "", "", "the cluster was restored, and takes no snapshots".to_owned());
    }
    for service in services {
        let (name, policy) = (service.spec.name.as_str(), &service.spec.snapshots);
        let mut claims = state
            .claims_of_service(&service.spec.name)
            .filter(|claim| claim.counts_for(&service.spec) && !is_scheduled(state, claim));
        if let Some((claim, data)) =
            claims.find_map(|claim| Some((claim, claim.data.as_ref()?))).filter(|_| policy.every.is_none())
        {
            let but =
                if state.snapshot_data(&claim.of).next().is_some() { "" } else { "; only named volumes can have one" };
            let message = format!("{} has {}, and no schedule of snapshots{but}", claim.of, data.storage.described());
            add(Code::NoSnapshots, &data.host, name, message);
        }
        for slot in state.snapshot_slots(service) {
            let newest =
                state.snapshots.slots.get(&slot).and_then(|it| it.newest.as_ref()).map(|(_, ordered)| *ordered);
            let age = now.since(newest.unwrap_or(setup.at.max(service.updated)));
            let is_late = !setup.is_read_only && policy.late_after().is_some_and(|limit| age > limit);
            let (code, what) = match (failure(state, service, &slot), newest) {
                (Some(why), _) => (Code::SnapshotFailing, why),
                (None, Some(_)) if is_late => {
                    (Code::SnapshotLate, format!("its newest snapshot is {} minutes old", age.as_secs() / 60))
                }
                (None, None) if is_late => (Code::SnapshotLate, "it has no snapshot yet".to_owned()),
                (None, _) if policy.interval().is_none() || setup.is_read_only => continue,
                (None, _) => match gap(state, &slot) {
                    Some(Gap::NoHost(_)) if is_bound_by_constraints(state, &slot) => {
                        let message =
                            format!("{slot}: if its host is lost, constraints allow no other host to take it");
                        let finding =
                            pb::Finding::new(Code::NotRestorable.as_str(), &host(state, &slot), name, message);
                        notes.push(pb::Finding { severity: Severity::Note.as_str().to_owned(), ..finding });
                        continue;
                    }
                    Some(Gap::Unsaved(volumes)) => (Code::NotRestorable, format!("no snapshot has {volumes} yet")),
                    // The reason may name the services of other teams.
                    Some(Gap::NoHost(why)) if rights.sees(Object::All) => {
                        (Code::NotRestorable, format!("if its host is lost, {why}"))
                    }
                    Some(Gap::NoHost(_)) => (Code::NotRestorable, "no other host could take it".to_owned()),
                    None => continue,
                },
            };
            add(code, &host(state, &slot), name, format!("{slot} ({}): {what}", volumes(state, &slot).join(", ")));
        }
    }
    let mut of_repositories = Vec::new();
    for (name, repository) in &state.snapshots.repositories {
        let (object, shown) = match name {
            RepositoryName::Cluster => (Object::All, ""),
            RepositoryName::Service(service) => (state.object_of_service(service.as_str()), service.as_str()),
        };
        if let Some((code, what)) = fault(repository, setup.is_read_only, now).filter(|_| rights.sees(object)) {
            let finding = pb::Finding::new(code.as_str(), "", shown, format!("repository {name}: {what}"));
            let remedy = format!("remove the cause; if the repository is damaged or gone, {}", warnings::REPAIR);
            let remedy = if finding.is(Code::SnapshotFailing) { remedy } else { finding.remedy.clone() };
            of_repositories.push(pb::Finding { remedy, command: "shoal snapshot check".to_owned(), ..finding });
        }
    }
    for (node, instances) in state.instances.iter().filter(|_| !state.snapshots.replaced.is_empty()) {
        for (volume, instance) in instances.iter() {
            let old = state.snapshots.replaced.get(instance).filter(|_| is_replaced(volume.as_str(), *instance));
            if let Some(old) = old.filter(|_| rights.knows_of(Object::Volume(volume.as_str()))) {
                let message = format!("it is what {} had in volume {} before a restore or 'up -V'", old.of, old.volume);
                add(Code::DataReplaced, &state.hostname(*node), volume.as_str(), message);
            }
        }
    }
    [found, of_repositories, notes].concat()
}

fn fault(repository: &Repository, is_read_only: bool, now: Timestamp) -> Option<(Code, String)> {
    let steps = [
        (Upkeep::Save, "cannot save the cluster"),
        (Upkeep::Check, "its check has failed"),
        (Upkeep::Prune, "its prune has failed"),
    ];
    let failed =
        |(step, what)| Some((Code::SnapshotFailing, format!("{what}: {}", repository.attempt(step).error.as_ref()?)));
    steps.into_iter().find_map(failed).or_else(|| {
        let age = now.since(repository.attempt(Upkeep::Check).succeeded.or(repository.created())?);
        let what = format!("nothing has been read back for {} days", age.as_secs() / 86_400);
        (age > UNCHECKED_AFTER && !is_read_only).then_some((Code::SnapshotUnchecked, what))
    })
}

#[cfg(test)]
mod tests {
    use shoal_common::{
        NodeId,
        data::VolumeInstanceId,
        file::Content,
        inventory::Inventory,
        service::{Mode, Mount, MountSource, VolumeName},
        snapshot::{Access, PASSWORD},
        task::Slot,
        user::Principal,
    };
    use shoal_state::{Command, SnapshotChange, TaskChange};

    use super::*;
    use crate::fixture::{apply, cluster, create, spec, start};

    #[test]
    fn one_schedule_is_enough_for_a_volume_that_two_services_share() {
        for (every, warnings) in [(None, 2), (Some(Duration::ZERO), 1), (Some(Duration::from_secs(3600)), 0)] {
            let (mut state, volume): (_, VolumeName) = (cluster(), "files".parse().unwrap());
            let access = Access::new("/backup".to_owned(), [(PASSWORD.to_owned(), "x".repeat(16))].into()).unwrap();
            let change = Box::new(SnapshotChange::SetUp { access, seed: Content(vec![1]), location: None });
            apply(&mut state, Command::ChangeSnapshots { change });
            for (name, every) in [("web", every), ("worker", None)] {
                let mut spec = spec(Mode::Replicated { replicas: 1 });
                (spec.name, spec.snapshots.every) = (name.parse().unwrap(), every);
                spec.container.mounts.push(Mount::new(MountSource::Volume(volume.clone()), "/data"));
                let service = create(&mut state, spec);
                start(&mut state, service, Slot::Replica(1), 2);
            }
            let (volumes, instances) = ([(volume.clone(), None)].into(), [(volume, VolumeInstanceId(7))].into());
            let report = state.volumes_report(NodeId(2), Inventory { volumes, instances, ..Inventory::default() });
            apply(&mut state, Command::ReportContainers { reports: Vec::new(), volumes: Vec::from_iter(report) });
            let volumes = || [("files".to_owned(), "files".parse().unwrap())].into();
            let changes = state.tasks.keys().map(|&task| TaskChange::Claim { task, volumes: volumes() }).collect();
            apply(&mut state, Command::Orchestrate { changes });
            let found = findings(&state, state.rights(Principal::Root), Timestamp(0));
            assert_eq!(found.iter().filter(|it| it.is(Code::NoSnapshots)).count(), warnings, "{found:#?}");
        }
    }
}
