//! How claims begin, move and end.

use shoal_common::{
    Name, NodeId, TaskId, Timestamp,
    data::{SlotName, VolumeInstanceId},
    service::{Backing, VolumeName},
};
use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, not_found};
use crate::{
    command::DataChange,
    reply::{Outcome, Rejection, Reply},
    state::{Claim, ClaimKey, Data, MoveLease, State},
};

/// How many claims of removed services one volume instance keeps; the newest stay. Without a limit they would pile up,
/// because pipelines create services with new names on one cache volume.
const UNUSED_CLAIMS_MAX: usize = 100;

impl State {
    /// Claims the volumes of a task for its slot. Returns whether the task had not claimed them before.
    pub(super) fn claim(&mut self, task: TaskId, volumes: &BTreeMap<String, VolumeName>) -> bool {
        let unclaimed = self.tasks.get(&task).filter(|task| !task.has_claimed);
        let Some((of, node)) = unclaimed.and_then(|task| Some((task.slot_name(), task.node?))) else { return false };
        for (source, volume) in volumes {
            let backing = self.volumes.get(&node).and_then(|volumes| volumes.get(volume));
            let is_local = backing.is_some_and(|backing| backing.as_ref().is_none_or(Backing::is_of_one_host));
            let has_one =
                self.claim_for(&of, source).and_then(|c| c.data.as_ref()).is_some_and(|d| d.volume == *volume);
            if is_local && !has_one {
                let (instance, host) = (self.instance_on(node, volume), self.hostname(node));
                self.set_claim(&of, source, Some(Data { volume: volume.clone(), instance, node, host, lease: None }));
            }
        }
        self.change_task(task, |task| task.has_claimed = true)
    }

    pub(super) fn end_move_lease(&mut self, id: u64, until: Timestamp) -> bool {
        let lease = self.claims.get(&id).and_then(|claim| claim.data.as_ref()?.lease);
        let ends = lease.is_some_and(|lease| lease.until <= until);
        if ends {
            self.change_claim(id, |_, data| data.lease = None);
        }
        ends
    }

    pub(super) fn change_data(&mut self, entry: Entry, change: &DataChange) -> Outcome {
        match change {
            DataChange::Abandon { slot, volume } => self.abandon(slot, volume.as_ref())?,
            DataChange::Lease { token, node, volumes, renews } => {
                let lease = Some(MoveLease { token: *token, until: entry.at + MoveLease::LIFE });
                let is_free =
                    |leased: Option<MoveLease>| !renews && leased.is_none_or(|leased| leased.until <= entry.at);
                for id in self.claims_of_move(*token, *node, volumes, is_free)? {
                    self.change_claim(id, |_, data| data.lease = lease);
                }
            }
            DataChange::Release { token, node } => {
                let leased =
                    self.claims_on(*node).filter(|(_, data)| data.lease.is_some_and(|lease| lease.token == *token));
                for id in leased.map(|(claim, _)| claim.id).collect::<Vec<_>>() {
                    self.change_claim(id, |_, data| data.lease = None);
                }
            }
            DataChange::Move { token, from, to, instances } => {
                self.nodes.get(to).filter(|node| !node.left).ok_or_else(|| not_found("node", to))?;
                for id in self.claims_of_move(*token, *from, &instances.keys().cloned().collect(), |_| false)? {
                    self.change_claim(id, |state, data| {
                        (data.instance, data.lease) = (instances.get(&data.volume).copied(), None);
                        (data.node, data.host) = (*to, state.hostname(*to));
                    });
                }
            }
        }
        Ok(Reply::Done)
    }

    /// The claims on these volumes of the node. Each must be leased to `token`, or be free.
    fn claims_of_move(
        &self,
        token: u64,
        node: NodeId,
        volumes: &BTreeSet<VolumeName>,
        is_free: impl Fn(Option<MoveLease>) -> bool,
    ) -> Result<Vec<u64>, Rejection> {
        let moved = self.claims_on(node).filter(|(_, data)| volumes.contains(&data.volume) && self.is_present(data));
        let checked = moved.map(|(claim, data)| match data.lease {
            Some(lease) if lease.token == token => Ok(claim.id),
            lease if is_free(lease) => Ok(claim.id),
            Some(_) => Err(Rejection::VolumeMoves { volume: data.volume.to_string() }),
            None => Err(Rejection::MoveOvertaken { volume: data.volume.to_string(), slot: claim.of.to_string() }),
        });
        checked.collect()
    }

    fn abandon(&mut self, of: &SlotName, volume: Option<&VolumeName>) -> Result<(), Rejection> {
        let service = self.services.named(of.service.as_str());
        let live = service.and_then(|service| self.tasks.get(self.slots.get(&(service.id, of.slot))?));
        if let Some(node) = live.and_then(|task| task.node) {
            return Err(Rejection::DataInUse { slot: of.to_string(), host: self.node_name(node) });
        }
        let is_meant = |source: &str, data: Option<&Data>| {
            volume.is_none_or(|volume| source == volume.as_str() || data.is_some_and(|data| data.volume == *volume))
        };
        let claimed = self.claims_of_slot(of.clone()).filter(|claim| is_meant(&claim.source, claim.data.as_ref()));
        let mut sources: BTreeSet<String> = claimed.map(|claim| claim.source.clone()).collect();
        // Include the service's mounts: a slot without a claim may be waiting for a volume instance that nobody has claimed.
        let mounts = service.filter(|_| live.is_some()).into_iter().flat_map(|service| service.spec.mounts());
        sources.extend(mounts.filter_map(|m| m.kept_source()).filter(|s| is_meant(s, None)).map(str::to_owned));
        if sources.is_empty() {
            return Err(not_found("data of", volume.map_or_else(|| of.to_string(), |v| format!("{of} in volume {v}"))));
        }
        for source in sources {
            match self.claim_for(of, &source).map(|claim| claim.id) {
                Some(id) if self.services.named(of.service.as_str()).is_none() => drop(self.claims.remove(&id)),
                Some(_) | None => self.set_claim(of, &source, None),
            }
        }
        Ok(())
    }

    /// Drops the claims of a removed service that are no longer needed, such as those for abandoned data.
    pub(super) fn trim_claims(&mut self, service: &Name) {
        let claims = || self.claims_of_service(service);
        let mut ended: Vec<u64> = claims().filter(|claim| claim.data.is_none()).map(|claim| claim.id).collect();
        let instances: BTreeSet<VolumeInstanceId> =
            claims().filter_map(|claim| claim.data.as_ref()?.instance).collect();
        for instance in instances {
            let on_instance = self.claims.with(ClaimKey::Instance(instance));
            let unused: Vec<u64> = on_instance
                .filter(|claim| claim.of.service != *service && !self.is_used(claim))
                .map(|c| c.id)
                .collect();
            ended.extend(unused.into_iter().rev().skip(UNUSED_CLAIMS_MAX));
        }
        for id in ended {
            self.claims.remove(&id);
        }
    }

    fn claim_for(&self, of: &SlotName, source: &str) -> Option<&Claim> {
        self.claims_of_slot(of.clone()).find(|claim| claim.source == source)
    }

    fn set_claim(&mut self, of: &SlotName, source: &str, data: Option<Data>) {
        let id = self.claim_for(of, source).map(|claim| claim.id).unwrap_or_else(|| self.next_id());
        self.claims.insert(id, Claim { id, of: of.clone(), source: source.to_owned(), data });
    }

    pub(super) fn change_claim(&mut self, id: u64, change: impl FnOnce(&Self, &mut Data)) {
        let Some(mut claim) = self.claims.get(&id).cloned() else { return };
        if let Some(data) = &mut claim.data {
            change(self, data);
        }
        self.claims.insert(id, claim);
    }
}
