//! Who makes a request, and about which hosts it may ask.

use shoal_common::{NodeId, node::Role};
use shoal_state::State;

use super::{find, status::Refusal, write::By};

/// The host on whose behalf a request is made.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Asker {
    pub(crate) node: NodeId,
    /// Users of a manager may ask about every host.
    pub(crate) role: Role,
}

impl Asker {
    /// The host that the request names, or the asker's own.
    pub(crate) fn node(self, state: &State, named: &str) -> Result<NodeId, Refusal> {
        if named.is_empty() {
            return Ok(self.node);
        }
        let node = find::node(state, named)?.id;
        self.may(node).map(|()| node)
    }

    /// The callers that share request ids with this one.
    pub(super) fn by(self) -> By {
        if self.role == Role::Manager { By::Managers } else { By::Host(self.node) }
    }

    pub(crate) fn may(self, node: NodeId) -> Result<(), Refusal> {
        if self.role == Role::Manager || self.node == node {
            Ok(())
        } else {
            Err(Refusal::NotYours { asker: self.node, node })
        }
    }
}
