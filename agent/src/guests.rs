//! Guests are the containers of other runtimes. The reconciler connects them like any other container. This module makes the
//! resolver answer their DNS queries, and reports when they are connected.

use nix::net::if_::if_nametoindex;
use shoal_common::{
    Mtu, WorkloadId,
    assignment::{Assignment, GuestAssignment, NetworkKind},
    chain,
    guest::{GuestKey, Wiring},
    lan::LanAddresses,
    task::Endpoint,
};
use shoal_dns::{Page, Scope, Zone, mesos_page};
use shoal_plan::{Ns, Op, names};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    Host,
    network::progress::Converged,
    resolver::ListenAddress,
    tasks::{HOST, Names, Serving},
};

const RETRY: Duration = Duration::from_secs(1);

/// Makes the resolver listen in the namespaces of guests, and at the host's `dns-listen` address.
pub(crate) struct GuestNames {
    names: Names,
    host: Host,
    assignment: watch::Receiver<Arc<Assignment>>,
    converged: watch::Receiver<Converged>,
    serving: BTreeMap<WorkloadId, Serving>,
    served: watch::Sender<BTreeSet<WorkloadId>>,
}

impl GuestNames {
    pub(crate) fn new(
        names: Names,
        host: Host,
        assignment: watch::Receiver<Arc<Assignment>>,
        converged: watch::Receiver<Converged>,
        served: watch::Sender<BTreeSet<WorkloadId>>,
    ) -> Self {
        Self { names, host, assignment, converged, serving: BTreeMap::new(), served }
    }

    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let mut ended = self.names.ended.clone();
        loop {
            let right = tokio::select! {
                () = shutdown.cancelled() => return,
                right = self.serve() => right,
            };
            let changed = tokio::select! {
                () = shutdown.cancelled() => return,
                changed = self.assignment.changed() => changed,
                changed = self.converged.changed() => changed,
                changed = ended.changed() => changed,
                () = sleep(RETRY), if !right => Ok(()),
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Returns whether nothing failed.
    async fn serve(&mut self) -> bool {
        let assignment = self.assignment.borrow_and_update().clone();
        self.converged.mark_unchanged();
        // Serve DNS even to guests that are not connected yet, so that DNS and the network are set up in parallel.
        let exists = |(id, guest): &(&WorkloadId, &Arc<GuestAssignment>)| self.host.has_guest(**id, guest);
        let exist = assignment.guests.iter().filter(exists).map(|(id, _)| *id).collect();
        let guests = scopes(&assignment, &exist).into_iter();
        let mut wanted: BTreeMap<WorkloadId, (ListenAddress, Scope)> =
            guests.map(|(guest, scope)| (guest, (ListenAddress::inside(Ns::Guest(guest)), scope))).collect();
        if let Some(at) = self.host.dns_listen().filter(|_| assignment.node.is_some()) {
            wanted.insert(
                HOST,
                (ListenAddress { ns: Ns::Host, at }, Scope::of_host(assignment.networks.keys().copied())),
            );
        }
        let ended: Vec<WorkloadId> = self.serving.keys().filter(|guest| !wanted.contains_key(guest)).copied().collect();
        for guest in ended {
            self.serving.remove(&guest);
            // Stop first: another guest in the same namespace may need the resolver's address now.
            if let Err(error) = self.names.stop(guest).await {
                tracing::debug!(error = chain(&error), %guest, "the resolver does not stop serving a container yet");
            }
        }
        let mut right = true;
        for (guest, (address, scope)) in wanted {
            if self.serving.get(&guest).is_some_and(|serving| serving.is_alive(&scope)) {
                continue;
            }
            // A socket that is bound while `lo` is down answers from 127.0.0.1, which clients drop. The reconciler may come later.
            if guest != HOST && !self.host.kernel().apply_all(&[Op::LoopbackUp { ns: address.ns }]).await.is_empty() {
                right = false;
                continue;
            }
            match self.names.serve(address, guest, scope).await {
                Ok(serving) => drop(self.serving.insert(guest, serving)),
                Err(error) => {
                    tracing::warn!(at = %address.at, ns = %address.ns, error = chain(&error), "cannot answer DNS queries yet");
                    right = false;
                }
            }
        }
        self.served.send_replace(self.serving.keys().copied().collect());
        right
    }
}

/// The DNS scope of each container, keyed by its first guest. All its guests share a namespace, where the resolver
/// listens once.
fn scopes(assignment: &Assignment, exist: &BTreeSet<WorkloadId>) -> BTreeMap<WorkloadId, Scope> {
    let mut containers: BTreeMap<&str, (WorkloadId, Vec<Endpoint>)> = BTreeMap::new();
    let served = assignment.guests.iter().filter(|(id, guest)| exist.contains(id) && guest.spec.wiring == Wiring::Ours);
    for (id, guest) in served {
        let (_, endpoints) = containers.entry(guest.spec.key.container.as_str()).or_insert((*id, Vec::new()));
        endpoints.push(guest.endpoint.clone());
    }
    containers.into_values().map(|(first, endpoints)| (first, Scope::of(first, &endpoints, &[]))).collect()
}

/// What the host knows about its guests.
#[derive(Debug, Clone)]
pub struct Guests {
    pub(crate) assignment: watch::Receiver<Arc<Assignment>>,
    pub(crate) converged: watch::Receiver<Converged>,
    pub(crate) served: watch::Receiver<BTreeSet<WorkloadId>>,
    pub(crate) answered: watch::Receiver<LanAddresses>,
}

impl Guests {
    /// Waits until the guest's network and DNS work. If another program connects it, waits only for its addresses.
    pub async fn wait_until_connected(&mut self, guest: WorkloadId) -> Option<()> {
        drop(self.assignment.wait_for(|assignment| assignment.guests.contains_key(&guest)).await.ok()?);
        let wiring = self.assignment.borrow().guests.get(&guest)?.spec.wiring;
        if wiring == Wiring::Theirs {
            return Some(());
        }
        drop(self.converged.wait_for(|converged| converged.wired.contains_key(&guest)).await.ok()?);
        if wiring == Wiring::Moved {
            return Some(());
        }
        let assignment = self.assignment.borrow().clone();
        let found = assignment.guests.get(&guest)?.clone();
        let is_same = |id: &WorkloadId| {
            assignment.guests.get(id).is_some_and(|other| other.spec.key.container == found.spec.key.container)
        };
        self.served.wait_for(|served| served.iter().any(is_same)).await.ok().map(drop)
    }

    /// Waits until the managers know that another machine has an address of the guest, and returns that address.
    pub async fn wait_until_answered(&mut self, guest: WorkloadId) -> Option<IpAddr> {
        let own = |all: &LanAddresses| all.iter().find(|(id, _)| *id == guest).map(|(_, ip)| *ip);
        own(&*self.answered.wait_for(|all| own(all).is_some()).await.ok()?)
    }

    /// An address of the guest that another machine of its LAN has, if another program creates its link. The reconciler
    /// asks for all others.
    pub async fn answered_for_theirs(&self, host: &Host, id: WorkloadId) -> Option<IpAddr> {
        let assignment = self.assignment.borrow().clone();
        let guest = assignment.guests.get(&id).filter(|guest| guest.spec.wiring == Wiring::Theirs)?;
        let NetworkKind::Macvlan { parent, .. } = &assignment.networks.get(&guest.endpoint.network)?.kind else {
            return None;
        };
        let addresses = self.describe(id)?.addresses.into_iter().filter_map(|address| address.net.parse().ok());
        host.kernel().answered(parent.clone(), addresses.collect()).await
    }

    /// Waits until the host has removed the guest's links.
    pub async fn wait_until_disconnected(&mut self, guest: WorkloadId) {
        // This fails only if the agent has ended.
        let _ = self.assignment.wait_for(|assignment| !assignment.guests.contains_key(&guest)).await;
        let _ = self.converged.wait_for(|converged| !converged.wired.contains_key(&guest)).await;
    }

    /// Why a guest is not connected yet.
    pub fn obstacle(&self, guest: WorkloadId) -> Option<String> {
        let failure = || self.converged.borrow().failure(&self.assignment.borrow(), guest).map(|failure| failure.why);
        self.closed_port(guest).or_else(failure)
    }

    /// Why the host cannot publish one of the guest's ports.
    pub fn closed_port(&self, guest: WorkloadId) -> Option<String> {
        self.converged.borrow().closed.get(&guest).cloned()
    }

    pub fn find(&self, key: &GuestKey) -> Option<WorkloadId> {
        let assignment = self.assignment.borrow();
        assignment.guests.iter().find(|(_, guest)| guest.spec.key == *key).map(|(id, _)| *id)
    }

    /// The guests that their runtimes have deleted.
    pub fn gone(&self) -> BTreeSet<WorkloadId> {
        let (assignment, converged) = (self.assignment.borrow(), self.converged.borrow());
        let present: BTreeSet<WorkloadId> = converged.present(&assignment).collect();
        assignment.guests.keys().filter(|guest| !present.contains(guest)).copied().collect()
    }

    /// The guests whose links are in the host's namespace: their runtime has not moved them into a container, or has
    /// moved them back.
    pub fn unmoved(&self) -> BTreeSet<WorkloadId> {
        let assignment = self.assignment.borrow();
        let moved = assignment.guests.iter().filter(|(_, guest)| guest.spec.wiring == Wiring::Moved);
        moved.map(|(id, _)| *id).filter(|id| if_nametoindex(names::moved(*id).as_str()).is_ok()).collect()
    }

    /// Answers a request in the HTTP interface of Mesos-DNS, with the names of this host's networks.
    pub fn mesos_page(&self, path: &str) -> Page {
        let assignment = self.assignment.borrow().clone();
        let zone = Zone::of(&assignment).with_views(assignment.views());
        mesos_page(path, &Scope::of_host(assignment.networks.keys().copied()), &zone)
    }

    /// How a guest is connected. `None` if it is not assigned.
    pub fn describe(&self, id: WorkloadId) -> Option<pb::AttachGuestReply> {
        let assignment = self.assignment.borrow();
        let GuestAssignment { spec, endpoint, .. } = &**assignment.guests.get(&id)?;
        let network = assignment.networks.get(&endpoint.network)?;
        let host_link = match &network.kind {
            _ if spec.wiring == Wiring::Moved => names::moved(id),
            NetworkKind::Overlay { .. } => names::port(id),
            NetworkKind::Bridge(_) => names::host_port(id, endpoint.link),
            NetworkKind::Macvlan { parent, .. } => parent.clone(),
        };
        let address = |ip: IpAddr| {
            let subnet = network.subnets.iter().find(|subnet| subnet.net.contains(&ip))?;
            let gateway = if network.internal { String::new() } else { subnet.gateway.to_string() };
            Some(pb::GuestAddress { net: format!("{ip}/{}", subnet.net.prefix_len()), gateway })
        };
        Some(pb::AttachGuestReply {
            id: id.0,
            host_link: host_link.to_string(),
            mac: endpoint.mac.to_string(),
            mtu: network.mtu.map_or(0, Mtu::get),
            addresses: endpoint.addresses().filter_map(address).collect(),
            default_route: assignment.routes_guest(id),
            nameservers: vec![shoal_plan::nft::resolver_of(&spec.key.link).to_string()],
            network: spec.attachment.network.0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::{NetworkId, container::Attachment, guest::GuestSpec};

    #[test]
    fn a_container_resolves_the_names_of_all_its_networks() {
        let mut assignment = fixture::assignment(1, &[1]);
        for (id, container, link, network) in [(5, "a", "eth0", 1), (6, "a", "eth1", 2), (7, "b", "eth0", 1)] {
            let endpoint =
                Endpoint { network: NetworkId(network), ..assignment.tasks[&WorkloadId(1)].endpoints[0].clone() };
            let spec = GuestSpec {
                key: GuestKey { container: container.parse().unwrap(), link: link.parse().unwrap() },
                netns: "/run/netns/a".to_owned(),
                inode: 1,
                boot: "boot".to_owned(),
                attachment: Attachment::to(NetworkId(network)),
                ports: vec![],
                wiring: Wiring::Ours,
                leases: vec![],
            };
            assignment.guests.insert(WorkloadId(id), Arc::new(GuestAssignment { spec, endpoint, ports: vec![] }));
        }
        let seen = |exist: &[u64]| -> Vec<(u64, Vec<u64>)> {
            let exist = exist.iter().copied().map(WorkloadId).collect();
            let scopes = scopes(&assignment, &exist).into_iter();
            scopes.map(|(id, scope)| (id.0, scope.networks.iter().map(|network| network.0).collect())).collect()
        };
        assert_eq!(seen(&[5, 6, 7]), [(5, vec![1, 2]), (7, vec![1])]);
        assert_eq!(seen(&[6]), [(6, vec![2])], "the first link is gone");
    }
}
