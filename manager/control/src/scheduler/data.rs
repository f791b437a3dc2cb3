//! Where the data of a service is. A volume or a local directory is on one host, so a task that needs its data has to
//! run there.
//!
//! A slot that has run has claims ([`shoal_state::Claim`]), and runs only where the claimed data is. A slot without
//! claims looks for volumes of the right name, which a user may have imported or an earlier release created, and for
//! directories that its mounts would otherwise create. It looks first on the host of its last task, and then on hosts
//! where no other slot of the service has its data. If there are none, the slot begins without data.

use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{
    NodeId, ServiceId,
    data::{SlotName, Storage},
    directory::{DataKind, HostPath},
    name::Labels,
    service::{Backing, Mode, Mount, VolumeName},
    task::Slot,
};
use shoal_state::{Node, Service, State, Task};
use shoal_template::{Budget, Template};

use super::{
    filter::{Refusal, unmet},
    sentence::{Tally, clause},
    shares, sharing, together,
};
use crate::{board::Board, history::SlotHistory};

#[derive(Debug)]
pub(crate) struct Data<'v> {
    service: &'v Service,
    state: &'v State,
    /// Whether each slot has volumes with its own names.
    is_per_slot: bool,
    /// The hosts of slots without claims.
    homes: BTreeMap<Slot, NodeId>,
    /// The hosts with volumes that no slot uses, and how many of the volumes each has.
    free: BTreeMap<NodeId, usize>,
    /// The host of each slot that has data but currently no task there.
    resting: BTreeMap<Slot, NodeId>,
    /// The volumes that slots on one host would write to together, if there are enough hosts to avoid that.
    apart: Vec<VolumeName>,
    /// The hosts that have volumes without a name which no slot claims.
    unnamed: BTreeMap<Slot, BTreeSet<NodeId>>,
    /// The volumes whose file system only hosts know, each with the hosts that have it. Any other would make an empty one.
    defined: Vec<(VolumeName, BTreeSet<NodeId>)>,
    /// See [`shares::mount_points`].
    mount_points: BTreeMap<NodeId, usize>,
    are_shares_unchecked: bool,
}

impl<'v> Data<'v> {
    /// `histories` are the slots of the service that stay.
    pub(crate) fn of<'s, 'a: 's>(
        service: &'v Service,
        histories: impl Iterator<Item = &'s SlotHistory<'s, 'a>>,
        state: &'v State,
    ) -> Self {
        let volumes = volumes(service, Slot::Replica(1));
        let is_per_slot = volumes != self::volumes(service, Slot::Replica(2));
        let (homes, free, resting, apart) = Default::default();
        let mut data = Self {
            service,
            state,
            is_per_slot,
            homes,
            free,
            resting,
            apart,
            unnamed: crate::unnamed::hosts(service, state, &|node| unmet(node, &service.spec.placement).is_none()),
            defined: defined_by_hosts(service, state),
            mount_points: shares::mount_points(&service.spec, state),
            are_shares_unchecked: shares::are_unchecked(&service.spec, state),
        };
        if !state.may_have_data(&service.spec) {
            return data;
        }
        let histories: Vec<&SlotHistory<'s, 'a>> = histories.collect();
        // A task that has run before its host checked its directories may have data there.
        let unsure = histories.iter().flat_map(|history| history.tasks()).filter(|view| is_unsure(view.task, state));
        data.homes.extend(unsure.filter_map(|view| Some((view.task.slot, view.node?.id))));
        if is_per_slot {
            return data;
        }
        if let Mode::Replicated { replicas: replicas @ 2.. } = service.spec.mode
            && together::Group::of(service, state).is_none()
            && sharing::hosts(state, &service.spec) >= replicas as usize
        {
            let written = service.spec.mounts().filter(|mount| !mount.read_only);
            data.apart = written.filter_map(|mount| mount.kept_source()?.parse().ok()).collect();
        }
        let claims = state.claims_of_service(&service.spec.name);
        let claims = claims.filter(|claim| !claim.of.is_global() && claim.counts_for(&service.spec));
        data.resting = claims.filter_map(|claim| Some((claim.of.slot, claim.data.as_ref()?.node))).collect();
        let claimed = data.resting.clone();
        data.free = with_any(&volumes, state);
        for node in with_directories(service, state).filter(|node| !data.mount_points.contains_key(node)) {
            *data.free.entry(node).or_default() += 1;
        }
        for history in histories {
            let mut nodes = history.tasks().iter().rev().filter_map(|view| view.task.node);
            if claimed.contains_key(&history.slot()) {
                if history.current().is_some_and(|view| !view.is_pending()) {
                    data.resting.remove(&history.slot());
                }
            } else if !data.has_abandoned(history.slot())
                && let Some(home) = nodes.find(|node| data.free.contains_key(node))
            {
                data.homes.insert(history.slot(), home);
            }
        }
        for node in claimed.values().chain(data.homes.values()) {
            data.free.remove(node);
        }
        data
    }

    /// The only hosts on which the next task of the slot may run, or `None` for any host. An error says why it may run
    /// nowhere.
    pub(crate) fn hosts(&self, slot: Slot) -> Result<Option<BTreeSet<NodeId>>, String> {
        let fits = |id| {
            let node = self.state.nodes.get(&id);
            node.is_some_and(|it| super::filter::standing(self.state, it, &self.service.spec.placement).is_ok())
        };
        let beside_base = || crate::one_off::host(self.service, self.state, fits).map(|node| [node].into());
        let mut hosts = self.hosts_with_data(slot)?.or_else(beside_base);
        for (volume, with_it) in self.defined.iter().filter(|_| !self.has_abandoned(slot)) {
            let both = hosts.as_ref().map_or_else(|| with_it.clone(), |hosts| hosts & with_it);
            if let Some(lacking) = hosts.iter().flatten().next().filter(|_| both.is_empty()) {
                let host = self.state.hostname(*lacking);
                return Err(format!(
                    "waits for volume {volume} on {host}, which has its other data: create it there with the options that \
                     it has on other hosts"
                ));
            }
            hosts = Some(both);
        }
        Ok(hosts)
    }

    fn hosts_with_data(&self, slot: Slot) -> Result<Option<BTreeSet<NodeId>>, String> {
        if !self.state.may_have_data(&self.service.spec) {
            // It may read a directory to which another service writes.
            let tied = || together::host(self.service, self.state, false).map(|node| [node].into());
            return Ok(self.unnamed.get(&slot).cloned().or_else(tied));
        }
        if let Some(node) = self.claimed(slot)? {
            return Ok(Some([node].into()));
        }
        let has_abandoned = self.has_abandoned(slot);
        let counts = |node: &NodeId| !has_abandoned || self.takes_tasks(*node);
        let unnamed = BTreeSet::from_iter(self.unnamed.get(&slot).into_iter().flatten().copied().filter(counts));
        if !unnamed.is_empty() {
            return Ok(Some(unnamed));
        }
        if let Some(home) = self.homes.get(&slot) {
            return Ok(Some([*home].into()));
        }
        if self.are_shares_unchecked {
            return Err("waits until the hosts have checked the paths of its mounts".to_owned());
        }
        if let Some(node) = together::host(self.service, self.state, has_abandoned) {
            return Ok(Some([node].into()));
        }
        let own = self.is_per_slot.then(|| with_any(&volumes(self.service, slot), self.state));
        let free = || own.as_ref().unwrap_or(&self.free).iter().filter(|(node, _)| counts(node));
        let most = free().map(|(_, n)| *n).max();
        let hosts: Option<BTreeSet<NodeId>> =
            most.map(|most| free().filter(|(_, n)| **n == most).map(|(node, _)| *node).collect());
        match &hosts {
            // Several hosts have a volume of this name. The user may have restored one, and the others may be outdated.
            Some(hosts) if has_abandoned && hosts.len() > 1 && !volumes(self.service, slot).is_empty() => {
                let nodes = hosts.iter().filter_map(|node| self.state.nodes.get(node));
                let names: Vec<&str> = nodes.map(|node| node.description.hostname.as_str()).collect();
                Err(format!(
                    "waits for a choice: {} have a volume that it could start with; remove the others",
                    names.join(", ")
                ))
            }
            Some(_) | None => Ok(hosts),
        }
    }

    /// Refuses the empty mount point of a share, unless the slot's data is on that node.
    pub(crate) fn check_shares(&self, slot: Slot, node: NodeId) -> Result<(), Refusal> {
        let is_free = |_: &&usize| self.hosts_with_data(slot) == Ok(None);
        self.mount_points.get(&node).filter(is_free).map_or(Ok(()), |index| Err(Refusal::Unmounted(*index)))
    }

    /// Checks a node that was chosen without regard to the slot's data, as that of a global service is.
    pub(crate) fn check_is_on(&self, slot: Slot, node: NodeId) -> Result<(), String> {
        let elsewhere = self.claimed(slot)?.filter(|has| *has != node).and_then(|has| self.state.nodes.get(&has));
        let Some(host) = elsewhere.map(|other| &other.description.hostname) else { return Ok(()) };
        Err(format!(
            "waits for its data, which is on host {host}; 'shoal volume abandon {}' gives it up",
            self.name(slot)
        ))
    }

    /// The host that has all data that the slot has claimed. `None` if it has claimed none.
    fn claimed(&self, slot: Slot) -> Result<Option<NodeId>, String> {
        let name = self.name(slot);
        let mut first: Option<&shoal_state::Data> = None;
        for data in self.state.data_of(name.clone(), &self.service.spec) {
            let shoal_state::Data { storage, host, node, lease, .. } = data;
            let (what, reported) = (storage.described(), self.state.volumes.get(node));
            let is_checked = |path: &String| self.state.paths.get(node).is_some_and(|paths| paths.contains_key(path));
            let why = match first {
                _ if lease.is_some() => return Err(format!("waits for {what}, which is being moved")),
                _ if self.state.nodes.get(node).is_none_or(|node| node.left) => match self.state.has_host_named(host) {
                    true => {
                        format!("its host {host} was replaced by a new node of that name, which does not report it")
                    }
                    false => format!("its host {host} is not in the cluster, and has to join again"),
                },
                _ if !self.state.is_present(data) && self.is_replaced(*node, storage.volume()) => {
                    return Err(format!(
                        "waits for the restored {what}: {host} puts it in place once no container has the old one; \
                         'shoal doctor' says if that fails"
                    ));
                }
                _ if !self.state.is_present(data) => match storage {
                    Storage::Directory(path) if !is_checked(path) => format!("host {host} has not checked it yet"),
                    Storage::Volume(name) if reported.is_some_and(|volumes| volumes.contains_key(name)) => {
                        format!("host {host} has another volume of this name now")
                    }
                    Storage::Volume(_) | Storage::Directory(_) => format!("host {host} no longer has it"),
                },
                Some(other) if other.node != *node => {
                    format!("it is on host {host}, and {} is on host {}", other.storage.described(), other.host)
                }
                Some(_) | None => {
                    first = Some(data);
                    continue;
                }
            };
            let restore = storage.volume().map(|_| self.restore_first(slot)).unwrap_or_default();
            let abandon = format!("{restore}'shoal volume abandon {name} {storage}' gives the data up");
            return Err(match self.namesake(data) {
                Some(host) => format!(
                    "waits for {what}: {why}; {abandon}, and starts with the volume of this name on {host}, to which it \
                     may have moved"
                ),
                None => format!("waits for {what}: {why}; {abandon}{}", copy_first(storage.volume().is_some())),
            });
        }
        Ok(first.map(|data| data.node))
    }

    /// If the claimed volume is missing: the one host that has an unused volume of the same name.
    fn namesake(&self, data: &shoal_state::Data) -> Option<&str> {
        let volume = data.storage.volume()?;
        let own = self.is_per_slot.then(|| with_any(&[volume.clone()].into(), self.state));
        let mut nodes = own.as_ref().unwrap_or(&self.free).keys().filter(|node| **node != data.node);
        let only = nodes.next().filter(|_| nodes.next().is_none() && !self.state.is_present(data))?;
        Some(&self.state.nodes.get(only)?.description.hostname)
    }

    /// The hosts on which a new slot would share the data of another slot that has no task at the moment.
    pub(crate) fn resting(&self) -> impl Iterator<Item = NodeId> {
        self.resting.values().copied()
    }

    /// Whether a new slot must not go to this node if another slot is there, because they would write to one volume.
    pub(crate) fn is_exclusive(&self, node: NodeId) -> bool {
        let backing = |volume| self.state.volumes.get(&node).and_then(|volumes| volumes.get(volume)?.as_ref());
        self.apart.iter().any(|volume| backing(volume).is_none_or(Backing::is_of_one_host))
    }

    /// Records that the slot's data is on this host from now on.
    pub(crate) fn take(&mut self, slot: Slot, node: NodeId) {
        self.free.remove(&node);
        self.homes.insert(slot, node);
    }

    /// Says why the slot waits, and what the user can do: `waits for host w1, which has volume data and is drained`.
    pub(crate) fn sentence(&self, slot: Slot, refused: &[(&Node, Refusal)], board: &Board<'_>) -> String {
        let mut volumes = volumes(self.service, slot);
        let unnamed = self.state.unnamed_claims(self.name(slot)).filter(|(_, it, _)| it.counts_for(&self.service.spec));
        volumes.extend(unnamed.filter_map(|(.., data)| data.storage.volume().cloned()));
        let names: Vec<&str> = volumes.iter().map(|volume| volume.as_str()).collect();
        let mounts = self.service.spec.mounts().filter(|mount| mount.kept_source().is_none());
        let directories: Vec<&str> = mounts.filter_map(Mount::claimed_source).collect();
        let listed = |one, several, names: &[&str]| {
            (!names.is_empty())
                .then(|| format!("{} {}", if names.len() == 1 { one } else { several }, names.join(", ")))
        };
        let volumes = listed("volume", "volumes", &names).or_else(|| listed("directory", "directories", &directories));
        let volumes = volumes.unwrap_or_else(|| "its anonymous volume".to_owned());
        let why = |(node, refusal): &(&Node, Refusal)| {
            clause(*refusal, Tally { nodes: 1, most_left: board.left(node, None) }, self.service)
        };
        let waits = match refused {
            [one] => format!("waits for host {}, which has {volumes} and {}", one.0.description.hostname, why(one)),
            several => {
                let each = several.iter().map(|one| format!("{} {}", one.0.description.hostname, why(one)));
                format!("waits for a host that has {volumes}: {}", each.collect::<Vec<_>>().join(", "))
            }
        };
        let abandon = format!("'shoal volume abandon {}' gives", self.name(slot));
        match refused.first().map(|(_, refusal)| refusal) {
            Some(Refusal::Down) => {
                format!("{waits}; {}{abandon} the data up{}", self.restore_first(slot), copy_first(!names.is_empty()))
            }
            Some(Refusal::Drained | Refusal::Constraint(_)) if names.is_empty() => format!(
                "{waits}; {abandon} it up once the task has stopped, and the mount option bind-data=shared or none says \
                 that it ties no task"
            ),
            Some(Refusal::Drained | Refusal::Constraint(_)) => {
                format!("{waits}; 'shoal volume move' moves the data, {abandon} it up")
            }
            Some(_) | None => waits,
        }
    }

    /// The remedy for lost data that comes before all others, if the slot has snapshots.
    fn restore_first(&self, slot: Slot) -> String {
        let name = self.name(slot);
        let snapshots = &self.state.snapshots;
        let is_lost_with_cluster = self.state.is_lost_with_cluster(&name);
        let has_failed = snapshots.slots.get(&name).is_some_and(|it| it.restore.error.is_some());
        match snapshots.order_of(&name).filter(|order| order.assigned.is_fetch()) {
            Some(_) => "a snapshot of it is being restored; ".to_owned(),
            None if !self.state.may_have_snapshots(&name) => String::new(),
            None if has_failed => format!("'shoal snapshot restore {name}' has failed, and 'shoal doctor' says why; "),
            None if is_lost_with_cluster && !self.state.is_loss_confirmed() => {
                "if it is lost, 'shoal snapshot recover' restores all tasks that wait for such hosts; ".to_owned()
            }
            None => format!("'shoal snapshot restore {name}' brings its newest snapshot back; "),
        }
    }

    fn is_replaced(&self, node: NodeId, volume: Option<&VolumeName>) -> bool {
        volume.is_some_and(|volume| is_replaced(self.state, node, volume))
    }

    fn has_abandoned(&self, slot: Slot) -> bool {
        let mut claims = self.state.claims_of_slot(self.name(slot));
        claims.any(|claim| claim.data.is_none() && claim.counts_for(&self.service.spec))
    }

    fn takes_tasks(&self, node: NodeId) -> bool {
        let standing = |node| super::filter::standing(self.state, node, &self.service.spec.placement);
        self.state.nodes.get(&node).is_some_and(|node| standing(node).is_ok())
    }

    fn name(&self, slot: Slot) -> SlotName {
        SlotName { service: self.service.spec.name.clone(), slot }
    }
}

/// How a user brings a copy of lost data, before abandoning the original.
fn copy_first(is_volume: bool) -> &'static str {
    match is_volume {
        true => ", so bring a copy with 'shoal volume import' first",
        false => ", so put a copy on another host first",
    }
}

/// Whether the task has run, and cannot claim its directories yet because its host has not checked them.
pub(crate) fn is_unsure(task: &Task, state: &State) -> bool {
    let node = task.node.filter(|node| !task.has_claimed && task.has_run() && state.nodes.contains_key(node));
    node.is_some_and(|node| state.local_directories(node, task.spec.mounts()).is_none())
}

/// The hosts that already have a local directory which the service would create elsewhere, once for each directory.
fn with_directories<'v>(service: &'v Service, state: &'v State) -> impl Iterator<Item = NodeId> {
    let created = service.spec.mounts().filter(|mount| mount.bind.create_source);
    let created = created.filter(|mount| mount.claimed_source().is_some_and(|it| Some(it) == mount.checked_path()));
    let local = Some(HostPath { exists: true, kind: DataKind::Local });
    created
        .flat_map(move |mount| state.paths.keys().copied().filter(move |node| state.host_path(*node, mount) == local))
}

/// The volumes that the spec only names, and that a user has created on some host for a path or a network file system.
fn defined_by_hosts(service: &Service, state: &State) -> Vec<(VolumeName, BTreeSet<NodeId>)> {
    let named = service.spec.mounts().filter(|mount| mount.volume.backing.is_none());
    let names = named.filter_map(|mount| mount.kept_source()?.parse::<VolumeName>().ok());
    let with_hosts = |name: VolumeName| {
        let found = || state.volumes.iter().filter_map(|(node, has)| Some((*node, has.get(&name)?.as_ref())));
        let is_defined = found().any(|(_, backing)| backing.is_some_and(Backing::may_be_shared));
        is_defined.then(|| (name.clone(), found().map(|(node, _)| node).collect()))
    };
    names.filter_map(with_hosts).collect()
}

/// The volumes that a replacement of this task must find again, by their sources.
pub(crate) fn volumes_of_task(task: &Task) -> BTreeMap<String, VolumeName> {
    named(task.spec.mounts(), task.service, &task.slot_name(), &task.spec.labels)
}

fn volumes(service: &Service, slot: Slot) -> BTreeSet<VolumeName> {
    let name = SlotName { service: service.spec.name.clone(), slot };
    named(service.spec.mounts(), service.id, &name, &service.spec.labels).into_values().collect()
}

/// Evaluates volume templates as the host does (`agent/src/tasks/template.rs`). A template that needs the values of a
/// host or of a single task is skipped, and ties no task to a host.
fn named<'m>(
    mounts: impl Iterator<Item = &'m Mount>,
    service: ServiceId,
    slot: &SlotName,
    labels: &Labels,
) -> BTreeMap<String, VolumeName> {
    let filled = |source: &str| {
        let facts = serde_json::json!({
            "Service": { "ID": service.to_string(), "Name": slot.service.as_str(), "Labels": labels },
            "Task": { "Name": slot.to_string(), "Slot": slot.slot.to_string() },
        });
        Template::parse(source)
            .and_then(|template| template.render_within(&facts, &mut Budget::of_name()))
            .ok()?
            .parse()
            .ok()
    };
    let sources = mounts.filter_map(Mount::kept_source);
    sources.filter_map(|source| Some((source.to_owned(), source.parse().ok().or_else(|| filled(source))?))).collect()
}

/// Whether the node's volume of this name has been replaced by a restore, and is about to be renamed.
fn is_replaced(state: &State, node: NodeId, volume: &VolumeName) -> bool {
    let instance = state.instances.get(&node).and_then(|instances| instances.get(volume));
    instance.and_then(|it| state.snapshots.replaced.get(it)).is_some_and(|replaced| replaced.volume == *volume)
}

/// How many of these volumes each host has, if it has any.
fn with_any(volumes: &BTreeSet<VolumeName>, state: &State) -> BTreeMap<NodeId, usize> {
    let counts = state.volumes.iter().filter(|_| !volumes.is_empty()).map(|(node, has)| {
        let is_there = |volume: &&VolumeName| {
            has.get(*volume).is_some_and(|backing| backing.as_ref().is_none_or(Backing::is_of_one_host))
                && !is_replaced(state, *node, volume)
        };
        (*node, volumes.iter().filter(is_there).count())
    });
    counts.filter(|(_, n)| *n > 0).collect()
}
