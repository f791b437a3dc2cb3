//! Keeps the tasks on one host that share a volume or a local directory, if the label [`ONE_HOST`] asks for it.
//!
//! The choice follows from the state alone, so services that are placed in the same decision agree on it. Once they have
//! run, their claims keep them there.

use shoal_common::{
    NodeId,
    data::Storage,
    directory::{DataKind, is_of_system},
    service::{Backing, ContainerSpec, Mode, Mount, ServiceSpec, VolumeName},
    setting::ONE_HOST,
    task::Slot,
};
use shoal_state::{Node, Service, State, Task};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::{filter, sharers};

/// Services that have to run on one host, because each shares storage with another, or among its replicas.
#[derive(Debug)]
pub(crate) struct Group<'s> {
    pub(crate) members: Vec<&'s Service>,
    state: &'s State,
}

/// Whether the spec's own labels tie the tasks that use this mount to one host.
pub(super) fn is_labelled(spec: &ServiceSpec, mount: &Mount) -> bool {
    let by_service = ONE_HOST.is_on(&spec.labels) && !mount.kept_source().is_some_and(ContainerSpec::is_template);
    spec.mode != Mode::Global && (by_service || ONE_HOST.is_on(&mount.volume.labels))
}

/// The host for a slot that has no claim. `None` if the slot is tied to no other, or if no host fits them all. A slot
/// that `has_abandoned` its data does not wait for a host that takes no tasks.
pub(super) fn host(service: &Service, state: &State, has_abandoned: bool) -> Option<NodeId> {
    let group = Group::of(service, state)?;
    let fits = |node: &Node| {
        group.members.iter().all(|it| {
            filter::standing(state, node, &it.spec.placement).is_ok()
                && filter::check_paths(state, node, &it.spec).is_ok()
        })
    };
    let fits_id = |node: &NodeId| state.nodes.get(node).is_some_and(fits);
    let mounts = Vec::from_iter(group.members.iter().flat_map(|it| local_mounts(&it.spec, state)));
    let tasks = || group.members.iter().flat_map(|it| state.tasks_of_service(it.id)).filter(|task| task.is_live());
    let has_it = |task: &&Task| task.spec.mounts().any(|own| mounts.iter().any(|it| it.source == own.source));
    let known = (group.claimed().into_keys())
        .chain(tasks().filter(has_it).filter_map(|task| task.node))
        .chain(mounts.iter().flat_map(|mount| hosts_with_volume(mount, state)))
        .find(|node| !has_abandoned || fits_id(node));
    // Of the hosts that fit, one that has the shares and the directories comes first, and then one that runs some of the tasks.
    let mount_points = Vec::from_iter(group.members.iter().map(|it| super::shares::mount_points(&it.spec, state)));
    let rank = |node: &&Node| {
        let lacks = mounts.iter().filter(|mount| state.host_path(node.id, mount).is_some_and(|it| !it.exists)).count();
        let load = state.tasks_of_node(node.id).filter(|task| task.is_live()).count();
        (
            mount_points.iter().any(|all| all.contains_key(&node.id)),
            lacks,
            !tasks().any(|task| task.node == Some(node.id)),
            load,
        )
    };
    known.or_else(|| state.nodes.values().filter(|node| fits(node)).min_by_key(rank).map(|node| node.id))
}

impl<'s> Group<'s> {
    /// The services that are tied to this one, also through others. A label on one service ties those of its stack that
    /// share its storage, so that they need no new spec when it is added.
    pub(crate) fn of(service: &'s Service, state: &'s State) -> Option<Self> {
        let has_label = |it: &Service| it.spec.mounts().any(|mount| is_labelled(&it.spec, mount));
        let of_stack = service.owner.iter().flat_map(|owner| state.services_of_stack(&owner.stack));
        local_mounts(&service.spec, state).next()?;
        let labelled = Vec::from_iter(of_stack.chain([service]).filter(|it| has_label(it)).map(|it| it.id));
        labelled.first()?;
        let (mut members, mut next) = (vec![service], 0);
        while let Some(member) = members.get(next) {
            let own = Vec::from_iter(local_mounts(&member.spec, state));
            let shares = |other: &&Service| {
                local_mounts(&other.spec, state).any(|it| own.iter().any(|own| overlap(own, it)))
                    && members.iter().all(|it| it.id != other.id)
            };
            let more = Vec::from_iter(state.services.values().filter(shares));
            members.extend(more);
            next += 1;
        }
        members.sort_by_key(|it| it.id);
        let shares_itself = replicas(&service.spec) > 1 && local_mounts(&service.spec, state).any(|it| overlap(it, it));
        let is_tied = (members.len() > 1 || shares_itself) && members.iter().any(|it| labelled.contains(&it.id));
        let is_asked = members.iter().any(|it| labelled.contains(&it.id) && !ONE_HOST.is_inferred(&it.spec.labels));
        (is_tied && (is_asked || sharers::may_be_tied(&members, state))).then_some(Self { members, state })
    }

    /// A service with a single task, which needs all its volumes on one host.
    pub(crate) fn alone(service: &'s Service, state: &'s State) -> Option<Self> {
        (replicas(&service.spec) <= 1).then(|| Self { members: vec![service], state })
    }

    /// The data that the slots of the members have claimed, by its hosts.
    pub(crate) fn claimed(&self) -> BTreeMap<NodeId, BTreeSet<Storage>> {
        let mut hosts: BTreeMap<NodeId, BTreeSet<Storage>> = BTreeMap::new();
        for Service { spec, .. } in &self.members {
            let claims = self.state.claims_of_service(&spec.name).filter(|claim| claim.counts_for(spec));
            let claims = claims.filter(|claim| matches!(claim.of.slot, Slot::Replica(n) if n <= replicas(spec).max(1)));
            for data in claims.filter_map(|claim| claim.data.as_ref()) {
                if !data.storage.volume().is_some_and(|volume| is_shared_volume(volume.as_str(), self.state)) {
                    hosts.entry(data.node).or_default().insert(data.storage.clone());
                }
            }
        }
        hosts
    }
}

pub(crate) fn replicas(spec: &ServiceSpec) -> u32 {
    match spec.mode {
        Mode::Replicated { replicas } => replicas,
        Mode::Global => 0,
    }
}

/// The mounts whose files a task finds on one host only. A path that no host has checked yet counts as such.
pub(crate) fn local_mounts<'s>(spec: &'s ServiceSpec, state: &'s State) -> impl Iterator<Item = &'s Mount> {
    let is_local = |mount: &&Mount| match (mount.kept_source(), mount.host_source()) {
        (Some(_), _) if ONE_HOST.is_on(&mount.volume.labels) => true,
        (Some(volume), _) => !ContainerSpec::is_template(volume) && !is_shared_volume(volume, state),
        (None, Some(path)) => {
            let mut found = state.paths.keys().filter_map(|node| state.host_path(*node, mount));
            !ContainerSpec::is_template(path)
                && !mount.volume.anywhere
                && mount.bind.data.map_or(!is_of_system(path), |kind| kind == DataKind::Local)
                && found.all(|it| !it.exists || it.kind == DataKind::Local)
        }
        (None, None) => false,
    };
    spec.mounts().filter(|_| spec.mode != Mode::Global).filter(is_local)
}

/// Whether two local mounts show the same files. Directories that nobody writes to may be alike on every host.
pub(crate) fn overlap(a: &Mount, b: &Mount) -> bool {
    match (a.host_source().map(Path::new), b.host_source().map(Path::new)) {
        (Some(x), Some(y)) => !(a.read_only && b.read_only) && (x.starts_with(y) || y.starts_with(x)),
        (None, None) => a.source == b.source,
        (Some(_), None) | (None, Some(_)) => false,
    }
}

pub(crate) fn hosts_with_volume<'s>(mount: &'s Mount, state: &'s State) -> impl Iterator<Item = NodeId> {
    let name = mount.kept_source().and_then(|name| name.parse::<VolumeName>().ok());
    let hosts = state.volumes.iter().filter(move |(_, has)| name.as_ref().is_some_and(|name| has.contains_key(name)));
    hosts.map(|(node, _)| *node)
}

/// Whether some host has a volume of this name on a file system that others may reach.
fn is_shared_volume(name: &str, state: &State) -> bool {
    let Ok(name) = name.parse::<VolumeName>() else { return false };
    let is_shared = |backing: &Backing| backing.may_be_shared() && backing.kind != "none";
    state.volumes.values().any(|has| has.get(&name).is_some_and(|it| it.as_ref().is_some_and(is_shared)))
}
