//! Records which services and containers reach no link-local address, where clouds keep a host's credentials.

use imbl::ordmap::DiffItem;
use shoal_common::{
    Level,
    user::{Principal, Right},
};
use std::sync::Arc;

use crate::{
    rights::{Object, Rights},
    state::{Container, State},
};

impl State {
    /// Only a creation blocks, so that no later change of a user or a grant cuts off what runs. A one-off is as its base.
    pub(in crate::apply) fn settle_link_local(&mut self, before: &State, caller: Option<Rights<'_>>) {
        if before.level < Level::V0_5 {
            return;
        }
        let blocks = |object: Object<'_>| caller.is_some_and(|caller| !caller.in_state(self).has(Right::Host, object));
        let mut services = Vec::new();
        for row in before.services.diff(&self.services) {
            match row {
                DiffItem::Add(id, service) => {
                    let base = self.base_of(&service.spec).and_then(|name| before.services.named(name.as_str()));
                    let is_blocked = base.map_or_else(|| blocks(service.into()), |base| base.blocks_link_local);
                    services.extend(is_blocked.then_some((*id, true)));
                }
                DiffItem::Update { old: (_, old), new: (id, new) } => {
                    let is_due = new.blocks_link_local && new.spec_version != old.spec_version;
                    let is_lifted = is_due && caller.is_some_and(|caller| self.lifts_block(caller, new.into()));
                    services.extend(is_lifted.then_some((*id, false)));
                }
                DiffItem::Remove(..) => {}
            }
        }
        let mut containers = Vec::new();
        for row in before.containers.diff(&self.containers) {
            let DiffItem::Add(_, container) = row else { continue };
            if blocks(container.as_ref().into()) {
                containers.push(Container { blocks_link_local: true, ..Container::clone(container) });
            }
        }
        for (id, is_blocked) in services {
            if let Some(service) = self.services.get_mut(&id) {
                service.blocks_link_local = is_blocked;
            }
        }
        for container in containers {
            self.containers.insert(container.id, Arc::new(container));
        }
    }

    /// Whether this caller's new version of a service ends its block. An admin acts for the users who may deploy the service, so
    /// that an admin's routine deploy gives a team nothing that it was not granted.
    fn lifts_block(&self, caller: Rights<'_>, service: Object<'_>) -> bool {
        let is_admin = |rights: Rights<'_>| rights.has(Right::Admin, Object::All);
        if !is_admin(caller) {
            return caller.in_state(self).has(Right::Host, service);
        }
        let users = self.users.keys().map(|id| self.rights(Principal::User(*id)));
        let mut team = users.filter(|user| !is_admin(*user) && user.has(Right::Deploy, service)).peekable();
        team.peek().is_some() && team.all(|user| user.has(Right::Host, service))
    }
}
