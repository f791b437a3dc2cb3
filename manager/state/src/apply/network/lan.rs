//! Addresses on LANs whose holders the pools do not show: workloads that were given up, and other machines.

use shoal_common::{
    NetworkId, NodeId, Timestamp, WorkloadId,
    container::RestartMode,
    lan::{LanAddresses, LanReport},
    node::Liveness,
    task::{Endpoint, TaskState},
};
use std::{net::IpAddr, sync::Arc, time::Duration};

use crate::{
    TaskReport,
    apply::Entry,
    ipam::macs::has_other_mac,
    reply::{Outcome, Reply},
    state::{GivenUp, Lans, State},
};

/// How long an answer keeps a waiting workload from trying that address again. Each try costs an entry of the log.
const ANSWER_HOLDS: Duration = Duration::from_secs(300);

impl State {
    /// Keeps the addresses of these endpoints from others, if they are on a LAN and their host is silent. The caller
    /// releases the endpoints.
    pub(in crate::apply) fn hold_on_lans(
        &mut self,
        node: NodeId,
        (id, name): (WorkloadId, &str),
        endpoints: &[Endpoint],
    ) {
        let is_silent = self.nodes.get(&node).is_some_and(|it| it.liveness != Liveness::Ready && !it.left);
        for endpoint in endpoints.iter().filter(|_| is_silent) {
            if self.is_on_a_lan(endpoint.network) {
                let given_up = GivenUp { node, name: name.to_owned(), mac: endpoint.mac };
                self.lans.given_up.extend(endpoint.addresses().map(|ip| ((ip, id), given_up.clone())));
            }
        }
    }

    fn is_on_a_lan(&self, network: NetworkId) -> bool {
        self.networks.get(&network).is_some_and(|it| self.lan_of(it).is_some())
    }

    /// The addresses of which the host has to confirm that it no longer has them.
    pub(crate) fn given_up_on(&self, node: NodeId) -> LanAddresses {
        let on_lans = self.lans.given_up.iter().filter(|(_, it)| it.node == node).map(|((ip, id), _)| (*id, *ip));
        on_lans.chain(self.reservations.unconfirmed_by(node).map(|(id, ip, _)| (id, ip))).collect()
    }

    /// Frees the addresses that a host has held, once it has left or was removed.
    pub(in crate::apply) fn release_given_up_on(&mut self, node: NodeId) {
        for (id, ip) in self.given_up_on(node) {
            self.release_given_up(node, id, ip);
        }
    }

    fn release_given_up(&mut self, node: NodeId, id: WorkloadId, ip: IpAddr) {
        self.lans.given_up.remove(&(ip, id));
        self.reservations.confirm(node, id, ip);
    }

    /// The part of a host's report that would change the state.
    pub fn lan_news(&self, node: NodeId, mut report: LanReport, now: Timestamp) -> LanReport {
        report.released.retain(|(id, ip)| {
            self.lans.given_up.get(&(*ip, *id)).is_some_and(|it| it.node == node)
                || self.reservations.unconfirmed_by_node.contains_key(&(node, *id, *ip))
        });
        report.answered.retain(|(id, ip)| {
            self.lan_endpoint(node, *id, *ip).is_some_and(|endpoint| {
                !self.lans.answered.contains_key(ip)
                    || self.must_end(*id, endpoint.network)
                    || self.other_address(*id, endpoint.network, *ip, now).is_some()
            })
        });
        report.grown.retain(|(id, net)| self.confirms(node, *id, *net));
        report
    }

    pub(in crate::apply) fn report_lan(&mut self, entry: Entry, node: NodeId, report: &LanReport) -> Outcome {
        let LanReport { released, answered, grown } = self.lan_news(node, report.clone(), entry.at);
        for (id, _) in &grown {
            self.networks.get_mut(id).map(|network| network.confirmed_by.insert(node));
        }
        for (id, ip) in &released {
            self.release_given_up(node, *id, *ip);
        }
        for (id, ip) in &answered {
            self.lans.answered.insert(*ip, entry.at);
            if self.lan_endpoint(node, *id, *ip).is_some_and(|endpoint| self.must_end(*id, endpoint.network)) {
                self.end_without_address(entry, node, *id, *ip);
            }
            self.renumber(node, *id, *ip, entry.at);
        }
        while self.lans.answered.len() > Lans::ANSWERED_MAX
            && let Some((oldest, _)) = self.lans.answered.iter().min_by_key(|(_, at)| **at).map(|(ip, at)| (*ip, *at))
        {
            self.lans.answered.remove(&oldest);
        }
        Ok(Reply::Made(released.len() + answered.len() + grown.len()))
    }

    /// The endpoint on a LAN that has this address, if it is of a workload of this node.
    fn lan_endpoint(&self, node: NodeId, id: WorkloadId, ip: IpAddr) -> Option<&Endpoint> {
        let task = self.tasks.get(&id).filter(|it| it.node == Some(node)).map(|it| &it.endpoints[..]);
        let container = self.containers.get(&id).filter(|it| it.node == node).map(|it| &it.endpoints[..]);
        let guest =
            self.guests.get(&id).filter(|it| it.node == node).map(|it| std::slice::from_ref(&it.assigned.endpoint));
        let mut endpoints = task.or(container).or(guest)?.iter();
        endpoints.find(|it| it.addresses().any(|own| own == ip) && self.is_on_a_lan(it.network))
    }

    /// Whether the workload runs. Its program may have bound the address, and its names lead to the other machine.
    fn must_end(&self, id: WorkloadId, network: NetworkId) -> bool {
        self.tasks.get(&id).is_some_and(|task| task.status.state == TaskState::Running)
            || self.containers.get(&id).is_some_and(|it| it.is_serving() && !it.connected_late.contains(&network))
    }

    /// A task is replaced. A container starts again if it has a restart policy, and stops otherwise.
    fn end_without_address(&mut self, entry: Entry, node: NodeId, id: WorkloadId, ip: IpAddr) {
        let message = format!("another machine of the LAN has taken its address {ip}");
        // A refusal leaves the container as it is, and its host reports it again.
        match self.containers.get(&id).map(|container| container.spec.restart) {
            None => {
                _ = self.note(
                    entry,
                    &TaskReport { node, task: id, state: TaskState::Unhealthy, message, exit_code: None, start: 0 },
                )
            }
            Some(RestartMode::No) => _ = self.stop_container(id, None),
            Some(_) => _ = self.start_container(id, true),
        }
    }

    /// The address that the workload gets instead of `ip`. It keeps one that its user has named, that a task has used
    /// already, or that the runtime of a guest knows.
    fn other_address(&self, id: WorkloadId, network: NetworkId, ip: IpAddr, now: Timestamp) -> Option<IpAddr> {
        let task = self.tasks.get(&id).filter(|task| !task.has_run() && !self.is_required_by(task, network, ip));
        let container = self.containers.get(&id).filter(|it| !it.spec.attachments().iter().any(|wish| wish.names(ip)));
        let created = task.map(|it| it.created).or(container.map(|it| it.created))?;
        let network = self.networks.get(&network)?;
        let pool = network.pools.iter().find(|pool| pool.subnet().net.contains(&ip))?;
        self.lan_of(network)?.next_to_try(pool, created.max(now - ANSWER_HOLDS))
    }

    fn renumber(&mut self, node: NodeId, id: WorkloadId, old: IpAddr, now: Timestamp) -> Option<()> {
        let before = self.lan_endpoint(node, id, old)?.clone();
        let (new, mut endpoint) = (self.other_address(id, before.network, old, now)?, before.clone());
        let pools = &mut self.networks.get_mut(&before.network)?.pools;
        let pool = pools.iter_mut().find(|pool| pool.subnet().net.contains(&old))?;
        assert!(pool.take_exactly(new) && pool.release(old), "{new} was free, and {old} in use");
        self.unindex_endpoint(id, &before);
        match new {
            IpAddr::V4(new) => endpoint.v4 = Some(new),
            IpAddr::V6(new) => endpoint.v6 = Some(new),
        }
        if !has_other_mac(&before) {
            endpoint.mac = self.free_mac(endpoint.network, endpoint.v4);
        }
        self.index_endpoint(id, &endpoint);
        let endpoints = match self.tasks.get_mut(&id) {
            Some(task) => &mut Arc::make_mut(task).endpoints,
            None => &mut Arc::make_mut(self.containers.get_mut(&id)?).endpoints,
        };
        *endpoints.iter_mut().find(|it| **it == before)? = endpoint;
        // The other machine may go away, so a later task tries a fixed address again.
        let service = self.services.get(&self.tasks.get(&id)?.service)?;
        if self.is_fixed(service, before.network, [old].into_iter()) {
            self.reserve_fixed(before.network, &service.clone(), now);
        }
        Some(())
    }
}
