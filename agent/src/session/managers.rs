//! Where this host looks for its managers.

use shoal_common::NodeId;
use std::{collections::BTreeMap, net::SocketAddr};

use crate::Host;

#[derive(Debug, Clone)]
pub(crate) struct Managers {
    pub(crate) host: Host,
    /// The addresses that the daemon knew when it started the agent.
    pub(crate) first: BTreeMap<NodeId, SocketAddr>,
    pub(crate) own: (NodeId, SocketAddr),
}

impl Managers {
    /// Only a session can correct the assignment after the managers or their addresses have changed. So what a manager has said itself
    /// counts more.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        let assigned = self.host.assignment().node.as_ref().map(|node| node.managers.clone());
        let mut all = assigned.filter(|all| !all.is_empty()).unwrap_or_else(|| self.first.clone());
        all.extend(self.host.announced().borrow().clone());
        all.entry(self.own.0).and_modify(|known| *known = self.own.1);
        all
    }
}
