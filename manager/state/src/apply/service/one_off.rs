//! One-offs ([`shoal_common::one_off`]) borrow the claims of their base, and end with their stack.

use shoal_common::{Name, data::SlotName, service::ServiceSpec, task::Slot};

use crate::{
    apply::Entry,
    migration,
    reply::Rejection,
    rights::Object,
    state::{Claim, Service, State},
};

impl State {
    /// The name of a one-off's base, unless that belongs to another stack.
    pub fn base_of(&self, spec: &ServiceSpec) -> Option<Name> {
        let stack = |name: &str| self.owner_of(Object::Named(name)).map(|owner| owner.stack);
        let base = spec.one_off_of()?;
        base.parse().ok().filter(|_| stack(base).is_some() && stack(base) == stack(spec.name.as_str()))
    }

    /// Gives a new one-off the claims of its base's first slot. So it waits for that data as the slot would, and a move or a
    /// restore stops it. Volumes without a name are left out, as in Compose.
    pub(in crate::apply) fn borrow_claims(&mut self, spec: &ServiceSpec) {
        let Some(base) = self.base_of(spec) else { return };
        let first_slot = |service| SlotName { service, slot: Slot::Replica(1) };
        let claims = self.claims_of_slot(first_slot(base)).filter(|it| !it.is_unnamed() && it.counts_for(spec));
        for Claim { source, data, .. } in Vec::from_iter(claims.cloned()) {
            self.set_claim(&first_slot(spec.name.clone()), &source, data);
        }
    }

    /// Drops the claims of a removed one-off, except on data of which nothing else knows.
    pub(in crate::apply) fn return_claims(&mut self, spec: &ServiceSpec) {
        let is_borrowed = |claim: &&Claim| {
            claim.data.as_ref().is_some_and(|own| {
                self.claims_on(own.node).any(|(other, data)| other.of != claim.of && data.storage == own.storage)
            })
        };
        let claims = self.claims_of_service(&spec.name).filter(|_| spec.one_off_of().is_some());
        for id in Vec::from_iter(claims.filter(is_borrowed).map(|claim| claim.id)) {
            self.claims.remove(&id);
        }
    }

    /// A one-off stays after its end only for its output, which must not keep a user from removing what it has used.
    pub(in crate::apply) fn remove_ended_one_offs(
        &mut self,
        entry: Entry,
        uses_it: &dyn Fn(&ServiceSpec) -> bool,
    ) -> Result<(), Rejection> {
        let has_ended = |it: &&Service| {
            let mut placed = self.tasks_of_service(it.id).filter(|task| task.node.is_some()).peekable();
            placed.peek().is_some() && placed.all(|task| task.status.state.is_terminal())
        };
        let one_offs = self.services.values().filter(|it| it.spec.one_off_of().is_some() && uses_it(&it.spec));
        let ids =
            one_offs.filter(|_| self.level >= migration::RUNS_ONE_OFFS).filter(has_ended).map(|service| service.id);
        Vec::from_iter(ids).into_iter().try_for_each(|id| self.remove_service(entry, id).map(drop))
    }

    pub(in crate::apply) fn remove_one_offs(&mut self, entry: Entry, stack: &Name) -> Result<(), Rejection> {
        let is_of_it = |it: &&Service| it.spec.one_off_of().is_some() && it.owner.iter().any(|it| it.stack == *stack);
        let ids = Vec::from_iter(self.services.values().filter(is_of_it).map(|service| service.id));
        ids.into_iter().try_for_each(|id| self.remove_service(entry, id).map(drop))
    }
}
