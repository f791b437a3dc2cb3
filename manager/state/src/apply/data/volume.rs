//! The volumes and directories of hosts. They belong to their hosts; the state only knows where they are.

use shoal_common::{
    NodeId,
    data::{Storage, VolumeInstances},
    node::Liveness,
    task::Slot,
};
use std::sync::Arc;

use crate::{
    command::{PathsReport, VolumesReport},
    migration,
    reply::{Outcome, Reply},
    state::{Claim, ClaimKey, Data, State},
};

impl State {
    /// Ignores nodes that have left or were removed.
    pub(in crate::apply) fn note_volumes(&mut self, reports: &[VolumesReport]) {
        for VolumesReport { node, volumes, instances, removed, mounts } in reports {
            if self.nodes.get(node).is_none_or(|node| node.left) {
                continue;
            }
            let ended = removed.iter().flat_map(|instance| self.ended_by_removal(*node, *instance));
            for id in ended.collect::<Vec<_>>() {
                self.claims.remove(&id);
            }
            match volumes.is_empty() {
                true => drop(self.volumes.remove(node)),
                false => drop(self.volumes.insert(*node, Arc::new(volumes.clone()))),
            }
            let before = match instances.is_empty() {
                true => self.instances.remove(node),
                false => self.instances.insert(*node, Arc::new(instances.clone())),
            };
            self.follow_instances(*node, &before.unwrap_or_default(), instances);
            self.note_mounts(*node, mounts);
        }
    }

    /// Points claims to the volume instances that a node reports for the first time. The host may have joined again, or
    /// received the disk of another host.
    fn follow_instances(&mut self, node: NodeId, before: &VolumeInstances, now: &VolumeInstances) {
        let without_id = self.claims_on(node).filter(|(_, data)| data.instance.is_none());
        let mut found: Vec<_> =
            without_id.filter_map(|(claim, data)| Some((claim.id, *now.get(data.storage.volume()?)?))).collect();
        let is_down = |id: NodeId| self.nodes.get(&id).is_none_or(|node| node.liveness == Liveness::Down);
        // Clones have the same hostname, so only the address shows that a host has joined again before its old node is down.
        let place = |id: NodeId| self.nodes.get(&id).map(|it| (&it.description.hostname, it.description.control_addr));
        let is_same_host = |data: &Data| match self.level >= migration::KNOWS_MACHINES {
            true => place(data.node) == place(node),
            false => place(node).is_some_and(|(name, _)| *name == data.host),
        };
        for (volume, instance) in now.iter().filter(|(volume, instance)| before.get(*volume) != Some(*instance)) {
            // A cloned machine reports the same ids. The original keeps the claim for as long as it reports the volume.
            let follows = |data: &Data| {
                data.storage.volume() == Some(volume)
                    && (!self.is_present(data) || is_down(data.node) || is_same_host(data))
            };
            let claims = self
                .claims
                .with(ClaimKey::Instance(*instance))
                .filter(|claim| claim.data.as_ref().is_some_and(follows));
            found.extend(claims.map(|claim| (claim.id, *instance)));
        }
        for (id, instance) in found {
            self.change_claim(id, |state, data| {
                (data.instance, data.node, data.host) = (Some(instance), node, state.hostname(node));
            });
        }
    }

    /// A directory has no id. So if its node is gone, its claim passes to the host of the same name that has it.
    pub(in crate::apply) fn note_paths(&mut self, reports: &[PathsReport]) -> Outcome {
        let is_gone = |state: &Self, node: NodeId| state.nodes.get(&node).is_none_or(|node| node.left);
        let homeless = self.claims.values().filter_map(|claim| match claim.data.as_ref()? {
            Data { storage: Storage::Directory(path), node, host, .. } if is_gone(self, *node) => {
                Some((claim.id, host.clone(), path.clone()))
            }
            Data { .. } => None,
        });
        let homeless: Vec<_> = homeless.collect();
        for PathsReport { node, paths } in reports {
            if is_gone(self, *node) {
                continue;
            }
            match paths.is_empty() {
                true => drop(self.paths.remove(node)),
                false => drop(self.paths.insert(*node, Arc::new(paths.clone()))),
            }
            for (claim, host, path) in &homeless {
                if *host == self.hostname(*node) && self.has_directory(*node, path) {
                    self.change_claim(*claim, |_, data| data.node = *node);
                }
            }
        }
        Ok(Reply::Done)
    }

    /// Forgets the volumes of a node that has left or is being removed. The claims of its own slots in global services
    /// end. All other slots keep waiting for their data.
    pub(in crate::apply) fn forget_volumes_of(&mut self, node: NodeId) {
        self.volumes.remove(&node);
        self.instances.remove(&node);
        self.paths.remove(&node);
        for Claim { id, of, data, .. } in self.claims_on(node).map(|(claim, _)| claim.clone()).collect::<Vec<_>>() {
            let has_it = |instances: &VolumeInstances| {
                let claimed = data.as_ref().and_then(|data| data.storage.volume().zip(data.instance.as_ref()));
                claimed.is_some_and(|(volume, instance)| instances.get(volume) == Some(instance))
            };
            // Another machine that has reported the id while this node had the claim is a copy, with older data.
            let address = |state: &Self, id| state.nodes.get(&id).map(|it| it.description.control_addr);
            let may_inherit = |state: &Self, other| {
                state.level < migration::KNOWS_MACHINES || address(state, other) == address(state, node)
            };
            if of.slot == Slot::Node(node) {
                self.claims.remove(&id);
            } else if let Some(other) = self
                .instances
                .iter()
                .find(|(other, instances)| has_it(instances) && may_inherit(self, **other))
                .map(|(other, _)| *other)
            {
                self.change_claim(id, |state, data| (data.node, data.host) = (other, state.hostname(other)));
            }
        }
    }
}
