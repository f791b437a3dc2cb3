//! What a process derives from the state and keeps beside it. Snapshots and digests contain none of it.

use shoal_common::{
    LogIndex, Mtu, NetworkId, NodeId, ServiceId,
    assignment::{Endpoints, IngressAssignment, IngressNodes, MountedPaths, Tunnels},
};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use super::State;
use crate::table::{Index, Table};

/// The entry that last touched each node and network. If a row is missing, none did.
#[derive(Debug, Clone, Default)]
pub(crate) struct Changes {
    /// The last change that touched every node, such as a manager's new address. `None` in a state that was read from a
    /// snapshot: earlier changes are not known.
    pub(crate) all: Option<LogIndex>,
    pub(crate) nodes: Table<NodeId, LogIndex>,
    pub(crate) networks: Table<NetworkId, NetworkChanges>,
}

/// The last changes of the rows that the hosts of a network share.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct NetworkChanges {
    pub(crate) any: LogIndex,
    /// The last change to anything but the network's endpoints.
    pub(crate) rest: LogIndex,
}

/// Always equal: managers that started from different snapshots know different changes of the same state.
impl PartialEq for Changes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The state at the last entry at which a digest was due, once this process has passed one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Boundary(pub(crate) Option<(LogIndex, Arc<State>)>);

/// Always equal: a process that has just read a snapshot has no boundary yet, although its state is the same.
impl PartialEq for Boundary {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct OnNetwork {
    pub(crate) endpoints: Endpoints,
    pub(crate) hosts: Table<NodeId, NetworkHost>,
    /// How many hosts have each underlay MTU, so that the smallest one is known without visiting every host.
    pub(crate) underlays: Table<Mtu, u32>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct NetworkHost {
    pub(crate) endpoints: u32,
    pub(crate) underlay: Mtu,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Visible {
    pub(crate) networks: Table<NetworkId, OnNetwork>,
    pub(crate) ingress: Table<ServiceId, Arc<IngressAssignment>>,
    /// The paths that each service mounts, if it mounts any. Empty before level 6.
    pub(crate) paths: Table<ServiceId, Arc<MountedPaths>>,
    /// Where each manager listens.
    pub(crate) managers: Arc<BTreeMap<NodeId, SocketAddr>>,
    /// The hosts that have keys.
    pub(crate) tunnels: Tunnels,
    /// Networks that have the links of turns.
    pub(crate) encrypted: Index<NetworkId>,
    /// The hosts whose data path is broken.
    pub(crate) cut_off: Index<NodeId>,
    /// The hosts of the routing mesh.
    pub(crate) ingress_nodes: IngressNodes,
    /// The underlay MTUs of the hosts in the routing mesh, in ascending order.
    pub(crate) mesh_underlays: Index<(Mtu, NodeId)>,
}

/// A [`Visible`] that is computed at its first use after a snapshot was read. All clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LazyVisible(pub(crate) Arc<OnceLock<Visible>>);

impl LazyVisible {
    pub(crate) fn is_computed(&self) -> bool {
        self.0.get().is_some()
    }
}

/// Always equal, because it follows from the rest of the state.
impl PartialEq for LazyVisible {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl From<Visible> for LazyVisible {
    fn from(visible: Visible) -> Self {
        Self(Arc::new(visible.into()))
    }
}
