//! The log entry that last changed each node's assignment.
//!
//! After each entry, every changed row is projected from the old and from the new state. A node is touched only if the
//! two projections differ. So no kind of change can be forgotten, and the streams of other nodes do nothing.
//!
//! `manager/state/tests/it/properties.rs` checks with random commands that no host misses a change, and that no host is
//! woken if its assignment is the same.

use shoal_common::{
    Level, LogIndex, NetworkId, NodeId, ServiceId, Subnet, WorkloadId,
    assignment::EndpointAssignment,
    network::{Driver, NetworkSpec},
    node::Role,
};
use std::{collections::BTreeSet, sync::Arc};

use crate::{
    assign::{self, container_assignment, for_templates, ingress_host, known, on_network, task_assignment, tunnel},
    migration,
    state::{
        Claim, Container, Network, Node, Service, State, Task,
        derived::{NetworkChanges, Visible},
    },
    table::{key, sides},
};

/// The nodes that one entry touches: all, some, or those on some networks.
#[derive(Debug, Default)]
struct Touched {
    all: bool,
    nodes: BTreeSet<NodeId>,
    networks: BTreeSet<NetworkId>,
    /// Networks whose endpoints have changed.
    endpoints: BTreeSet<NetworkId>,
}

/// The rows of [`Visible`] to compute again. Those that turn out different decide which nodes are touched.
#[derive(Debug, Default)]
struct Stale {
    endpoints: BTreeSet<(NetworkId, WorkloadId)>,
    underlays: BTreeSet<(NetworkId, NodeId)>,
    ingress: BTreeSet<ServiceId>,
    /// The services that have changed, or one of whose tasks has.
    services: BTreeSet<ServiceId>,
    tunnels: BTreeSet<NodeId>,
    managers: bool,
    trials: bool,
    mesh_peers: BTreeSet<NodeId>,
}

impl State {
    /// The log entry that last changed the node's assignment. `networks` are the networks in that assignment. If the
    /// entry is unknown, returns the newest one.
    pub fn changed_at(&self, node: NodeId, networks: impl Iterator<Item = NetworkId>) -> LogIndex {
        networks.map(|id| self.network_changed_at(id).any).fold(self.own_changed_at(node), LogIndex::max)
    }

    /// Like [`State::changed_at`], but without the rows that the hosts of a network share.
    pub(crate) fn own_changed_at(&self, node: NodeId) -> LogIndex {
        let Some(all) = self.changes.all else { return self.applied };
        self.changes.nodes.get(&node).copied().map_or(all, |own| own.max(all))
    }

    pub(crate) fn network_changed_at(&self, network: NetworkId) -> NetworkChanges {
        self.changes.networks.get(&network).copied().unwrap_or_default()
    }

    /// The nodes whose row or assignment may differ from that in `before`. `None`: possibly all.
    pub fn touched_since(&self, before: &State) -> Option<BTreeSet<NodeId>> {
        if self.changes.all.is_none() || self.changes.all != before.changes.all {
            return None;
        }
        let rows = before.nodes.diff(&self.nodes).map(|row| key(&row));
        let nodes = before.changes.nodes.diff(&self.changes.nodes).map(|row| key(&row));
        // A node that has left a network since then was itself touched.
        let networks = before.changes.networks.diff(&self.changes.networks).map(|row| key(&row));
        let on_them = networks.flat_map(|network| self.visible().hosts(network));
        Some(rows.chain(nodes).chain(on_them).collect())
    }

    pub(crate) fn note_changes(&mut self, before: &State, at: LogIndex) {
        let mut visible = before.visible().clone();
        let touched = self.touched(before, &mut visible);
        self.visible = visible.into();
        if touched.all || self.changes.all.is_none() {
            self.changes.all = Some(at);
        }
        for node in touched.nodes {
            match self.nodes.contains_key(&node) {
                true => drop(self.changes.nodes.insert(node, at)),
                false => drop(self.changes.nodes.remove(&node)),
            }
        }
        for &network in touched.networks.union(&touched.endpoints) {
            let rest = if touched.networks.contains(&network) { at } else { self.network_changed_at(network).rest };
            match self.networks.contains_key(&network) {
                true => drop(self.changes.networks.insert(network, NetworkChanges { any: at, rest })),
                false => drop(self.changes.networks.remove(&network)),
            }
        }
    }

    fn touched(&self, before: &State, visible: &mut Visible) -> Touched {
        let (mut touched, mut stale) = (Touched::default(), Stale::default());
        // Nearly every shared row depends on whether the cluster is encrypted.
        if before.cluster.is_some() && before.is_encrypted() != self.is_encrypted() {
            *visible = Visible::of(self);
            return Touched { all: true, ..touched };
        }
        let has_trials = |state: &State| state.awaits_transport() && !state.is_meant_to_be_plain();
        touched.all |= has_trials(before) != has_trials(self);
        for row in before.tasks.diff(&self.tasks) {
            self.task(before, sides(&row), &mut touched, &mut stale);
        }
        for row in before.containers.diff(&self.containers) {
            let [old, new] = sides(&row);
            let shown = |state, container: Option<&Arc<Container>>| container.map(|c| container_assignment(state, c));
            if shown(before, old) != shown(self, new) {
                touched.nodes.extend(both([old, new]).map(|c| c.node));
            }
            stale.endpoints.extend(both([old, new]).flat_map(|c| c.endpoints.iter().map(|e| (e.network, c.id))));
        }
        for row in before.guests.diff(&self.guests) {
            for guest in both(sides(&row)) {
                touched.nodes.insert(guest.node);
                stale.endpoints.insert((guest.assigned.endpoint.network, guest.id));
            }
        }
        for (network, node) in before.host_endpoints.diff(&self.host_endpoints).map(|row| key(&row)) {
            stale.endpoints.insert((network, EndpointAssignment::key_of_host(node)));
            touched.nodes.insert(node);
        }
        for row in before.preparations_by_node.diff(&self.preparations_by_node) {
            touched.nodes.insert(key(&row).0);
        }
        for row in before.services.diff(&self.services) {
            self.service(before, sides(&row), &mut touched, &mut stale);
            touched.all |= visible.update_paths(self, key(&row));
            stale.services.insert(key(&row));
        }
        for service in std::mem::take(&mut stale.services) {
            let [was, is] = [before, self].map(|state| state.needs_last_resort(service));
            if was != is {
                stale.endpoints.extend(self.endpoints_of_service(service));
            }
            if (was || is) && self.publishing.contains(&service) {
                stale.ingress.insert(service);
            }
        }
        for row in before.removed.diff(&self.removed) {
            touched.networks.extend(both(sides(&row)).flat_map(|service| service.networks()));
            stale.endpoints.extend(self.endpoints_of_service(key(&row)));
        }
        touched.nodes.extend(self.with_other_claims(before));
        touched.nodes.extend(self.with_other_copies(before));
        touched.nodes.extend(self.log_hosts.with_other_services(&before.log_hosts));
        for row in before.networks.diff(&self.networks) {
            let [old, new] = sides(&row);
            if old.zip(new).is_some_and(|(old, new)| before.has_turns(old) != self.has_turns(new)) {
                stale.ingress.extend(&self.publishing);
            }
            if old.map(|it| shown(it, before.encrypts(it))) != new.map(|it| shown(it, self.encrypts(it))) {
                for network in both([old, new]) {
                    let on = network.spec.driver.node();
                    visible.update_network(self, network.id);
                    touched.networks.insert(network.id);
                    touched.nodes.extend(on);
                }
                let access =
                    |it: &Network| it.spec.host_access.then(|| (it.has_barrier, it.subnets().next().map(|it| it.net)));
                touched.all |= old.and_then(access) != new.and_then(access);
            }
        }
        for row in before.nodes.diff(&self.nodes) {
            let [old, new] = sides(&row);
            // The node's stream has to notice that it leads to another machine.
            touched
                .nodes
                .extend(old.zip(new).filter(|(old, new)| old.machine() != new.machine()).map(|(old, _)| old.id));
            let peer = |node: &Node| Some((assign::mesh_peer(self, node)?, node.description.underlay_mtu));
            if old.and_then(peer) != new.and_then(peer) {
                visible.update_mesh_peer(self, old, new);
                stale.mesh_peers.insert(key(&row));
            }
            touched.all |= visible.update_cut_off(self, key(&row));
            self.node(before, [old, new], &mut touched, &mut stale);
        }
        for row in before.floating.diff(&self.floating) {
            let hosts = both(sides(&row)).flat_map(|floating| &floating.hosts);
            touched.nodes.extend(hosts.filter(|node| before.duties_of(**node) != self.duties_of(**node)));
        }
        let given_up = before.lans.given_up.diff(&self.lans.given_up);
        touched.nodes.extend(given_up.flat_map(|row| both(sides(&row))).map(|it| it.node));
        let unconfirmed = before.reservations.unconfirmed_by_node.diff(&self.reservations.unconfirmed_by_node);
        touched.nodes.extend(unconfirmed.map(|row| key(&row).0));
        let policies = before.policies.diff(&self.policies).map(|row| key(&row));
        touched.networks.extend(policies.filter(|network| before.policy_of(*network) != self.policy_of(*network)));
        // The fields of an endpoint depend on the level.
        if before.level != self.level {
            stale.endpoints.extend(self.tasks_by_network.iter().copied());
            stale.ingress.extend(&self.publishing);
            for service in self.services.values().chain(self.removed.values().map(AsRef::as_ref)) {
                let differs = |id: &NetworkId| on_network(before, service, *id) != on_network(self, service, *id);
                touched.networks.extend(service.networks().into_iter().filter(differs));
            }
            for service in self.services.keys() {
                touched.all |= visible.update_paths(self, *service);
            }
        }
        for (network, id) in stale.endpoints {
            if visible.update_endpoint(self, network, id) {
                touched.endpoints.insert(network);
            }
        }
        let has_other_mtu = |network: &&NetworkId| before.visible().underlay(**network) != visible.underlay(**network);
        touched.networks.extend(touched.endpoints.iter().filter(has_other_mtu));
        for (network, node) in stale.underlays {
            let is_overlay = self.networks.get(&network).is_some_and(|it| it.spec.driver == Driver::Overlay);
            if visible.update_underlay(self, network, node) && is_overlay {
                touched.networks.insert(network);
            }
        }
        for service in stale.ingress {
            touched.all |= visible.update_ingress(self, service);
        }
        if stale.trials {
            let differs = |new: &&Node| {
                before.nodes.get(&new.id).map(|old| before.tunnel_duty(old)) != Some(self.tunnel_duty(new))
            };
            touched.nodes.extend(self.nodes.values().filter(differs).map(|node| node.id));
        }
        if stale.managers {
            visible.update_managers(self);
            touched.all = true;
        }
        for node in stale.tunnels {
            if visible.update_tunnel(self, node) {
                touched.networks.extend(visible.encrypted());
                touched.all |= visible.encrypts_ingress();
            }
        }
        touched.nodes.extend(self.with_other_mesh(before.visible(), visible, &stale.mesh_peers));
        touched.all |= before.visible().key_turn(before) != visible.key_turn(self);
        let had_turns =
            |state: &State| state.level >= Level::V0_5 && state.cluster.as_ref().is_some_and(|it| it.keys.turn.0 > 0);
        if had_turns(before) != had_turns(self) && visible.key_turn(self).is_none() {
            // The halves of the mesh are joined now.
            touched.nodes.extend(visible.ingress_nodes().keys().filter(|node| visible.mesh_config(**node).is_some()));
        }
        // The first route and the last one have changed the ingress rows, which touches all nodes anyway.
        touched.all |= before.proxy != self.proxy && self.has_routes();
        let has_other_rows = before.files.diff(&self.files).next().is_some()
            || before.domains.diff(&self.domains).next().is_some()
            || before.services.diff(&self.services).any(|row| both(sides(&row)).any(|it| !it.spec.routes.is_empty()));
        touched.all |= has_other_rows && crate::assign::proxy(before) != crate::assign::proxy(self);
        let views = |state: &State| state.cluster.as_ref().map(|cluster| cluster.views.clone());
        touched.all |= views(before) != views(self);
        let trust = |state: &State| state.cluster.as_ref().map(|cluster| cluster.trust.step);
        touched.all |= trust(before) != trust(self);
        let timeline = |state: &State| state.cluster.as_ref().and_then(|cluster| cluster.timelines.last());
        touched.all |= timeline(before) != timeline(self);
        let port = |state: &State| state.cluster.as_ref().map(|cluster| cluster.settings.data_path_port);
        touched.all |= port(before) != port(self);
        touched.all |= [migration::HAS_GUESTS, migration::KNOWS_MOUNTS]
            .iter()
            .any(|it| (before.level >= *it) != (self.level >= *it));
        if before.level != self.level {
            let shown_otherwise = |task: &&Arc<Task>| known(before.level, task) != known(self.level, task);
            touched.nodes.extend(self.tasks.values().filter(shown_otherwise).filter_map(|task| task.node));
        }
        touched
    }

    /// The nodes whose routing mesh configuration is affected by the changes to `mesh_peers`.
    fn with_other_mesh(&self, before: &Visible, now: &Visible, mesh_peers: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut nodes: BTreeSet<NodeId> =
            mesh_peers.iter().copied().filter(|node| before.mesh_config(*node) != now.mesh_config(*node)).collect();
        if before.mesh_underlay() != now.mesh_underlay() {
            nodes.extend(now.ingress_nodes().keys());
        } else if mesh_peers.iter().any(|node| before.ingress_nodes().get(node) != now.ingress_nodes().get(node)) {
            let tasks = self.publishing.iter().flat_map(|service| self.tasks_of_service(*service));
            let serving = tasks.filter(|task| !task.status.state.is_terminal()).filter_map(|task| task.node);
            nodes.extend(serving.filter(|node| now.mesh_config(*node).is_some()));
        }
        nodes
    }

    /// The nodes whose claimed volumes or orders of snapshots differ from those in `before`.
    fn with_other_claims(&self, before: &State) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        if before.claims.is_empty() && self.claims.is_empty() && self.snapshots.is_unused() {
            return nodes;
        }
        let node = |claim: &Claim| claim.data.as_ref().map(|data| data.node);
        let mut ids = BTreeSet::new();
        for row in before.claims.diff(&self.claims) {
            nodes.extend(both(sides(&row)).filter_map(node));
            ids.extend(both(sides(&row)).filter_map(|claim| claim.data.as_ref()?.instance));
        }
        if !ids.is_empty() {
            nodes.extend(
                self.instances.iter().filter(|(_, all)| all.values().any(|id| ids.contains(id))).map(|it| *it.0),
            );
        }
        for row in before.services.diff(&self.services) {
            nodes.extend(both(sides(&row)).take(1).flat_map(|s| self.claims_of_service(&s.spec.name)).filter_map(node));
        }
        if before.level != self.level || before.snapshots.setup.is_some() != self.snapshots.setup.is_some() {
            nodes.extend(self.claims.values().filter_map(node));
        }
        nodes.extend(before.snapshots.orders.diff(&self.snapshots.orders).map(|row| key(&row).0));
        if before.level != self.level || before.snapshots.replaced.diff(&self.snapshots.replaced).next().is_some() {
            nodes.extend(self.instances.keys());
        }
        nodes.extend(before.volumes.diff(&self.volumes).map(|row| key(&row)));
        nodes.extend(before.instances.diff(&self.instances).map(|row| key(&row)));
        let assigned =
            |state: &State, node| (state.claimed_on(node), state.snapshot_assignment(node), state.copies_on(node));
        nodes.retain(|node| assigned(before, *node) != assigned(self, *node));
        nodes
    }

    fn task(&self, before: &State, sides: [Option<&Arc<Task>>; 2], touched: &mut Touched, stale: &mut Stale) {
        let is_shown = |task: &&Arc<Task>| task.node.is_some() && !task.status.state.is_terminal();
        let differs = match sides.map(|task| task.filter(is_shown)) {
            // A projection has to copy names and addresses, so the cheap and common differences are checked first.
            [Some(old), Some(new)] => {
                let usual = |task: &Task| (task.node, task.desired, known(self.level, task));
                usual(old) != usual(new) || task_assignment(self.level, old) != task_assignment(self.level, new)
            }
            [old, new] => old.is_some() != new.is_some(),
        };
        if differs {
            touched.nodes.extend(both(sides).filter_map(|task| task.node));
        }
        stale.endpoints.extend(both(sides).flat_map(|task| task.endpoints.iter().map(|e| (e.network, task.id))));
        stale.services.extend(both(sides).map(|task| task.service));
        let [was, is] = sides.map(|task| {
            task.and_then(|it| Some((it.ingress_backend(self.level)?, &it.route_ports, it.may_recover, it.contact)))
        });
        if was != is {
            let publishes = |id: &ServiceId| self.publishing.contains(id) || before.publishing.contains(id);
            stale.ingress.extend(both(sides).map(|task| task.service).filter(publishes));
        }
    }

    fn node(&self, before: &State, sides: [Option<&Node>; 2], touched: &mut Touched, stale: &mut Stale) {
        let [old, new] = sides;
        let Some(id) = both(sides).map(|node| node.id).next() else { return };
        let manager =
            |node: Option<&Node>| node.filter(|n| n.role == Role::Manager).map(|n| n.description.control_addr);
        stale.managers |= manager(old) != manager(new);
        if old.map(|n| (n.role, for_templates(before, n))) != new.map(|n| (n.role, for_templates(self, n))) {
            touched.nodes.insert(id);
        }
        if before.out_of_reach(id) != self.out_of_reach(id) || before.barriers(id) != self.barriers(id) {
            touched.nodes.insert(id);
        }
        if old.map(|n| self.is_proxy_host(n)) != new.map(|n| self.is_proxy_host(n)) && self.has_routes() {
            touched.nodes.insert(id);
        }
        #[cfg(feature = "next-level")]
        if old.map(|n| &n.labels) != new.map(|n| &n.labels) {
            touched.nodes.insert(id);
        }
        // Other hosts send the packets for this node's endpoints to its VTEP.
        let tasks = || self.tasks_of_node(id).chain(before.tasks_of_node(id));
        let on_it = || {
            let containers = self.containers_of_node(id).chain(before.containers_of_node(id));
            let of_tasks = tasks().flat_map(|t| t.endpoints.iter().map(|e| (e.network, t.id)));
            let guests = self.guests_of_node(id).chain(before.guests_of_node(id));
            let of_guests = guests.map(|guest| (guest.assigned.endpoint.network, guest.id));
            of_tasks.chain(containers.flat_map(|c| c.endpoints.iter().map(|e| (e.network, c.id)))).chain(of_guests)
        };
        let in_trials = |node: Option<&Node>| node.map(|n| (n.description.vtep, n.takes_part_in_trials()));
        stale.trials |= self.awaits_transport() && in_trials(old) != in_trials(new);
        let own = |node: Option<&Node>| node.map(|n| (n.description.vtep, n.description.is_behind_nat()));
        touched.nodes.extend((self.is_encrypted() && own(old) != own(new)).then_some(id));
        let vtep = |node: Option<&Node>| node.map(|n| (n.description.vtep, self.tunnel_peer(n)));
        if vtep(old) != vtep(new) {
            let own = self.endpoints_of_host(id).map(|it| (it.network, EndpointAssignment::key_of_host(id)));
            stale.endpoints.extend(on_it().chain(own));
        }
        if old.map(|n| n.liveness) != new.map(|n| n.liveness) {
            stale.endpoints.extend(on_it());
        }
        // The node's underlay limits the MTU of its networks.
        let mtu = |node: Option<&Node>| node.map(|n| n.description.underlay_mtu);
        if mtu(old) != mtu(new) {
            stale.underlays.extend(on_it().map(|(network, _)| (network, id)));
        }
        if old.map(tunnel) != new.map(tunnel) {
            stale.tunnels.insert(id);
        }
        let reached = |node| (ingress_host(self, node), assign::own_addresses(node));
        if old.map(reached) != new.map(reached) {
            stale.ingress.extend(tasks().map(|task| task.service));
        }
    }

    fn endpoints_of_service(&self, service: ServiceId) -> impl Iterator<Item = (NetworkId, WorkloadId)> {
        self.tasks_of_service(service).flat_map(|task| task.endpoints.iter().map(|e| (e.network, task.id)))
    }

    fn service(&self, before: &State, sides: [Option<&Service>; 2], touched: &mut Touched, stale: &mut Stale) {
        let [old, new] = sides;
        for network in both(sides).flat_map(Service::networks).collect::<BTreeSet<_>>() {
            let shown = |state, service: Option<&Service>| {
                let on_it = service.filter(|service| service.attachment(network).is_some());
                on_it.map(|service| on_network(state, service, network))
            };
            if shown(before, old) != shown(self, new) {
                touched.networks.insert(network);
            }
        }
        if old.and_then(|it| it.owner.as_ref()) != new.and_then(|it| it.owner.as_ref()) {
            stale.endpoints.extend(both(sides).take(1).flat_map(|service| self.endpoints_of_service(service.id)));
        }
        let published = |service: Option<&Service>| {
            let service = service.filter(|service| service.is_published())?;
            let former = Vec::from_iter(service.former.iter().map(|(version, it)| (*version, it.ingress.clone())));
            let routes = Vec::from_iter(service.specs().map(|spec| spec.routes.clone()));
            let routes = (routes, service.pending_routes.as_ref().map(|it| it.addresses.clone()));
            Some((service.ingress.clone(), former, service.spec.networks.clone(), routes, service.spec_version))
        };
        if published(old) != published(new) {
            stale.ingress.extend(both(sides).map(|service| service.id));
        }
    }
}

/// The part of a network that assignments contain, which excludes the addresses in use.
fn shown(network: &Network, is_encrypted: bool) -> impl PartialEq {
    let subnets: Vec<&Subnet> = network.subnets().collect();
    let spec = NetworkSpec {
        labels: Default::default(),
        attachable: false,
        encrypted: None,
        spared: Default::default(),
        ..network.spec.clone()
    };
    (
        spec,
        is_encrypted,
        network.vni,
        network.has_barrier,
        network.kept_mtu,
        subnets,
        network.is_growing(),
        &network.named_by,
    )
}

/// The old and the new value of a row, as far as they exist.
fn both<V>(sides: [Option<&V>; 2]) -> impl Iterator<Item = &V> {
    sides.into_iter().flatten()
}
