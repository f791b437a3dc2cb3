//! Who makes a request, and about which hosts it may ask.

use shoal_common::{NodeId, node::Role};
use shoal_proto::User;
use shoal_state::State;
use tonic::Request;

use super::{find, status::Refusal};
use crate::Manager;

/// Who makes a request: a user of this manager, or another host for its users.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) node: NodeId,
    /// Users of a manager may ask about every host.
    pub(crate) role: Role,
    /// `None`: another host.
    pub(crate) user: Option<User>,
}

impl Caller {
    /// A request names no user only if the daemon makes it itself.
    pub(crate) fn user<T>(manager: &Manager, request: &Request<T>) -> Self {
        let user = request.extensions().get().copied().unwrap_or(User::Root);
        Self { node: manager.node, role: Role::Manager, user: Some(user) }
    }

    pub(crate) fn host(node: NodeId, role: Role) -> Self {
        Self { node, role, user: None }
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
        if self.role == Role::Manager || self.node == node {
            Ok(())
        } else {
            Err(Refusal::NotYours { asker: self.node, node })
        }
    }
}
