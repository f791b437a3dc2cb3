//! Where the data of a service is. A volume is on one host, so a task that needs its data has to run there.
//!
//! Each replica has its own copy of a volume, on its own host. A slot returns to the host where its last task ran. A slot
//! without such a host takes over a copy that no other slot of the service returns to: the service may have been removed and
//! created again. If there is none, the slot begins with an empty volume, on any host. Tasks of global services never leave
//! their hosts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use shoal_common::{
    NodeId,
    service::{Backing, HostVolumes, Mount, VolumeName},
    task::Slot,
};
use shoal_state::{Node, Service, State, Table};
use shoal_template::Template;

use super::{
    filter::Refusal,
    sentence::{Tally, clause},
};
use crate::{board::Board, place::Place};

#[derive(Debug, Default)]
pub(crate) struct Data<'v> {
    /// The host to which each slot returns.
    homes: BTreeMap<Slot, NodeId>,
    /// Hosts with data to which no slot returns, and how many of the volumes they have.
    free: BTreeMap<NodeId, usize>,
    /// If each slot has volumes with names of its own.
    own: Option<Own<'v>>,
}

/// Volumes whose names are templates with the number of the slot.
#[derive(Debug)]
struct Own<'v> {
    service: &'v Service,
    there: &'v Table<NodeId, Arc<HostVolumes>>,
}

impl<'v> Data<'v> {
    /// `places`: the slots of the service that stay.
    pub(crate) fn of<'s, 'a: 's>(
        service: &'v Service,
        places: impl Iterator<Item = &'s Place<'s, 'a>>,
        state: &'v State,
    ) -> Self {
        let volumes = volumes(service, Slot::Replica(1));
        if volumes != self::volumes(service, Slot::Replica(2)) {
            return Self { own: Some(Own { service, there: &state.volumes }), ..Self::default() };
        }
        if volumes.is_empty() {
            return Self::default();
        }
        let mut free = with_any(&volumes, &state.volumes);
        let home = |place: &Place<'_, 'a>| {
            let nodes = place.history().iter().rev().filter_map(|seen| seen.task.node);
            Some((place.slot(), nodes.into_iter().find(|node| free.contains_key(node))?))
        };
        let homes: BTreeMap<Slot, NodeId> = places.filter_map(home).collect();
        free.retain(|node, _| !homes.values().any(|home| home == node));
        Self { homes, free, own: None }
    }

    /// The only hosts on which the next task of the slot may run. `None`: any.
    pub(crate) fn hosts(&self, slot: Slot) -> Option<BTreeSet<NodeId>> {
        if let Some(home) = self.homes.get(&slot) {
            return Some([*home].into());
        }
        let own = self.own.as_ref().map(|own| with_any(&volumes(own.service, slot), own.there));
        let free = own.as_ref().unwrap_or(&self.free);
        let most = free.values().max()?;
        Some(free.iter().filter(|(_, n)| *n == most).map(|(node, _)| *node).collect())
    }

    /// From now on, the slot returns to this host.
    pub(crate) fn take(&mut self, slot: Slot, node: NodeId) {
        self.free.remove(&node);
        self.homes.insert(slot, node);
    }

    /// `waits for host w1, which has volume data and is drained`.
    pub(crate) fn sentence(
        &self,
        slot: Slot,
        refused: &[(&Node, Refusal)],
        board: &Board<'_>,
        service: &Service,
    ) -> String {
        let volumes = volumes(service, slot);
        let names: Vec<&str> = volumes.iter().map(|volume| volume.as_str()).collect();
        let volumes = format!("volume{} {}", if names.len() == 1 { "" } else { "s" }, names.join(", "));
        let why = |(node, refusal): &(&Node, Refusal)| {
            clause(*refusal, Tally { nodes: 1, most_left: board.left(node) }, service)
        };
        match refused {
            [one] => format!("waits for host {}, which has {volumes} and {}", one.0.description.hostname, why(one)),
            several => {
                let each = several.iter().map(|one| format!("{} {}", one.0.description.hostname, why(one)));
                format!("waits for a host that has {volumes}: {}", each.collect::<Vec<_>>().join(", "))
            }
        }
    }
}

/// The named volumes of a slot's tasks. A template that needs the values of a host has no name here, and ties no task.
fn volumes(service: &Service, slot: Slot) -> BTreeSet<VolumeName> {
    let containers = service.spec.sidecars.iter().map(|sidecar| &sidecar.container).chain([&service.spec.container]);
    let mounts: Vec<&Mount> = containers.flat_map(|container| &container.mounts).collect();
    let named = mounts.iter().filter_map(|mount| mount.kept_volume()).cloned();
    let filled = mounts.iter().filter_map(|mount| mount.kept_template()).filter_map(|name| {
        let name = Template::parse(name).and_then(|template| template.render(&facts(service, slot)));
        name.ok()?.parse().ok()
    });
    named.chain(filled).collect()
}

/// As on the host (`agent/src/tasks/template.rs`), without what only it knows.
fn facts(service: &Service, slot: Slot) -> serde_json::Value {
    let (id, spec) = (service.id.to_string(), &service.spec);
    serde_json::json!({
        "Service": { "ID": id, "Name": spec.name.as_str(), "Labels": spec.labels },
        "Task": { "Name": format!("{}.{slot}", spec.name), "Slot": slot.to_string() },
    })
}

/// How many of these volumes each host has, if it has any.
fn with_any(volumes: &BTreeSet<VolumeName>, there: &Table<NodeId, Arc<HostVolumes>>) -> BTreeMap<NodeId, usize> {
    let count = |(node, has): (&NodeId, &Arc<HostVolumes>)| {
        let is_there = |volume: &&VolumeName| {
            has.get(*volume).is_some_and(|backing| backing.as_ref().is_none_or(Backing::is_of_one_host))
        };
        (*node, volumes.iter().filter(is_there).count())
    };
    there.iter().map(count).filter(|(_, n)| *n > 0).collect()
}
