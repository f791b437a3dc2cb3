//! The state as one user may know it. The handlers of requests find names in this state, so another stack's object is
//! as absent there as one that never existed.
//!
//! The state is destructured without `..`, so a new table does not compile until it is classified here.

use shoal_common::{NetworkId, NodeId, ServiceId, service::VolumeName, user::Right};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Object, Rights};
use crate::{
    state::{Shared, State, Task},
    table::{Index, Table},
};

impl Rights<'_> {
    /// A copy of the state without what the caller may not see. `None` if the caller sees everything.
    ///
    /// Nothing can be decided with the copy: it lacks the load of hosts, and rights must come from the whole state.
    pub fn restricted(self) -> Option<State> {
        if self.sees(Object::All) {
            return None;
        }
        let State {
            // All stacks share these. A path is looked up only for a mount that the caller has.
            applied,
            level,
            cluster,
            nodes,
            floating,
            outage,
            paths,
            confirmed,
            last_id,
            // These are kept as far as the caller may see them.
            services,
            removed,
            tasks,
            containers,
            networks,
            files,
            stacks,
            deploys,
            policies,
            leases,
            host_endpoints,
            claims,
            copies,
            volumes,
            instances,
            owners,
            quotas,
            uploads,
            upload_names,
            preparations,
            proven,
            slots,
            successors,
            failures,
            tried,
            reservations,
            log_hosts,
            stopping,
            publishing,
            services_by_network,
            leaving,
            // These are computed again.
            tasks_by_node: _,
            tasks_by_service: _,
            tasks_by_network: _,
            containers_by_node: _,
            // Only MTUs are read from this.
            visible,
            // These are left out.
            proxy: _,
            notifications: _,
            snapshots: _,
            domains: _,
            last_route_ports: _,
            guests: _,
            guests_by_node: _,
            registries: _,
            login_grants: _,
            users: _,
            keys: _,
            audit: _,
            former_stacks: _,
            lans: _,
            other_macs: _,
            former_services: _,
            upload_owners: _,
            removed_files: _,
            preparations_by_node: _,
            pruned: _,
            lease_ends: _,
            holders: _,
            last_vni: _,
            last_subnet_v4: _,
            last_subnet_v6: _,
            changes: _,
            history: _,
            checkpoints: _,
            boundary: _,
            answers: _,
            answer_order: _,
        } = self.state;
        self.state.visible();
        let mut own = State {
            applied: *applied,
            level: *level,
            cluster: cluster.clone(),
            nodes: nodes.clone(),
            floating: floating.clone(),
            outage: *outage,
            paths: paths.clone(),
            confirmed: confirmed.clone(),
            last_id: *last_id,
            visible: visible.clone(),
            services: services.filtered(|service| self.sees(service)),
            removed: filtered(removed, |_, service| self.sees(&**service)),
            containers: filtered(containers, |_, container| self.sees(&**container)),
            files: filtered(files, |key, _| self.knows_of(Object::File(key))),
            stacks: filtered(stacks, |name, _| self.sees(Object::Stack(name.as_str()))),
            copies: filtered(copies, |path, _| self.knows_of(Object::Volume(path.volume.as_str()))),
            deploys: filtered(deploys, |name, _| self.sees(Object::Stack(name.as_str()))),
            claims: claims.filtered(|claim| self.sees(self.state.object_of_service(claim.of.service.as_str()))),
            volumes: self.of_known_volumes(volumes),
            instances: self.of_known_volumes(instances),
            owners: filtered(owners, |shared, _| match shared {
                Shared::Volume(name) => self.knows_of(Object::Volume(name.as_str())),
                Shared::Address(address) => self.knows_of(Object::Address(*address)),
            }),
            quotas: filtered(quotas, |stacks, _| self.has_grant(Right::View, |own| own.overlap(stacks))),
            uploads: filtered(uploads, |key, _| self.knows_upload(key)),
            upload_names: filtered(upload_names, |name, _| self.knows_upload(name)),
            ..State::default()
        };
        let mut is_seen: BTreeMap<ServiceId, bool> = BTreeMap::new();
        let mut sees = |task: &Task| *is_seen.entry(task.service).or_insert_with(|| self.sees(task));
        own.tasks = filtered(tasks, |_, task| sees(task));
        own.index_workloads();
        let has = |service: &ServiceId| own.services.contains_key(service);
        own.preparations = filtered(preparations, |(service, _), _| has(service));
        own.proven = filtered(proven, |(service, _), _| has(service));
        own.slots = filtered(slots, |(service, _), _| has(service));
        own.successors = filtered(successors, |(service, _), _| has(service));
        own.failures = filtered(failures, |(service, _), _| has(service));
        own.tried = filtered(tried, |(service, _), _| has(service));
        own.reservations.slots = filtered(&reservations.slots, |(_, service, _), _| has(service));
        own.log_hosts = log_hosts.only(own.services.keys().copied());
        own.publishing = among(publishing, has);
        own.services_by_network = among(services_by_network, |(_, service)| has(service));
        own.stopping = among(stopping, |(_, task)| own.tasks.contains_key(task));
        // The caller's own workloads show their networks anyway.
        let used = own.tasks_by_network.iter().map(|(id, _)| *id);
        let used: BTreeSet<NetworkId> = used.chain(own.services_by_network.iter().map(|(id, _)| *id)).collect();
        own.networks = networks.filtered(|network| {
            network.spec.driver.is_default_bridge()
                || used.contains(&network.id)
                || self.knows_of(Object::Network(network))
        });
        own.leaving = among(leaving, |id| own.networks.contains_key(id));
        own.policies = filtered(policies, |id, _| own.networks.contains_key(id));
        let is_seen = |id: &NetworkId| networks.get(id).is_some_and(|it| self.sees(Object::Network(it)));
        own.leases = filtered(leases, |(id, _), _| is_seen(id));
        own.host_endpoints = filtered(host_endpoints, |(id, _), _| is_seen(id));
        Some(own)
    }

    fn of_known_volumes<V: Clone>(self, hosts: &ByHost<V>) -> ByHost<V> {
        let known = |volumes: &BTreeMap<VolumeName, V>| -> BTreeMap<_, _> {
            let known = volumes.iter().filter(|(name, _)| self.knows_of(Object::Volume(name.as_str())));
            known.map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        let hosts = hosts.iter().map(|(node, volumes)| (*node, known(volumes)));
        hosts.filter(|(_, volumes)| !volumes.is_empty()).map(|(node, volumes)| (node, Arc::new(volumes))).collect()
    }
}

type ByHost<V> = Table<NodeId, Arc<BTreeMap<VolumeName, V>>>;

impl State {
    fn index_workloads(&mut self) {
        for task in self.tasks.values() {
            self.tasks_by_service.insert((task.service, task.id));
            self.tasks_by_node.extend(task.node.map(|node| (node, task.id)));
            self.tasks_by_network.extend(task.endpoints.iter().map(|endpoint| (endpoint.network, task.id)));
        }
        for container in self.containers.values() {
            self.containers_by_node.insert((container.node, container.id));
            self.tasks_by_network.extend(container.endpoints.iter().map(|endpoint| (endpoint.network, container.id)));
        }
    }
}

fn filtered<K: Ord + Clone, V: Clone>(table: &Table<K, V>, mut keeps: impl FnMut(&K, &V) -> bool) -> Table<K, V> {
    table.iter().filter(|(key, value)| keeps(key, value)).map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn among<K: Ord + Clone>(index: &Index<K>, keeps: impl Fn(&K) -> bool) -> Index<K> {
    index.iter().filter(|key| keeps(key)).cloned().collect()
}
