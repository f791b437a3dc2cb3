//! Who makes a request, and about which hosts it may ask.

use shoal_common::{
    NodeId,
    node::Role,
    user::{Access, Actor, Origin, Principal},
};
use shoal_rt::Peer;
use shoal_state::{Rights, State};
use tonic::Request;

use super::find;
use crate::{Manager, access::Calling, refusal::Refusal};

/// Who makes a request: a user of this manager, or another host for its users.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) node: NodeId,
    /// Users of a manager may ask about every host.
    pub(crate) role: Role,
    pub(crate) actor: Actor,
}

impl Caller {
    /// The caller of a request from a user of this manager. Only the daemon's own requests name no user.
    pub(crate) fn user<T>(manager: &Manager, request: &Request<T>) -> Self {
        let unnamed = if request.extensions().get::<Peer>().is_some() { Principal::Stranger } else { Principal::Root };
        let calling = request.extensions().get().copied();
        let calling = calling.unwrap_or(Calling { principal: unnamed, origin: Origin::Host });
        Self { node: manager.node, role: Role::Manager, actor: calling.at(manager) }
    }

    pub(crate) fn host(node: NodeId, role: Role) -> Self {
        Self { node, role, actor: Actor::root(node) }
    }

    pub(crate) fn rights(self, state: &State) -> Rights<'_> {
        state.rights(self.actor.principal)
    }

    /// Whether the caller sees environments and the contents of configs. They may hold passwords, and containers that
    /// read Docker's API often face the internet.
    pub(crate) fn sees_contents(self) -> bool {
        !matches!(self.actor.principal, Principal::Container(_, Access::Read))
    }

    /// The host that the request names, or the caller's own.
    pub(crate) fn node(self, state: &State, named: &str) -> Result<NodeId, Refusal> {
        if named.is_empty() {
            return Ok(self.node);
        }
        let node = find::node(state, named)?.id;
        self.may(node).map(|()| node)
    }

    pub(crate) fn may(self, node: NodeId) -> Result<(), Refusal> {
        if self.role == Role::Manager || self.node == node { Ok(()) } else { Err(Refusal::NotYours) }
    }
}
