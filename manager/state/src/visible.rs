//! Rows that many hosts share. They are computed once, from the rest of the state.
//!
//! Each entry of the log updates the rows that it changes, which shows what networks it touches. Snapshots do not
//! contain these rows: a state that was read from one computes them when they are first needed.

use shoal_common::{
    Mtu, NetworkId, NodeId, ServiceId, WorkloadId,
    assignment::{Endpoints, IngressAssignment, IngressNodes, Tunnels},
    mesh::MeshConfig,
    tunnel::Turn,
};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use crate::{
    assign, migration,
    state::{
        Node, State,
        derived::{NetworkHost, OnNetwork, Visible},
    },
    table::{Index, Table},
};

impl State {
    pub(crate) fn visible(&self) -> &Visible {
        self.visible.0.get_or_init(|| Visible::of(self))
    }
}

impl Visible {
    /// Computes all rows from the state.
    pub(crate) fn of(state: &State) -> Self {
        let mut visible = Self::default();
        visible.update_managers(state);
        for (network, id) in &state.tasks_by_network {
            visible.update_endpoint(state, *network, *id);
        }
        for service in &state.publishing {
            visible.update_ingress(state, *service);
        }
        for service in state.services.keys() {
            visible.update_paths(state, *service);
        }
        for node in state.nodes.values() {
            visible.update_tunnel(state, node.id);
            visible.update_mesh_peer(state, None, Some(node));
            visible.update_cut_off(state, node.id);
        }
        for network in state.networks.values() {
            visible.update_network(state, network.id);
        }
        visible
    }

    pub(crate) fn endpoints(&self, network: NetworkId) -> Endpoints {
        self.networks.get(&network).map(|on| on.endpoints.clone()).unwrap_or_default()
    }

    pub(crate) fn managers(&self) -> &BTreeMap<NodeId, SocketAddr> {
        &self.managers
    }

    pub(crate) fn update_managers(&mut self, state: &State) {
        self.managers = Arc::new(state.managers().map(|m| (m.id, m.description.control_addr)).collect());
    }

    /// The hosts that have an endpoint on the network.
    pub(crate) fn hosts(&self, network: NetworkId) -> impl Iterator<Item = NodeId> {
        self.networks.get(&network).into_iter().flat_map(|on| on.hosts.keys().copied())
    }

    /// The smallest underlay MTU of the network's hosts. `None` if the network has no endpoints.
    pub(crate) fn underlay(&self, network: NetworkId) -> Option<Mtu> {
        self.networks.get(&network)?.underlay()
    }

    pub(crate) fn ingress(&self) -> impl Iterator<Item = (&ServiceId, &Arc<IngressAssignment>)> {
        self.ingress.iter()
    }

    /// Updates an endpoint. Returns whether hosts see a difference.
    pub(crate) fn update_endpoint(&mut self, state: &State, network: NetworkId, id: WorkloadId) -> bool {
        let now = assign::endpoint(state, network, id).map(Arc::new);
        if self.networks.get(&network).and_then(|on| on.endpoints.get(&id)) == now.as_ref() {
            return false;
        }
        // The row is taken out, so that further changes of this entry need not copy its trees again.
        let mut on = self.networks.get_mut(&network).map(std::mem::take).unwrap_or_default();
        let before = match &now {
            Some(row) => on.endpoints.insert(id, Arc::clone(row)),
            None => on.endpoints.remove(&id),
        };
        let [before, now] = [before, now].map(|row| row.map(|row| row.node));
        if before != now {
            before.into_iter().for_each(|node| on.leave(node));
            now.into_iter().for_each(|node| on.join(state, node));
        }
        self.put(network, on);
        true
    }

    /// Updates the underlay MTU of a host. Returns whether hosts see a difference.
    pub(crate) fn update_underlay(&mut self, state: &State, network: NetworkId, node: NodeId) -> bool {
        let Some(mut on) = self.networks.get(&network).cloned() else { return false };
        let (Some(host), Some(now)) = (on.hosts.get(&node).copied(), underlay(state, node)) else { return false };
        let before = on.underlay();
        take_one(&mut on.underlays, host.underlay);
        *on.underlays.entry(now).or_default() += 1;
        on.hosts.insert(node, NetworkHost { underlay: now, ..host });
        let is_other = on.underlay() != before;
        self.put(network, on);
        is_other
    }

    fn put(&mut self, network: NetworkId, on: OnNetwork) {
        match on.endpoints.is_empty() {
            true => drop(self.networks.remove(&network)),
            false => drop(self.networks.insert(network, on)),
        }
    }

    /// Updates where the ports of this service lead. Returns whether hosts see a difference.
    pub(crate) fn update_ingress(&mut self, state: &State, service: ServiceId) -> bool {
        let publishing = state.services.get(&service).filter(|s| state.publishing.contains(&s.id));
        let now = publishing.map(|service| assign::ingress(state, service));
        if self.ingress.get(&service).map(Arc::as_ref) == now.as_ref() {
            return false;
        }
        match now {
            Some(row) => drop(self.ingress.insert(service, Arc::new(row))),
            None => drop(self.ingress.remove(&service)),
        }
        true
    }

    /// Updates the paths that hosts check for this service. Returns whether hosts see a difference.
    pub(crate) fn update_paths(&mut self, state: &State, id: ServiceId) -> bool {
        let service = state.services.get(&id).filter(|_| state.level >= migration::KNOWS_DIRECTORIES);
        let now = service.map(|service| service.mounted_paths()).filter(|paths| !paths.0.is_empty());
        if self.paths.get(&id).map(Arc::as_ref) == now.as_ref() {
            return false;
        }
        match now {
            Some(row) => drop(self.paths.insert(id, Arc::new(row))),
            None => drop(self.paths.remove(&id)),
        }
        true
    }

    /// Whether the routing mesh takes the links of turns for any published port. Then every host needs them.
    pub(crate) fn encrypts_ingress(&self) -> bool {
        self.ingress.values().any(|row| row.encrypted)
    }

    pub(crate) fn ingress_nodes(&self) -> &IngressNodes {
        &self.ingress_nodes
    }

    /// The smallest underlay MTU in the routing mesh. `None` if no connection can be forwarded.
    pub(crate) fn mesh_underlay(&self) -> Option<Mtu> {
        self.mesh_underlays.get_min().map(|(mtu, _)| *mtu).filter(|_| !self.ingress.is_empty())
    }

    pub(crate) fn mesh_config(&self, node: NodeId) -> Option<MeshConfig> {
        let (index, underlay) = (self.ingress_nodes.get(&node)?.index, self.mesh_underlay()?);
        Some(MeshConfig { index, underlay, joins_halves: false })
    }

    /// Updates a host's row in the routing mesh.
    pub(crate) fn update_mesh_peer(&mut self, state: &State, old: Option<&Node>, new: Option<&Node>) {
        if let Some(old) = old {
            self.ingress_nodes.remove(&old.id);
            self.mesh_underlays.remove(&(old.description.underlay_mtu, old.id));
        }
        if let Some((new, peer)) = new.and_then(|new| Some((new, assign::mesh_peer(state, new)?))) {
            self.ingress_nodes.insert(new.id, peer);
            self.mesh_underlays.insert((new.description.underlay_mtu, new.id));
        }
    }

    /// Updates whether a host is cut off. Returns whether hosts see a difference.
    pub(crate) fn update_cut_off(&mut self, state: &State, node: NodeId) -> bool {
        match state.nodes.get(&node).is_some_and(|node| node.data_path.is_broken()) {
            true => self.cut_off.insert(node).is_none(),
            false => self.cut_off.remove(&node).is_some(),
        }
    }

    pub(crate) fn tunnels(&self) -> &Tunnels {
        &self.tunnels
    }

    /// Updates the keys of a host. Returns whether the hosts of encrypted networks see a difference.
    pub(crate) fn update_tunnel(&mut self, state: &State, node: NodeId) -> bool {
        let now = state.nodes.get(&node).and_then(assign::tunnel).map(Arc::new);
        if self.tunnels.get(&node) == now.as_ref() {
            return false;
        }
        match now {
            Some(row) => drop(self.tunnels.insert(node, row)),
            None => drop(self.tunnels.remove(&node)),
        }
        true
    }

    pub(crate) fn encrypted(&self) -> &Index<NetworkId> {
        &self.encrypted
    }

    /// The turn whose links every host has. `None` if no network has such links.
    pub(crate) fn key_turn(&self, state: &State) -> Option<Turn> {
        state.cluster.as_ref().map(|cluster| cluster.keys.turn).filter(|_| !self.encrypted.is_empty())
    }

    pub(crate) fn update_network(&mut self, state: &State, network: NetworkId) {
        match state.networks.get(&network).is_some_and(|network| state.has_turns(network)) {
            true => drop(self.encrypted.insert(network)),
            false => drop(self.encrypted.remove(&network)),
        }
    }
}

impl OnNetwork {
    /// The smallest underlay MTU of the hosts.
    fn underlay(&self) -> Option<Mtu> {
        self.underlays.get_min().map(|(mtu, _)| *mtu)
    }

    /// The host has one more endpoint.
    fn join(&mut self, state: &State, node: NodeId) {
        if let Some(host) = self.hosts.get_mut(&node) {
            host.endpoints += 1;
        } else if let Some(underlay) = underlay(state, node) {
            self.hosts.insert(node, NetworkHost { endpoints: 1, underlay });
            *self.underlays.entry(underlay).or_default() += 1;
        }
    }

    /// The host has one endpoint less.
    fn leave(&mut self, node: NodeId) {
        match self.hosts.get_mut(&node) {
            Some(host) if host.endpoints > 1 => host.endpoints -= 1,
            Some(_) | None => {
                if let Some(host) = self.hosts.remove(&node) {
                    take_one(&mut self.underlays, host.underlay);
                }
            }
        }
    }
}

fn take_one(underlays: &mut Table<Mtu, u32>, mtu: Mtu) {
    match underlays.get(&mtu).copied().unwrap_or_default() {
        0 | 1 => drop(underlays.remove(&mtu)),
        more => drop(underlays.insert(mtu, more - 1)),
    }
}

fn underlay(state: &State, node: NodeId) -> Option<Mtu> {
    state.nodes.get(&node).map(|node| node.description.underlay_mtu)
}
