//! Records which services and containers reach no link-local address, where clouds keep a host's credentials.

use imbl::ordmap::DiffItem;
use shoal_common::{Level, user::Right};
use std::sync::Arc;

use crate::{
    rights::{Object, Rights},
    state::{Container, State},
};

impl State {
    /// Only the creator counts, so that no later change of a user or a grant cuts off what runs. A one-off is as its base.
    pub(in crate::apply) fn settle_link_local(&mut self, before: &State, caller: Option<Rights<'_>>) {
        if before.level < Level::V0_5 {
            return;
        }
        let blocks = |object: Object<'_>| caller.is_some_and(|caller| !caller.in_state(self).has(Right::Host, object));
        let mut services = Vec::new();
        for row in before.services.diff(&self.services) {
            let DiffItem::Add(id, service) = row else { continue };
            let base = self.base_of(&service.spec).and_then(|name| before.services.named(name.as_str()));
            services.extend(base.map_or_else(|| blocks(service.into()), |base| base.blocks_link_local).then_some(*id));
        }
        let mut containers = Vec::new();
        for row in before.containers.diff(&self.containers) {
            let DiffItem::Add(_, container) = row else { continue };
            if blocks(container.as_ref().into()) {
                containers.push(Container { blocks_link_local: true, ..Container::clone(container) });
            }
        }
        for id in services {
            if let Some(service) = self.services.get_mut(&id) {
                service.blocks_link_local = true;
            }
        }
        for container in containers {
            self.containers.insert(container.id, Arc::new(container));
        }
    }
}
