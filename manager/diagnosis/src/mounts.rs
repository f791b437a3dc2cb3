//! Where the writable paths of tasks lie, as their hosts have reported, and what users should know about that.

use shoal_common::{
    NodeId,
    data::VolumeInstanceId,
    finding::Code,
    node::Liveness,
    service::{Mount, MountSource, ServiceSpec, UpdateOrder},
    task::Slot,
    unnamed::TaskPath,
    writable::{Fate, MountKind, WritableMount},
};
use shoal_proto::pb;
use shoal_state::{Node, Rights, Service, State, Task};
use std::collections::{BTreeMap, BTreeSet};

const NOTHING: &str = "its tasks write to no volume on their hosts' own disks";

/// The mounts of each slot's newest task that has reported any.
fn reported<'a>(
    state: &'a State,
    service: &Service,
) -> impl Iterator<Item = (&'a Task, &'a WritableMount, Fate)> + use<'a> {
    let tasks = state.tasks_of_service(service.id).filter(|task| task.has_run());
    let newest: BTreeMap<Slot, &Task> = tasks.map(|task| (task.slot, task)).collect();
    newest.into_values().flat_map(move |task| task.mounts.iter().map(move |it| (task, it, state.fate(task, it))))
}

/// The rows of `stack data`. Claims stand in for the mounts of a slot whose tasks are forgotten, or no longer mount them.
pub fn rows(state: &State, service: &Service) -> Vec<pb::TaskMount> {
    // The sources that snapshots include, each with the time of the newest one that has it.
    let mut saved = BTreeMap::new();
    for slot in BTreeSet::from_iter(state.claims_of_service(&service.spec.name).map(|claim| &claim.of)) {
        let unsaved = BTreeSet::from_iter(state.unsaved_volumes(slot));
        let newest = state.snapshots.slots.get(slot).and_then(|it| it.newest.as_ref());
        for (volume, _, claim) in state.snapshot_data(slot) {
            let time = newest.filter(|_| !unsaved.contains(volume)).map_or(0, |(snapshot, _)| snapshot.time.0);
            saved.insert((slot.slot, claim.source.as_str()), time);
        }
    }
    let mut rows = BTreeMap::new();
    for (task, mount, fate) in reported(state, service) {
        let row = pb::TaskMount {
            slot: task.name(),
            path: mount.at.to_string(),
            host: task.node.map(|node| state.hostname(node)).unwrap_or_default(),
            kind: mount.behind.as_str().to_owned(),
            source: mount.volume.as_ref().map(ToString::to_string).or(mount.source.clone()).unwrap_or_default(),
            fate: fate.to_string(),
            snapshot_ms: task.source_of(mount).and_then(|it| saved.get(&(task.slot, &*it)).copied()).unwrap_or(0),
        };
        rows.insert((task.slot, mount.at.clone()), row);
    }
    for claim in state.claims_of_service(&service.spec.name).filter(|claim| claim.counts_for(&service.spec)) {
        let Some((data, path)) = claim.data.as_ref().zip(state.claim_target(claim)) else { continue };
        let is_shown = |row: &pb::TaskMount| row.slot == claim.of.to_string() && row.source == data.storage.as_str();
        let is_read = |mount: &Mount| mount.read_only && mount.claimed_source() == Some(&claim.source);
        let is_written = |mount: &Mount| !mount.read_only && mount.claimed_source() == Some(&claim.source);
        let only_reads = service.spec.mounts().any(is_read) && !service.spec.mounts().any(is_written);
        if rows.values().any(is_shown) || only_reads {
            continue;
        }
        let snapshot_ms = saved.get(&(claim.of.slot, claim.source.as_str())).copied();
        let behind = if claim.is_unnamed() { MountKind::Unnamed } else { MountKind::Volume };
        let sidecar = service.spec.sidecars.iter().find(|it| it.container.mounts.iter().any(is_written));
        let sidecar =
            sidecar.filter(|_| !service.spec.container.mounts.iter().any(is_written)).map(|it| it.name.clone());
        let at = TaskPath::of_source(&claim.source).unwrap_or_else(|| TaskPath::new(sidecar, path));
        rows.entry((claim.of.slot, at.clone())).or_insert_with(|| pb::TaskMount {
            slot: claim.of.to_string(),
            path: at.to_string(),
            host: data.host.clone(),
            kind: data.storage.volume().map_or(MountKind::Directory, |_| behind).as_str().to_owned(),
            source: data.storage.to_string(),
            fate: if snapshot_ms.is_some() { Fate::InSnapshots } else { Fate::Kept }.to_string(),
            snapshot_ms: snapshot_ms.unwrap_or(0),
        });
    }
    rows.into_values().collect()
}

/// What the file or the flags of a service do not show: the fate of its volumes without a name, and of single files.
pub fn notes(state: &State, service: &Service) -> Vec<String> {
    let (spec, mut kept, mut left) = (&service.spec, BTreeSet::new(), BTreeSet::new());
    for (task, mount, fate) in reported(state, service).filter(|(task, ..)| task.spec_version == service.spec_version) {
        let is_chosen = task.asked_at(&mount.at).is_some_and(|it| it.volume.anywhere || it.bind.data.is_some());
        match (mount.behind, fate) {
            (MountKind::Unnamed, Fate::InSnapshots) => kept.insert(mount.at.to_string()),
            (MountKind::System, Fate::ThrownAway) if !is_chosen => left.insert(mount.at.to_string()),
            _ => false,
        };
    }
    // No task may have run yet.
    for mount in spec.container.mounts.iter().filter(|it| matches!(it.source, MountSource::Anonymous(_))) {
        let at = TaskPath::new(None, &mount.target);
        kept.extend((service.keeps_unnamed() && at.is_kept_in(&spec.container)).then(|| at.to_string()));
    }
    let listed = |paths: BTreeSet<String>| (!paths.is_empty()).then(|| Vec::from_iter(paths).join(", "));
    let stops = if spec.update.order == UpdateOrder::StartFirst { ", and updates stop the old task first" } else { "" };
    let name = &spec.name;
    let kept = listed(kept).map(|paths| {
        format!(
            "{name} keeps what it writes to {paths}. Once a task has written there, it gets no files of later images \
             there, and stays on its host{stops}; \
             'x-shoal-disposable: [{paths}]' throws that data away instead"
        )
    });
    let left = listed(left)
        .map(|paths| format!("{name} leaves what it writes to {paths} behind if a task moves to another host"));
    kept.into_iter().chain(left).chain(passed_over(state, service)).collect()
}

/// Names the volumes without a name that a slot no longer has: a deploy below level 9 has ended its claim, or their
/// host has failed before it could report them.
fn passed_over<'a>(state: &'a State, service: &Service) -> impl Iterator<Item = String> + use<'a> {
    let kept = reported(state, service).filter(|(_, it, fate)| it.behind == MountKind::Unnamed && fate.ties());
    kept.filter_map(|(task, mount, _)| {
        let usual = mount.at.volume(&task.slot_name());
        let is_used = |node| {
            (task.node == Some(node) && mount.volume.as_ref() == Some(&usual))
                || state.claims_on(node).any(|(_, data)| data.storage.volume() == Some(&usual))
        };
        let (node, _) = state.volumes.iter().find(|(node, has)| has.contains_key(&usual) && !is_used(**node))?;
        Some(format!(
            "{} runs without what it had earlier in {}, which is in volume {usual} on {}: mount that there by its name, \
             or remove it",
            task.name(),
            mount.at,
            state.hostname(*node)
        ))
    })
}

/// The paths with data that the service's snapshots lack, each with what is behind it. `counts` tells which fates count.
fn left_out(state: &State, service: &Service, counts: impl Fn(Fate) -> bool) -> BTreeSet<String> {
    let mounts = reported(state, service).filter(|(task, mount, fate)| counts(*fate) && holds_data(task, mount));
    mounts.map(|(_, mount, _)| with_source(mount)).collect()
}

fn holds_data(task: &Task, mount: &WritableMount) -> bool {
    let is_given_up = task.asked_at(&mount.at).is_some_and(|it| it.volume.anywhere) || mount.at.is_scratch();
    task.fate(mount).ties() || (!is_given_up && can_hold_data(mount))
}

fn can_hold_data(mount: &WritableMount) -> bool {
    !matches!(mount.behind, MountKind::Memory | MountKind::System)
}

fn with_source(mount: &WritableMount) -> String {
    match mount.volume.as_ref().map(ToString::to_string).or(mount.source.clone()) {
        Some(source) => format!("{} ({source})", mount.at),
        None => mount.at.to_string(),
    }
}

/// Names what [`not_in_snapshots`] omits: the volumes whose data may be lost. That is no fault, so only `snapshot create`
/// says it.
pub fn disposable(state: &State, service: &Service) -> Option<String> {
    let mounts = reported(state, service)
        .filter(|(task, mount, fate)| *fate != Fate::InSnapshots && can_hold_data(mount) && !holds_data(task, mount));
    let paths = Vec::from_iter(BTreeSet::from_iter(mounts.map(|(_, mount, _)| with_source(mount)))).join(", ");
    let why = "volumes with volume-anywhere, and those for temporary files, are not included";
    (!paths.is_empty()).then(|| format!("the snapshots of {} leave out {paths}: {why}", service.spec.name))
}

/// Says what the snapshots of a service lack. Before a task of this spec has reported, the spec has to tell.
pub fn not_in_snapshots(state: &State, spec: &ServiceSpec) -> Option<String> {
    let service = state.services.named(spec.name.as_str()).filter(|it| it.spec.mounts().eq(spec.mounts()));
    let paths = match service.filter(|service| reported(state, service).next().is_some()) {
        Some(service) => left_out(state, service, |fate| fate != Fate::InSnapshots),
        None => spec.left_out_of_snapshots().into_iter().map(str::to_owned).collect(),
    };
    let why = "only named volumes on a host's own disk are included";
    (!paths.is_empty())
        .then(|| format!("the snapshots of {} leave out {}: {why}", spec.name, Vec::from_iter(paths).join(", ")))
}

/// Whether tasks have run, and none has a mount that a snapshot could include.
fn has_nothing_to_save(state: &State, service: &Service) -> bool {
    let is_reported = |task: &Task| task.has_run() && (!task.mounts.is_empty() || task.spec.mounts().next().is_none());
    state.tasks_of_service(service.id).any(is_reported)
        && reported(state, service).all(|(.., fate)| fate != Fate::InSnapshots)
        && state.snapshot_slots(service).is_empty()
}

/// What the schedule of a service leaves out, as far as its deploy could not tell from the spec.
pub fn of_schedule(state: &State, service: &Service) -> Option<String> {
    service.spec.snapshots.interval()?;
    if has_nothing_to_save(state, service) {
        return Some(format!("{} gets no snapshots: {NOTHING}", service.spec.name));
    }
    let all = left_out(state, service, |fate| fate != Fate::InSnapshots);
    not_in_snapshots(state, &service.spec).filter(|_| all.len() > service.spec.left_out_of_snapshots().len())
}

pub(crate) fn findings(state: &State, rights: Rights<'_>) -> Vec<pb::Finding> {
    let witnesses = &Vec::from_iter(state.nodes.values().filter(|node| node.machines.was_witness));
    let is_up = |id: &NodeId| state.nodes.get(id).is_some_and(|node| node.liveness == Liveness::Ready);
    let holders = state.instances.iter().filter(|(node, _)| is_up(node));
    let holders = &BTreeSet::from_iter(holders.flat_map(|(node, all)| all.values().map(|id| (*id, *node))));
    let seen = state.services.values().filter(|it| rights.sees(*it));
    let passed = seen.flat_map(|service| {
        let finding =
            |message| pb::Finding::new(Code::DataPassedOver.as_str(), "", service.spec.name.as_str(), message);
        passed_over(state, service)
            .chain(of_lost_history(state, service, witnesses))
            .chain(doubled(state, service, holders))
            .map(finding)
    });
    passed.chain(uncovered(state, rights)).collect()
}

/// The copy of a disk has the ids of its volumes, and nothing shows which of the two has the newer data.
fn doubled<'a>(
    state: &'a State,
    service: &'a Service,
    holders: &'a BTreeSet<(VolumeInstanceId, NodeId)>,
) -> impl Iterator<Item = String> + 'a {
    state.claims_of_service(&service.spec.name).filter_map(|claim| {
        let (data, id) = claim.data.as_ref().and_then(|data| Some((data, data.instance?)))?;
        let (_, other) = holders.range((id, NodeId(0))..=(id, NodeId(u64::MAX))).find(|it| it.1 != data.node)?;
        let (slot, storage, host, other) = (&claim.of, data.storage.described(), &data.host, state.node_name(*other));
        Some(format!("{slot} has {storage} on {host}, but {other} has a copy of it, which may be newer; export and import it to use it"))
    })
}

/// A volume may have moved in a history that the managers have lost. Its slot then runs with the older data that it had left.
fn of_lost_history<'a>(
    state: &'a State,
    service: &'a Service,
    witnesses: &'a [&Node],
) -> impl Iterator<Item = String> + 'a {
    let claimed = state.claims_of_service(&service.spec.name).filter_map(|claim| Some((claim, claim.data.as_ref()?)));
    claimed.filter_map(|(claim, data)| Some((claim, data, data.storage.volume()?))).flat_map(move |(claim, data, volume)| {
        let has_unclaimed = move |node: &&&Node| {
            state.instances.get(&node.id).is_some_and(|instances| instances.contains_key(volume))
                && !state.claims_on(node.id).any(|(_, own)| own.storage == data.storage)
        };
        witnesses.iter().filter(has_unclaimed).map(move |node| {
            format!(
                "{} runs with volume {volume} on {}, but {2} has one from the history that the managers have lost, which may be newer; to \
                 use it, export it there before any prune, and import it",
                claim.of, data.host, node.description.hostname
            )
        })
    })
}

/// A schedule that does not cover all data which would be lost with a host. Shared storage outlives the host.
fn uncovered(state: &State, rights: Rights<'_>) -> Vec<pb::Finding> {
    let scheduled = state.services.values().filter(|it| it.spec.snapshots.interval().is_some() && rights.sees(*it));
    let finding = |service: &Service| {
        let paths = Vec::from_iter(left_out(state, service, |fate| matches!(fate, Fate::Kept | Fate::ThrownAway)));
        let message = match paths.is_empty() {
            false => format!("its snapshots leave out {}", paths.join(", ")),
            true if has_nothing_to_save(state, service) => format!("it gets no snapshots: {NOTHING}"),
            true => return None,
        };
        Some(pb::Finding::new(Code::DataLeftOut.as_str(), "", service.spec.name.as_str(), message))
    };
    scheduled.filter_map(finding).collect()
}
